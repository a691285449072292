package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
)

const (
	serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount/"
	maxClaimsResponse = 16 << 20
)

// volumeClaims gives access to the PersistentVolumeClaims of the chart's StatefulSet.
type volumeClaims struct {
	http   *http.Client
	url    string // of all claims in the namespace
	prefix string // a claim's name is this and the broker's ID
}

// claimsInCluster uses the service account of the pod in which the program runs.
func claimsInCluster(statefulSet string) (*volumeClaims, error) {
	ca, caErr := os.ReadFile(serviceAccountDir + "ca.crt")
	namespace, err := os.ReadFile(serviceAccountDir + "namespace")
	if err = errors.Join(caErr, err); err != nil {
		return nil, fmt.Errorf("this command must run in a pod with a service account: %w", err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	server := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	return &volumeClaims{
		http:   &http.Client{Timeout: callTimeout, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}},
		url:    fmt.Sprintf("https://%s/api/v1/namespaces/%s/persistentvolumeclaims", server, namespace),
		prefix: "data-" + statefulSet + "-",
	}, nil
}

// list returns the brokers that have a claim, in ascending order.
func (v *volumeClaims) list(ctx context.Context, selector string) (ids []protocol.BrokerID, err error) {
	body, err := v.call(ctx, http.MethodGet, "?labelSelector="+url.QueryEscape(selector))
	if err != nil {
		return nil, err
	}
	var claims struct {
		Items []struct{ Metadata struct{ Name string } }
	}
	if err := json.Unmarshal(body, &claims); err != nil {
		return nil, fmt.Errorf("list volume claims: %w", err)
	}
	for _, claim := range claims.Items {
		ordinal, ours := strings.CutPrefix(claim.Metadata.Name, v.prefix)
		if id, err := brokerID(ordinal); ours && err == nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids, nil
}

// delete marks a claim for deletion. Kubernetes keeps it until its pod is gone.
func (v *volumeClaims) delete(ctx context.Context, id protocol.BrokerID) error {
	_, err := v.call(ctx, http.MethodDelete, fmt.Sprintf("/%s%d", v.prefix, id))
	return err
}

func (v *volumeClaims) call(ctx context.Context, method, suffix string) ([]byte, error) {
	token, err := os.ReadFile(serviceAccountDir + "token") // each time, because a decommission can outlast a token
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, method, v.url+suffix, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+string(token))
	resp, err := v.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxClaimsResponse))
	alreadyGone := method == http.MethodDelete && resp.StatusCode == http.StatusNotFound
	if resp.StatusCode >= http.StatusMultipleChoices && !alreadyGone {
		return nil, fmt.Errorf("%s %s: %s: %s", method, req.URL, resp.Status, body)
	}
	return body, err
}
