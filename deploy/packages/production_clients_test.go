//go:build packages

package packages_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	paho "github.com/eclipse/paho.mqtt.golang"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

// endpoints are the settings of the applications.
type endpoints struct {
	native            client.ContextFile
	kafka, mqtt, http []string
	transport         *http.Transport
	tls               *tls.Config // nil before the broker is secured
	token             string
}

func (s *site) unsecured() endpoints {
	addr := s.lab.Address(1)
	return endpoints{
		native: client.ContextFile{Brokers: []string{addr + ":7400"}, CA: filepath.Join(s.machines[1].root, "var/lib/trunkline/pki/ca.pem")},
		kafka:  []string{addr + ":9092"}, mqtt: []string{"tcp://" + addr + ":1883"}, http: []string{"http://127.0.0.1:7402"},
		// Without access control, the API serves only programs on the broker's machine.
		transport: &http.Transport{DialContext: func(_ context.Context, network, addr string) (conn net.Conn, err error) {
			err = s.lab.Do(1, func() error { conn, err = net.Dial(network, addr); return err })
			return conn, err
		}},
	}
}

func (s *site) secured() endpoints {
	e := endpoints{
		native: client.ContextFile{CA: s.file("ca.pem"), TokenFile: s.file("shop.token")},
		tls:    &tls.Config{RootCAs: x509.NewCertPool()}, token: strings.TrimSpace(read(s.t, s.file("shop.token"))),
	}
	e.tls.RootCAs.AppendCertsFromPEM([]byte(read(s.t, s.file("ca.pem"))))
	e.transport = &http.Transport{TLSClientConfig: e.tls}
	for _, host := range []string{"b1.example", "b2.example", "b3.example"} {
		e.native.Brokers, e.kafka = append(e.native.Brokers, host+":7400"), append(e.kafka, host+":9092")
		e.mqtt, e.http = append(e.mqtt, "ssl://"+host+":8883"), append(e.http, "https://"+host+":7402")
	}
	return e
}

// application is a client with a durable subscription.
type application struct {
	publish func(value string) error // waits for the acknowledgement
	consume func() error             // runs until the context ends, and closes the client
}

var applications = map[string]func(ctx context.Context, t *testing.T, e endpoints, receive func(string)) application{
	"native": nativeApplication, "kafka": kafkaApplication, "mqtt": mqttApplication, "http": httpApplication,
}

func nativeApplication(ctx context.Context, t *testing.T, e endpoints, receive func(string)) application {
	opts, err := e.native.Options()
	require.NoError(t, err)
	c, err := client.Connect(ctx, e.native.Brokers, opts...)
	require.NoError(t, err)
	p, err := c.Producer(ctx, loadTopic)
	require.NoError(t, err)
	sub, err := c.Subscribe(ctx, loadTopic, "native")
	require.NoError(t, err)
	return application{
		publish: func(value string) error {
			_, err := p.Publish(ctx, client.Record{Key: []byte(value), Value: []byte(value)})
			return err
		},
		consume: func() error {
			defer c.Close(t.Context())
			for {
				m, err := sub.Receive(ctx)
				if err != nil {
					return err
				}
				receive(string(m.Value))
				if err := sub.Ack(m); err != nil {
					return err
				}
			}
		},
	}
}

func kafkaApplication(ctx context.Context, t *testing.T, e endpoints, receive func(string)) application {
	opts := []kgo.Opt{
		kgo.SeedBrokers(e.kafka...), kgo.ConsumerGroup("kafka"), kgo.ConsumeTopics(loadTopic),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.RecordDeliveryTimeout(commandLimit),
	}
	if e.tls != nil {
		opts = append(opts, kgo.DialTLSConfig(e.tls), kgo.SASL(scram.Auth{User: "shop", Pass: e.token}.AsSha512Mechanism()))
	}
	c, err := kgo.NewClient(opts...)
	require.NoError(t, err)
	return application{
		publish: func(value string) error {
			return c.ProduceSync(ctx, &kgo.Record{Topic: loadTopic, Key: []byte(value), Value: []byte(value)}).FirstErr()
		},
		consume: func() error {
			defer c.Close()
			for ctx.Err() == nil {
				fetches := c.PollFetches(ctx)
				fetches.EachRecord(func(r *kgo.Record) { receive(string(r.Value)) })
				if err := fetches.Err(); err != nil && ctx.Err() == nil {
					t.Log("the Kafka consumer continues after:", err)
				}
			}
			return nil
		},
	}
}

