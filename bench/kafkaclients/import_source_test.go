package kafkaclients

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/kafka"
)

var imports = flag.Bool("import", false, "run the tests that import from Apache Kafka")

// source is the Apache Kafka broker from which a test imports. The test uses plain text, and the importer TLS and SCRAM,
// as a user who may only read.
type source struct {
	*session
	system driver.System
	dir    string
	flags  []string // with which the tool connects
}

func startSource(t *testing.T) *source {
	if !*imports || target.nativeContext == "" {
		t.Skip("`make kafka-import` and `make kafka-import-rate` run it")
	}
	s := &source{session: &session{T: t}, dir: t.TempDir()}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, listener.Close())
	secure, certificate := listener.Addr().String(), s.file("certificate.pem", selfSigned(t))
	s.system, err = kafka.StartSmallCluster(t.Context(), s.dir, 1, func(_ int, properties string) string {
		return strings.ReplaceAll(properties, ",CONTROLLER://", ",SASL_SSL://"+secure+",CONTROLLER://") + fmt.Sprintf(`
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL
ssl.keystore.type=PEM
ssl.keystore.location=%s
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
log.cleaner.backoff.ms=500
log.cleaner.dedupe.buffer.size=4000000
`, certificate)
	})
	require.NoError(t, err)
	t.Cleanup(func() { s.system.Close(context.Background()) })
	s.bootstrap = s.system.Nodes()[0].Addr
	s.client = s.connect()
	s.admin = kadm.NewClient(s.client)

	users, err := s.admin.AlterUserSCRAMs(s.ctx(), nil, []kadm.UpsertSCRAM{{User: "mover", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "secret"}})
	require.NoError(t, errors.Join(err, users.Error()))
	s.grant(kadm.NewACLs().Allow("User:mover").Topics("*").Operations(kadm.OpRead, kadm.OpDescribeConfigs))
	s.grant(kadm.NewACLs().Allow("User:mover").Groups("*").Operations(kadm.OpDescribe))
	s.grant(kadm.NewACLs().Allow("User:mover").Clusters().Operations(kadm.OpDescribe, kadm.OpDescribeConfigs))
	s.flags = []string{
		"--from", secure, "--kafka-ca", certificate, "--kafka-sasl", "SCRAM-SHA-512", "--kafka-user", "mover",
		"--kafka-password-file", s.file("password", "secret\n"),
	}
	return s
}

// selfSigned returns a key and its certificate for 127.0.0.1.
func selfSigned(t *testing.T) string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "kafka"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}))
}

func (s *source) file(name, text string) string {
	name = filepath.Join(s.TempDir(), name)
	require.NoError(s, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func (s *source) grant(acls *kadm.ACLBuilder) {
	results, err := s.admin.CreateACLs(s.ctx(), acls.ResourcePatternType(kadm.ACLPatternLiteral))
	require.NoError(s, err)
	require.NoError(s, results[0].Err)
}

func (s *source) create(partitions int32, config map[string]*string, topics ...string) {
	created, err := s.admin.CreateTopics(s.ctx(), partitions, 1, config, topics...)
	require.NoError(s, errors.Join(err, created.Error()))
	s.awaitLeaders(topics...)
}

func (s *source) awaitLeaders(topics ...string) {
	s.eventually(func(ctx context.Context) error {
		ends, err := s.admin.ListEndOffsets(ctx, topics...)
		return errors.Join(err, ends.Error())
	})
}

// trunkline returns a command of the tool.
func trunkline(args string) []string {
	return append([]string{filepath.Join(os.Getenv("BUILT_COMMANDS"), "trunkline"), "--context", target.nativeContext}, strings.Fields(args)...)
}

// move runs `trunkline kafka`, checks whether it succeeds, and returns all its output.
func (s *source) move(succeeds bool, args string) string {
	s.Helper()
	command := append(trunkline("kafka "+args), s.flags...)
	out, err := exec.CommandContext(s.ctx(), command[0], command[1:]...).CombinedOutput()
	s.Logf("trunkline kafka %s\n%s", args, out)
	require.Equal(s, succeeds, err == nil, err)
	return string(out)
}
