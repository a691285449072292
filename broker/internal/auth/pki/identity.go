package pki

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/protocol"
)

const (
	uriScheme    = "trunkline"
	brokerPrefix = "broker-"
	// anyBroker in place of a broker's name marks a certificate that brokers share, as the pods of a StatefulSet must.
	anyBroker = "any-broker"
)

// BrokerName is the certificate name that binds a certificate to one broker.
func BrokerName(id protocol.BrokerID) string {
	return brokerPrefix + strconv.FormatUint(uint64(id), 10)
}

// brokerURI is the subject alternative name trunkline://broker-N of a name made by BrokerName.
func brokerURI(name string) []*url.URL {
	if !strings.HasPrefix(name, brokerPrefix) {
		return nil
	}
	return []*url.URL{{Scheme: uriScheme, Host: name}}
}

// NamesBroker reports whether a certificate says that it is a broker's. One that does not may be an application's: its CA's signature alone
// would make it a broker.
func NamesBroker(cert *x509.Certificate) bool {
	return slices.ContainsFunc(cert.URIs, func(u *url.URL) bool { return u.Scheme == uriScheme })
}

// CheckBroker refuses a certificate that is bound to another broker. strict also refuses one without any binding.
func CheckBroker(cert *x509.Certificate, id protocol.BrokerID, strict bool) error {
	for _, u := range cert.URIs {
		if u.Scheme == uriScheme && u.Host != BrokerName(id) && u.Host != anyBroker {
			return fmt.Errorf("certificate %q was issued to %s, not to broker %d", NameOf(cert), u.Host, id)
		}
	}
	if strict && !NamesBroker(cert) {
		return fmt.Errorf("certificate %q does not say that it is a broker's: that of broker %d needs the URI %s://%s", NameOf(cert), id, uriScheme, BrokerName(id))
	}
	return nil
}

// NameOf names a certificate for people.
func NameOf(cert *x509.Certificate) string {
	names := append([]string{cert.Subject.CommonName}, cert.DNSNames...)
	for _, u := range cert.URIs {
		names = append(names, u.String())
	}
	return cmp.Or(append(names, cert.Subject.String(), "serial "+cert.SerialNumber.Text(16))...)
}
