package pki

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// Revocations are the certificates that their CAs took back: the lists (RFC 5280) of a file, which it follows. nil has none.
type Revocations struct {
	lists *watched[[]revocationList]
}

// revocationList is the list of one CA.
type revocationList struct {
	issuer  []byte // its subject
	name    string
	serials map[string]bool
	signer  *x509.Certificate
	// retired is set once signer has left the CA files. The list is kept, because a Source may still trust that CA.
	retired bool
}

// NewRevocations loads the file once, so that mistakes show at start. cas are the files of the CAs: a list that none of them has signed says
// nothing about certificates that count here.
func NewRevocations(fsys storefs.FS, file string, cas []string, log *slog.Logger) (*Revocations, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	var last []revocationList
	lists, err := watch(fsys, log, func() ([]revocationList, error) {
		next, err := readRevocations(fsys, file, cas, last, log)
		if err == nil {
			last = next
		}
		return next, err
	}, append([]string{file}, cas...)...)
	if err != nil {
		return nil, err
	}
	return &Revocations{lists}, nil
}

// Check returns an error if one of the certificates that somebody showed is revoked.
func (r *Revocations) Check(shown []*x509.Certificate) error {
	if r == nil {
		return nil
	}
	lists := r.lists.current()
	for _, cert := range shown {
		for _, l := range lists {
			if l.serials[string(cert.SerialNumber.Bytes())] && bytes.Equal(l.issuer, cert.RawIssuer) &&
				(!l.retired || cert.CheckSignatureFrom(l.signer) == nil) { // its successor may have the same name
				return fmt.Errorf("certificate %q was revoked by %s", NameOf(cert), l.name)
			}
		}
	}
	return nil
}

// Version grows each time when changed lists are loaded.
func (r *Revocations) Version() int {
	if r == nil {
		return 0
	}
	_, version := r.lists.latest()
	return version
}

// Refusal returns why the file on disk is not in use, or nil.
func (r *Revocations) Refusal() error {
	if r == nil {
		return nil
	}
	return r.lists.refusal()
}

// readRevocations reads a list in DER or any number of them in PEM.
func readRevocations(
	fsys storefs.FS, file string, cas []string, last []revocationList, log *slog.Logger,
) ([]revocationList, error) {
	text, err := storefs.ReadText(fsys, file)
	if err != nil {
		return nil, fmt.Errorf("pki: load revocation lists: %w", err)
	}
	var issuers []*x509.Certificate
	for _, name := range cas {
		a, err := readAuthorities(fsys, name)
		if err != nil {
			return nil, err
		}
		issuers = append(issuers, a.certs...)
	}
	ders := [][]byte{text}
	if bytes.Contains(text, []byte("-----BEGIN ")) {
		ders = nil
		for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
			if block.Type == "X509 CRL" {
				ders = append(ders, block.Bytes)
			}
		}
	}
	var lists []revocationList
	var foreign error
	doubtful := map[string]error{} // by issuer: a CA of that name is trusted, and has not signed the list
	for _, der := range ders {
		l, err := parseRevocations(der, issuers)
		switch {
		case errors.Is(err, errForeignList): // left over from a CA that was replaced
			log.Warn("revocation list ignored: its CA is not trusted here", "file", file, "err", err)
			foreign = err
		case errors.Is(err, errForged):
			doubtful[string(l.issuer)] = err
		case err != nil:
			return nil, fmt.Errorf("pki: revocation list in %s: %w", file, err)
		default:
			lists = append(lists, l)
		}
	}
	for _, l := range lists { // its CA was replaced by one of the same name, as the manual has it
		if err := doubtful[string(l.issuer)]; err != nil {
			log.Warn("revocation list ignored: using another list of the same CA", "file", file, "err", err)
			delete(doubtful, string(l.issuer))
		}
	}
	for _, err := range doubtful {
		return nil, fmt.Errorf("pki: revocation list in %s: %w", file, err)
	}
	switch {
	case len(lists) > 0:
		return append(lists, retiredLists(last, issuers)...), nil
	case foreign != nil:
		return nil, fmt.Errorf("pki: revocation list in %s: %w", file, foreign)
	}
	return nil, fmt.Errorf("pki: %s holds no revocation list", file)
}

// retiredLists returns the lists whose signing keys none of the CAs has.
func retiredLists(lists []revocationList, cas []*x509.Certificate) (retired []revocationList) {
	for _, l := range lists {
		l.retired = !slices.ContainsFunc(cas, func(ca *x509.Certificate) bool {
			return bytes.Equal(ca.RawSubjectPublicKeyInfo, l.signer.RawSubjectPublicKeyInfo)
		})
		if l.retired {
			retired = append(retired, l)
		}
	}
	return retired
}

var (
	errForeignList = errors.New("is not signed by a CA that this broker trusts")
	errForged      = errors.New("is not signed by its CA")
)

func parseRevocations(der []byte, issuers []*x509.Certificate) (revocationList, error) {
	list, err := x509.ParseRevocationList(der)
	if err != nil {
		return revocationList{}, err
	}
	l := revocationList{issuer: list.RawIssuer, name: list.Issuer.String(), serials: map[string]bool{}}
	signed := fmt.Errorf("the list of %q %w", l.name, errForeignList)
	for _, ca := range issuers {
		if !bytes.Equal(ca.RawSubject, list.RawIssuer) {
			continue
		}
		if signed = list.CheckSignatureFrom(ca); signed == nil { // a CA that was renewed has the same name and perhaps another key
			l.signer = ca
			break
		}
		signed = fmt.Errorf("the list of %q %w: %w", l.name, errForged, signed)
	}
	for _, e := range list.RevokedCertificateEntries {
		l.serials[string(e.SerialNumber.Bytes())] = true
	}
	return l, signed
}