func mqttApplication(ctx context.Context, t *testing.T, e endpoints, receive func(string)) application {
	opts := paho.NewClientOptions().SetClientID("shop").SetCleanSession(false).SetMaxReconnectInterval(time.Second).
		SetDefaultPublishHandler(func(_ paho.Client, m paho.Message) { receive(string(m.Payload())) })
	if e.tls != nil {
		opts.SetTLSConfig(e.tls).SetUsername("shop").SetPassword(e.token)
	}
	for _, url := range e.mqtt {
		opts.AddBroker(url)
	}
	c := paho.NewClient(opts)
	require.NoError(t, paho.WaitTokenTimeout(c.Connect(), commandLimit))
	if e.tls == nil { // the session must keep this subscription through all later steps
		require.NoError(t, paho.WaitTokenTimeout(c.Subscribe("orders/#", 1, nil), commandLimit))
	}
	return application{
		publish: func(value string) error {
			// Paho resends a message after a reconnection, but may never complete its original token.
			return retry(ctx, func() error { return paho.WaitTokenTimeout(c.Publish("orders/"+value, 1, false, value), 5*time.Second) })
		},
		consume: func() error { <-ctx.Done(); c.Disconnect(1000); return nil },
	}
}

var errRefused = errors.New("the request was refused")

// retry repeats a call for up to commandLimit, unless it is refused.
func retry(ctx context.Context, call func() error) error {
	for began := time.Now(); ; {
		if err := call(); err == nil || errors.Is(err, errRefused) || time.Since(began) > commandLimit || !wait.For(ctx, pollEvery) {
			return err
		}
	}
}

// httpAPI moves on to the next broker after a failure, as a load balancer does.
type httpAPI struct {
	endpoints
	failures atomic.Int64
}

func (a *httpAPI) call(ctx context.Context, method, path, idempotencyKey string, request map[string]any, response any) error {
	body, _ := json.Marshal(request)
	return retry(ctx, func() error {
		failures := a.failures.Load()
		req, _ := http.NewRequestWithContext(ctx, method, a.http[int(failures)%len(a.http)]+"/api/v1/topics/"+loadTopic+path, bytes.NewReader(body))
		req.Header.Set("X-Trunkline-Console", "1")
		if idempotencyKey != "" {
			req.Header.Set("Idempotency-Key", idempotencyKey)
		}
		if a.token != "" {
			req.Header.Set("Authorization", "Bearer "+a.token)
		}
		err := a.send(req, response)
		if err != nil {
			a.failures.CompareAndSwap(failures, failures+1)
		}
		return err
	})
}

func (a *httpAPI) send(req *http.Request, response any) error {
	resp, err := (&http.Client{Transport: a.transport, Timeout: commandLimit / 3}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch text, err := io.ReadAll(resp.Body); {
	case err != nil:
		return err
	case resp.StatusCode == http.StatusOK:
		return json.Unmarshal(text, response)
	case resp.StatusCode >= http.StatusTooManyRequests:
		return fmt.Errorf("%s: %s: %s", req.URL, resp.Status, text)
	default:
		return fmt.Errorf("%w: %s: %s: %s", errRefused, req.URL, resp.Status, text)
	}
}

func httpApplication(ctx context.Context, t *testing.T, e endpoints, receive func(string)) application {
	const queue = "/subscriptions/http"
	api := &httpAPI{endpoints: e}
	if e.tls == nil {
		require.NoError(t, api.call(ctx, http.MethodPut, queue, "", map[string]any{}, new(any)))
	}
	return application{
		publish: func(value string) error {
			return api.call(ctx, http.MethodPost, "/records", value, map[string]any{"key": value, "value": value}, new(any))
		},
		consume: func() (err error) {
			for err == nil && wait.For(ctx, pollEvery) {
				var leased struct {
					Jobs []struct{ Value, Lease string }
				}
				err = api.call(ctx, http.MethodPost, queue+"/lease", "", map[string]any{"max": 100, "wait_ms": 1000, "lease_ms": 10000}, &leased)
				var leases []string
				for _, job := range leased.Jobs {
					receive(job.Value)
					leases = append(leases, job.Lease)
				}
				if len(leases) > 0 {
					err = api.call(ctx, http.MethodPost, queue+"/settle", "", map[string]any{"action": "ack", "leases": leases}, new(any))
				}
			}
			return err
		},
	}
}
