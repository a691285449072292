package kafkaclients

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trunkline/trunkline/bench/programtest"
)

// securedSession replaces the shared cluster by one with access control, so its test must not be parallel.
func securedSession(t *testing.T) *session {
	if target.nativeContext == "" {
		t.Skip("needs a Trunkline cluster that the tests have started")
	}
	shared := target
	stop, err := startTrunkline(programtest.Context(t), t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() {
		target = shared
		require.NoError(t, stop(t.Context()))
	})
	programtest.EnableACLs(t, target.nativeContext)
	return newSession(t)
}

// TestAccessTools sets up a user with Kafka's tools, and runs applications that have only the usual ACLs.
func TestAccessTools(t *testing.T) {
	s := securedSession(t)
	input, output := s.createTopic("input", 1, nil), s.createTopic("output", 1, nil)
	s.expect("configs --alter --user ann --add-config SCRAM-SHA-512=[iterations=8192,password=secret]", "Completed updating")
	s.expect("configs --alter --user ann --add-config producer_byte_rate=1048576,consumer_byte_rate=2097152", "Completed updating")
	s.expect("configs --describe --entity-type users", "SCRAM-SHA-512=iterations=8192", "producer_byte_rate=1048576", "consumer_byte_rate=2097152")

	login := []string{
		"security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512",
		`sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="ann" password="secret";`,
	}
	file := filepath.Join(t.TempDir(), "ann.properties")
	require.NoError(t, os.WriteFile(file, []byte(strings.Join(login, "\n")), 0o600))
	const allow = "acls --add --allow-principal User:ann "
	s.expect(allow + "--producer --idempotent --topic NAME- --transactional-id app- --resource-pattern-type prefixed")
	s.expect(allow + "--consumer --topic NAME-input --group app --group readers")
	s.tool("to be or not to be\n", "console-producer --topic NAME-input --command-config "+file)
	s.expect("console-consumer --topic NAME-input --group readers --from-beginning --max-messages 1 --command-config "+file, "^to be or not to be$")

	s.expect(allow + "--operation All --topic app- --resource-pattern-type prefixed")
	args := []string{target.bootstrap, "app", input, output, t.TempDir(), "processing.guarantee=exactly_once_v2"}
	streams := s.start("", java("java", "WordCount"), slices.Concat(args, login)...)
	s.eventually(func(ctx context.Context) error {
		streams.RequireRunning()
		starts, err := s.admin.ListStartOffsets(ctx, "app-words-repartition")
		if start, _ := starts.Lookup("app-words-repartition", 0); start.Offset < 6 {
			return fmt.Errorf("the words are not counted and purged yet: %w", err)
		}
		return nil
	})
	require.NoError(t, streams.Stop())
	s.produce(s.client, record(output, 0, []byte("end"), []byte("0"))) // The topic must not end in a marker.
	require.Equal(t, map[string]int{"to": 2, "be": 2, "or": 1, "not": 1, "end": 0}, s.counts(output))

	s.expect("acls --list --topic NAME-input --resource-pattern-type match",
		`name=NAME-, patternType=PREFIXED\)\S* (\(principal=User:ann, host=\*, operation=(WRITE|CREATE|DESCRIBE), permissionType=ALLOW\) ?){3}`,
		`name=NAME-input, patternType=LITERAL\)\S* (\(principal=User:ann, host=\*, operation=(READ|DESCRIBE), permissionType=ALLOW\) ?){2}`)
	denial := s.start("", java("java", tools["acls"]), "--bootstrap-server", target.bootstrap, "--add", "--deny-principal", "User:ann", "--topic", input)
	require.Error(t, denial.Wait())
	require.Contains(t, strings.Join(denial.Lines(), " "), "DENY is not supported")
	s.expect("acls --remove --force --group readers")
	left, err := s.admin.DescribeACLs(s.ctx(), kadm.NewACLs().Allow().AllowHosts().Groups().ResourcePatternType(kadm.ACLPatternAny).Operations())
	require.NoError(t, err)
	require.Len(t, left[0].Described, 1)
	require.Equal(t, "app", left[0].Described[0].Name)
}
