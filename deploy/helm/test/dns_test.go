//go:build helm

package helm_test

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/dns/dnsmessage"
)

// dnsCache is how long answers stay stale.
const dnsCache = 5 * time.Second

// serveDNS stands in for CoreDNS, ExternalDNS, kube-proxy and load balancers: the names of a Service resolve to the
// endpoints that the controller manager has published for it. The test's own clients use it too.
func serveDNS(t *testing.T, c *controlPlane) {
	conn, err := net.ListenPacket("udp", c.host+":53")
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	net.DefaultResolver.PreferGo = true
	net.DefaultResolver.Dial = func(context.Context, string, string) (net.Conn, error) { return net.Dial("udp", c.host+":53") }
	go func() {
		var records map[string][]netip.Addr
		var read time.Time
		for buf := make([]byte, 1500); ; {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(buf[:n]) != nil || len(m.Questions) != 1 {
				continue
			}
			if time.Since(read) > dnsCache {
				records, read = c.dnsRecords(), time.Now()
			}
			q := m.Questions[0]
			m.Response, m.Authoritative, m.RCode = true, true, dnsmessage.RCodeNameError
			for _, addr := range records[q.Name.String()] {
				if m.RCode = dnsmessage.RCodeSuccess; q.Type == dnsmessage.TypeA {
					header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}
					m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: addr.As4()}})
				}
			}
			answer, _ := m.Pack()
			conn.WriteTo(answer, from)
		}
	}()
}

// dnsRecords returns the addresses by name. It also gives each load balancer the status for which Helm waits.
func (c *controlPlane) dnsRecords() map[string][]netip.Addr {
	var services, endpointSlices struct {
		Items []struct {
			Metadata  metadata
			Status    struct{ LoadBalancer object }
			Endpoints []struct {
				Addresses  []netip.Addr
				Hostname   string
				Conditions struct{ Ready bool }
			}
		}
	}
	c.call("GET", inNamespace+"/services", nil, &services)
	c.call("GET", "/apis/discovery.k8s.io/v1/namespaces/"+namespace+"/endpointslices", nil, &endpointSlices)
	const domain = "." + namespace + ".svc.cluster.local."
	records := map[string][]netip.Addr{}
	for _, s := range endpointSlices.Items {
		name := s.Metadata.Labels["kubernetes.io/service-name"] + domain
		for _, e := range s.Endpoints {
			if e.Conditions.Ready {
				records[name] = append(records[name], e.Addresses...)
				records[e.Hostname+"."+name] = e.Addresses
			}
		}
	}
	for _, s := range services.Items {
		host := s.Metadata.Annotations["external-dns.alpha.kubernetes.io/hostname"]
		if host == "" {
			continue
		}
		records[host+"."] = records[s.Metadata.Name+domain]
		if len(s.Status.LoadBalancer) == 0 {
			status := object{"loadBalancer": object{"ingress": []object{{"hostname": host}}}}
			c.call("PATCH", inNamespace+"/services/"+s.Metadata.Name+"/status", object{"status": status}, nil)
		}
	}
	return records
}
