package health_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/protocol"
)

func TestHealthyClusterHasNoFindings(t *testing.T) {
	require.Empty(t, healthtest.Healthy().Diagnose())
}

// pausing is a cluster whose third broker answers again after a few looks.
type pausing struct {
	*health.Snapshot
	silent int
}

func (p *pausing) ClusterStatus(context.Context) ([]client.BrokerStatus, error) {
	if p.silent > 0 {
		if p.silent--; p.silent == 0 {
			p.Brokers[2].Err = nil
		}
	}
	return slices.Clone(p.Brokers), nil
}

func (p *pausing) ListTopics(context.Context) ([]client.Topic, error) { return p.Topics, nil }
func (p *pausing) Moves(context.Context) ([]client.Move, error) {
	return make([]client.Move, p.Moving), nil
}

// TestHealthAsksAgainWhileABrokerPauses, unless it lasts until the others miss the broker too.
func TestHealthAsksAgainWhileABrokerPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &pausing{Snapshot: healthtest.Healthy()}
		f.Brokers[2].Err, f.silent = errors.New("no answer within 400ms"), 2
		facts, err := health.ReadSettled(t.Context(), f)
		require.NoError(t, err)
		require.Empty(t, facts.Diagnose())

		f.Brokers[2].Err = errors.New("no answer within 400ms")
		began := time.Now()
		facts, err = health.ReadSettled(t.Context(), f)
		require.NoError(t, err)
		require.Equal(t, "broker_no_answer", facts.Diagnose()[0].Code)
		require.Greater(t, time.Since(began), health.MissedAfter)

		f.Brokers[2].Err, f.Brokers[0].BehindTotal = nil, 1
		began = time.Now()
		_, err = health.ReadSettled(t.Context(), f)
		require.NoError(t, err)
		require.Greater(t, time.Since(began), health.MissedAfter, "it may have come back just now")

		healthtest.Kill(f.Snapshot, 3, time.Minute)
		began = time.Now()
		_, err = health.ReadSettled(t.Context(), f)
		require.NoError(t, err)
		require.Zero(t, time.Since(began), "everybody knows")
	})
}

// TestFindings changes one thing of a healthy cluster each and reads what is said of it.
func TestFindings(t *testing.T) {
	ailing := []client.UnhealthyPartition{{Topic: 1, Partition: 2, Brokers: []protocol.BrokerID{3}}}
	for _, tc := range []struct {
		name     string
		change   func(*health.Snapshot)
		code     string
		severity health.Severity
		says     string
	}{
		{"dead", func(c *health.Snapshot) { healthtest.Kill(c, 3, 41*time.Second) }, "broker_dead", health.Warning,
			"Broker 3 (h:1) is not responding, and 2 of 2 other brokers have not heard from it for 41s."},
		{"refused renewal", func(c *health.Snapshot) { c.Brokers[1].RefusedFiles = []string{"tls: expired"} },
			"files_refused", health.Warning, "Broker 2 has not applied changed files: tls: expired."},
		{"one client CA", func(c *health.Snapshot) {
			c.Brokers[1].ClientCAs, c.Brokers[1].WithoutCA, c.Brokers[1].WithoutCATotal = []client.ClientCA{{Key: "a"}}, []string{"ops"}, 1
		}, "certificates_need_ca", health.Info, "a second client CA were trusted: ops."},
		{"two client CAs", func(c *health.Snapshot) {
			c.Brokers[0].ClientCAs = []client.ClientCA{{Key: "b"}}
			c.Brokers[1].ClientCAs, c.Brokers[1].WithoutCA, c.Brokers[1].WithoutCATotal = []client.ClientCA{{Key: "a"}}, []string{"ops"}, 1
		}, "certificates_without_ca", health.Warning, "trust 2 client CAs: ops."},
		{"expired revocation list", func(c *health.Snapshot) {
			c.Brokers[0].Expiring = []client.ExpiringCertificate{{Role: "crl", Name: "CN=apps", Ends: time.Unix(1, 0)}}
		}, "crl_ended", health.Warning, `later revocations are missing: 1970-01-01 "CN=apps".`},
		{"no owner", func(c *health.Snapshot) {
			c.Brokers[1].Unowned, c.Brokers[1].UnownedTotal = []string{"calls/billing"}, 2
		}, "subscriptions_without_owner", health.Info, "calls/billing and 1 more"},
		{"not strict", func(c *health.Snapshot) { c.Brokers[1].NotStrict = true }, "access_not_strict", health.Info, "strict mode is off"},
		{"open", func(c *health.Snapshot) { c.Brokers[0].Open, c.Brokers[2].Open = true, true }, "open_to_all", health.Warning, "Any client that can reach brokers 1, 3 may read and delete every topic"},
		{"provider down", func(c *health.Snapshot) { c.Brokers[0].ProviderError, c.Brokers[0].ProviderKeys = "refused", 2 }, "identity_provider_unusable",
			health.Warning, `cannot be fetched by broker 1 ("refused"). Tokens signed by a known key`},
		{"mapped addresses", func(c *health.Snapshot) {
			claim := func(match string) []client.Credential {
				return []client.Credential{{Proof: protocol.ProofClaim, Match: match}}
			}
			c.Identities = []client.Identity{{Name: "ann", Credentials: claim("email=a@b")}, {Name: "bob", Credentials: claim("sub=b")}}
		}, "claims_need_verification", health.Info, "These identities map them: ann."},
		{"provider never reached", func(c *health.Snapshot) { c.Brokers[1].ProviderError = "refused" }, "identity_provider_unusable",
			health.Critical, "None of its tokens is accepted by broker 2."},
		{"two clusters", func(c *health.Snapshot) {
			c.Brokers[2].Peers = append(c.Brokers[2].Peers, client.PeerStatus{Broker: 7, State: "rival"})
		}, "two_clusters", health.Critical, "broker 7 of the other one knows broker 3 with another data directory"},
		{"held up", func(c *health.Snapshot) {
			c.Brokers[0].HeldTotal = 1
			c.Brokers[0].Held = []client.StalledSubscription{{Topic: 1, Partition: 2, Subscription: "billing", Cursor: 41, Records: 9, For: 2 * time.Minute, Consumer: "a"}}
		}, "subscriptions_held", health.Warning,
			"Subscriptions have consumers but are not acknowledging records: billing on calls/2 at offset 41 for 2m0s, with 9 records waiting (consumer a)."},
		{"shared, held up", func(c *health.Snapshot) {
			c.Brokers[0].HeldTotal = 1
			c.Brokers[0].Held = []client.StalledSubscription{{Topic: 1, Partition: 2, Subscription: "sms", For: time.Minute, Why: "there is no topic dead"}}
		}, "shared_subscriptions_held", health.Warning, "Shared subscriptions are making no progress: sms on calls/2 for 1m0s: there is no topic dead."},
		{"dead, no other broker", func(c *health.Snapshot) { healthtest.Kill(c, 3, 41*time.Second) }, "broker_dead", health.Warning,
			"Start it again. 4 of its 4 replicas cannot be re-replicated: there is no active broker to take them"},
		{"dead, no majority", func(c *health.Snapshot) {
			healthtest.Join(c, 4)
			healthtest.Kill(c, 2, time.Hour)
			healthtest.Kill(c, 3, time.Hour)
		}, "broker_dead", health.Warning,
			"or too few replicas are left"},
		{"dead, to do", func(c *health.Snapshot) { healthtest.Join(c, 4); healthtest.Kill(c, 3, 41*time.Second) }, "broker_dead", health.Warning,
			"its 4 replicas will be re-replicated to other brokers in 9m19s (moves.repair_after is 10m0s)"},
		{"dead for long", func(c *health.Snapshot) { healthtest.Join(c, 4); healthtest.Kill(c, 3, time.Hour) }, "broker_dead", health.Warning, "Its 4 replicas are being re-replicated"},
		{"out of reach", func(c *health.Snapshot) { c.Brokers[2].Err = errors.New("refused") }, "broker_no_answer", health.Warning, "2 of 2 other brokers can reach it"},
		{"of another CA", func(c *health.Snapshot) {
			c.Brokers[2].Err = fmt.Errorf("dial: %w", &tls.CertificateVerificationError{Err: errors.New("unknown authority")})
		}, "broker_no_answer", health.Warning, "Its certificate does not match"},
		{"with other tokens", func(c *health.Snapshot) { c.Brokers[2].Err = protocol.Errorf(protocol.CodeUnauthorized, "no") }, "broker_no_answer", health.Warning,
			"It does not accept this client's token"},
		{"dead, leaving", func(c *health.Snapshot) {
			healthtest.Join(c, 4)
			healthtest.Kill(c, 3, time.Second)
			c.Brokers[2].State = protocol.BrokerLeaving
		}, "broker_dead", health.Warning, "It is being decommissioned: its 4 replicas are being re-replicated"},
		{"dead, leaving, stuck", func(c *health.Snapshot) {
			healthtest.Kill(c, 3, time.Second)
			c.Brokers[2].State = protocol.BrokerLeaving
		}, "broker_leaving", health.Warning,
			"is making no progress: it is not responding; 4 of its 4 replicas cannot be re-replicated before a broker is added"},
		{"cut off", func(c *health.Snapshot) {
			c.Brokers[0].Peers[1].State, c.Brokers[1].Peers[1].State = "dead", "dead"
		}, "broker_cut_off", health.Critical, "Broker 3 responds to this client, but 2 of 2 other brokers have not heard from it"},
		{"no power", func(c *health.Snapshot) { healthtest.PowerOff(c, 3, 41*time.Second) }, "broker_dead", health.Warning,
			"Broker 3 (h:1) is not responding, and 2 of 2 other brokers have not heard from it for 41s."},
		{"no power, to do", func(c *health.Snapshot) { healthtest.Join(c, 4); healthtest.PowerOff(c, 3, 41*time.Second) }, "broker_dead", health.Warning, "will be re-replicated to other brokers in 9m19s"},
		{"no power when they started", func(c *health.Snapshot) {
			healthtest.Disconnect(c, 3, client.PeerStatus{Broker: 3, State: "unknown", Since: 41 * time.Second})
		}, "broker_dead", health.Warning, "have not heard from it for 41s"},
		{"no power, metadata", func(c *health.Snapshot) { healthtest.PowerOff(c, 3, time.Minute) }, "metadata_last_straw", health.Warning, "no answer from broker 3"},
		{"no power, no majority", func(c *health.Snapshot) {
			healthtest.PowerOff(c, 2, time.Minute)
			healthtest.PowerOff(c, 3, time.Minute)
		}, "partitions_stopped", health.Critical,
			"Bring back brokers 2, 3."},
		{"cut off by a wall that drops", func(c *health.Snapshot) {
			cut := client.PeerStatus{Broker: 3, State: "suspect", Silent: 9 * time.Second}
			c.Brokers[0].Peers[1], c.Brokers[1].Peers[1] = cut, cut
		}, "broker_cut_off", health.Critical, "2 of 2 other brokers have not heard from it for 9s"},
		{"missed by one for long", func(c *health.Snapshot) {
			healthtest.Join(c, 4)
			healthtest.PowerOff(c, 3, 5*time.Second)
			c.Brokers[0].Peers[1].Silent = time.Hour
		}, "broker_dead", health.Warning, "have not heard from it for 5s. Start it again. If it stays down, its 4 replicas will be re-replicated to other brokers in 9m55s"},
		{"disk hangs", func(c *health.Snapshot) {
			c.Brokers[0].Peers[1].StalledDisk, c.Brokers[1].Peers[1].StalledDisk = true, true
		}, "disk_hangs", health.Critical, "Broker 3"},
		{"starved", func(c *health.Snapshot) {
			c.Brokers[0].Peers[1].Starved, c.Brokers[1].Peers[1].Starved = true, true
		}, "broker_starved", health.Warning, "Broker 3 reports that it gets too little CPU time"},
		{"not ready", func(c *health.Snapshot) { c.Brokers[1].NotReady, c.Brokers[1].Missing = "replicas are starting", 2 }, "broker_not_ready", health.Warning,
			"It is not running 2 replicas"},
		{"no majority", func(c *health.Snapshot) { healthtest.Kill(c, 2, time.Second); healthtest.Kill(c, 3, time.Second) }, "partitions_stopped", health.Critical,
			"Quorum is lost on 4 partitions, so publishing fails there: calls/0, calls/1, calls/2, calls/3."},
		{"no majority, to do", func(c *health.Snapshot) { healthtest.Kill(c, 2, time.Second); healthtest.Kill(c, 3, time.Second) }, "partitions_stopped", health.Critical, "Bring back brokers 2, 3."},
		{"no leader", func(c *health.Snapshot) { c.Brokers[0].Leaderless, c.Brokers[1].Leaderless = ailing, ailing }, "partitions_leaderless", health.Critical,
			"There is no leader for 1 partition, although most of the brokers involved are responding: calls/2."},
		{"behind", func(c *health.Snapshot) { b := &c.Brokers[0]; b.Behind, b.BehindTotal, b.LastStraw = ailing, 7, 7 }, "under_replicated", health.Warning,
			"7 under-replicated partitions. Replicas on broker 3 are more than 1 s behind or are not responding: calls/2 and 6 more. 7 of them lose quorum if another"},
		{"too few replicas", func(c *health.Snapshot) { c.Topics[0].Replicas = 5 }, "too_few_replicas", health.Warning, "4 of topic calls, configured for 5"},
		{"no metadata leader", func(c *health.Snapshot) {
			for i := range c.Brokers {
				c.Brokers[i].MetadataLeader = 0
			}
		}, "metadata_leaderless", health.Critical, "topics, brokers and replicas cannot be changed"},
		{"metadata", func(c *health.Snapshot) { healthtest.Kill(c, 3, time.Second) }, "metadata_last_straw", health.Warning, "no answer from broker 3, out of 3 metadata voters"},
		{"a founder never came", func(c *health.Snapshot) {
			c.Brokers[0].MetadataVersion, c.Brokers[0].MetadataVoters = 10, []protocol.BrokerID{1, 2, 9}
		},
			"founder_missing", health.Warning, "Broker 9 is a founding member of the cluster but has never connected."},
		{"even voters", func(c *health.Snapshot) {
			c.Brokers[0].MetadataVersion, c.Brokers[0].MetadataVoters = 10, []protocol.BrokerID{1, 2}
		},
			"metadata_even_voters", health.Info, "no more failures than with 1"},
		{"one voter", func(c *health.Snapshot) {
			c.Brokers[0].MetadataVersion, c.Brokers[0].MetadataVoters = 10, []protocol.BrokerID{1}
		},
			"metadata_single_voter", health.Warning, "broker 1 alone"},
		{"full", func(c *health.Snapshot) { c.Brokers[1].DiskFree = 1 << 29 }, "disk_full", health.Critical, "Broker 2 refuses publishes: 512 MiB of 200 GiB free"},
		{"many clients", func(c *health.Snapshot) { c.Brokers[1].Clients, c.Brokers[1].MaxClients = 90, 100 }, "many_clients", health.Warning, "Broker 2 has 90 clients"},
		{"low memory", func(c *health.Snapshot) { c.Brokers[1].MemoryLow = true }, "memory_low", health.Warning, "Broker 2 is short of memory"},
		{"many awake replicas", func(c *health.Snapshot) {
			c.Brokers[1].Budgets = []client.BudgetUsage{{Name: "awake_replicas", Used: 90, Limit: 100}}
		}, "many_awake_replicas", health.Warning, "Broker 2 has 90 replicas in use"},
		{"unstarted replicas", func(c *health.Snapshot) { c.Brokers[1].Missing = 900 }, "replicas_starting", health.Warning, "yet to start 900 replicas"},
		{"many MQTT clients", func(c *health.Snapshot) {
			b := &c.Brokers[1]
			b.Clients, b.MaxClients, b.MQTTClients, b.MaxMQTTClients = 905, 1100, 900, 1000
		}, "many_mqtt_clients", health.Warning, "Broker 2 has 900 MQTT clients, and refuses any beyond its mqtt.max_connections of 1000"},
		{"filling", func(c *health.Snapshot) { c.Brokers[1].DiskFree = 3 << 29 }, "disk_filling", health.Warning, "Broker 2 will soon refuse publishes"},
		{"damaged", func(c *health.Snapshot) {
			c.Brokers[1].Damaged, c.Brokers[1].DamagedTotal = []string{"calls/1: crc"}, 3
		}, "damaged", health.Warning,
			"Broker 2 has 3 damaged regions in its logs that could not be repaired yet, for example calls/1: crc."},
		{"clock ahead", func(c *health.Snapshot) { c.Brokers[1].ClockAhead = 720 * time.Hour }, "clock_wrong", health.Warning,
			"The clock of broker 2 is 720h0m0s ahead of the time that"},
		{"clock behind", func(c *health.Snapshot) { c.Brokers[1].ClockAhead = -time.Minute }, "clock_wrong", health.Warning, "broker 2 is 1m0s behind the time"},
		{"clocks differ", func(c *health.Snapshot) { c.Brokers[0].ClocksApart, c.Brokers[1].ClocksApart = time.Hour, time.Minute }, "clocks_differ", health.Warning,
			"The clocks of the brokers are up to 1h0m0s apart"},
		{"drained", func(c *health.Snapshot) { c.Brokers[1].State = protocol.BrokerDrained }, "broker_drained", health.Warning, "trunkline broker undrain 2"},
		{"leaving", func(c *health.Snapshot) {
			c.Brokers[1].State, c.Brokers[1].Replicas, c.Moving = protocol.BrokerLeaving, 3, 1
		}, "broker_leaving", health.Info, "3 replicas left to move"},
		{"leaving, stuck", func(c *health.Snapshot) { c.Brokers[1].State, c.Brokers[1].Replicas = protocol.BrokerLeaving, 3 }, "broker_leaving", health.Warning,
			"is making no progress: it has 3 replicas left to move, and no replica is moving"},
		{"half drained", func(c *health.Snapshot) { c.Brokers[1].State, c.Brokers[1].Leading = protocol.BrokerDrained, 2 }, "broker_drained", health.Warning,
			"Broker 2 is being drained and still leads 2 partitions."},
		{"one replica", func(c *health.Snapshot) { c.Topics[0].Replicas = 1 }, "fragile_topics", health.Warning, "1 topic with one replica (calls). Such a topic is unavailable while its broker is down"},
		{"two replicas", func(c *health.Snapshot) { c.Topics[0].Replicas = 2 }, "fragile_topics", health.Warning, "(calls). Such a topic is unavailable while either broker is down. Run `trunkline topic alter NAME --replicas 3`"},
		{"one replica, one broker", func(c *health.Snapshot) { c.Topics[0].Replicas, c.Brokers = 1, c.Brokers[:1] }, "fragile_topics", health.Info, "with the default replication factor get three"},
		{"one named listener", func(c *health.Snapshot) { c.Brokers[0].Listeners = "mqtt/in= native/out=b1:1" }, "listener_missing", health.Warning,
			`connect to them: native listener "out" on brokers 2`},
		{"a named listener's address is shared", func(c *health.Snapshot) {
			for i := range c.Brokers {
				c.Brokers[i].Listeners = "native/out=lb:1 kafka/out=lb:2"
			}
		}, "listener_address_shared", health.Warning, `address: kafka listener "out"`},
		{"one Kafka listener", func(c *health.Snapshot) { c.Brokers[0].Kafka = "b1:9092" }, "kafka_listener_missing", health.Warning, "not on brokers 2, 3."},
		{"copied Kafka address", func(c *health.Snapshot) {
			c.Brokers[0].Kafka, c.Brokers[1].Kafka, c.Brokers[2].Kafka = "b1:9092", "b2:9092", "b1:9092"
		}, "kafka_address_shared", health.Warning, `"b1:9092" is advertised by brokers 1, 3,`},
		{"crash loop", func(c *health.Snapshot) { c.Brokers[0].Peers[1].Starts = 9 }, "broker_restarts", health.Warning, "Broker 3 was started 9 times in the last ten minutes."},
		{"an old CA", func(c *health.Snapshot) { c.Brokers[0].Mistrusted = 9 }, "clients_mistrust", health.Warning, "because of certificates, 9 times"},
		{"an old token", func(c *health.Snapshot) { c.Brokers[0].WrongTokens = 1 }, "clients_wrong_token", health.Warning, "refused clients because of their token or password, 1 time"},
		{"certificate ends", func(c *health.Snapshot) { c.Brokers[0].CertificateEnds = time.Now().Add(time.Hour) }, "certificate_ends", health.Warning, "The certificate of broker 1 expires on"},
		{"certificate ended", func(c *health.Snapshot) { c.Brokers[0].CertificateEnds = time.Unix(1, 0) }, "certificate_ended", health.Critical, "expired on 1970-01-01 00:00:01"},
		{"certificate ends in a month", func(c *health.Snapshot) { c.Brokers[0].CertificateEnds = time.Now().Add(29 * 24 * time.Hour) }, "certificate_ends", health.Warning,
			"The certificate of broker 1 expires on"},
		{"the CA ends", func(c *health.Snapshot) {
			for i := range c.Brokers {
				c.Brokers[i].Expiring = []client.ExpiringCertificate{{Role: "ca", Name: "prod", Ends: time.Now().Add(time.Hour)}}
			}
		}, "ca_certificate_ends", health.Warning, "The CA of the brokers' certificates expires within 30 days: " + time.Now().Add(time.Hour).UTC().Format(time.DateOnly) + ` "prod". Replace it`},
		{"clients' CA ended", func(c *health.Snapshot) {
			c.Brokers[0].Expiring = []client.ExpiringCertificate{{Role: "client_ca", Name: "apps", Ends: time.Unix(1, 0)}}
		}, "client_ca_certificate_ended", health.Critical, `has expired, and these clients cannot connect any more: 1970-01-01 "apps".`},
		{"clients' certificates end", func(c *health.Snapshot) {
			c.Brokers[0].Expiring = []client.ExpiringCertificate{{Role: "client", Name: "billing\x1b", Ends: time.Unix(1, 0)}}
		}, "client_certificate_ended", health.Warning, `cannot connect again: 1970-01-01 "billing\x1b".`},
		{"a token ends", func(c *health.Snapshot) {
			c.Brokers[0].Expiring = []client.ExpiringCertificate{{Role: "credential", Name: "billing/one", Ends: time.Now().Add(time.Hour)}}
		}, "credential_ends", health.Warning, "Tokens that clients use expire within 30 days: " + time.Now().Add(time.Hour).UTC().Format(time.DateOnly) + ` "billing/one".`},
		{"unnamed", func(c *health.Snapshot) {
			c.Brokers[0].Unnamed, c.Brokers[1].Unnamed = []protocol.BrokerID{2}, []protocol.BrokerID{1, 2}
		}, "certificates_unnamed", health.Warning,
			"The certificates of brokers 1, 2 lack the URI that identifies a broker. An application"},
		{"versions", func(c *health.Snapshot) { c.Brokers[1].Version = "v2" }, "versions_differ", health.Warning, "v1 on brokers 1, 3; v2 on broker 2"},
		{"finalize", func(c *health.Snapshot) {
			for i := range c.Brokers {
				c.Brokers[i].Level, c.Brokers[i].Levels = 1, protocol.Levels{Lowest: 1, Highest: 2}
			}
		}, "finalize_due", health.Info, "All brokers run release v1, which understand level 2; the cluster is still at level 1"},
		{"leaders", func(c *health.Snapshot) {
			for i := range c.Topics[0].Partitions {
				c.Topics[0].Partitions[i].Leader = 2
			}
		}, "leaders_unbalanced", health.Info, "broker 1 has 0, broker 2 has 4, broker 3 has 0"},
		{"moves", func(c *health.Snapshot) { c.Moving = 1 }, "moves", health.Info, "1 replica move in progress."},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := healthtest.Healthy()
			tc.change(c)
			for _, f := range c.Diagnose() {
				if f.Code == tc.code {
					require.Equal(t, tc.severity, f.Severity)
					require.Contains(t, f.Text+" "+f.ToDo, tc.says)
					return
				}
			}
			require.Fail(t, "not found", "%s in %+v", tc.code, c.Diagnose())
		})
	}
}

// TestBrokersUnreachableOnlyFromTheClientKeepQuorum: brokers that the others hear serve, whatever this program sees.
func TestBrokersUnreachableOnlyFromTheClientKeepQuorum(t *testing.T) {
	c := healthtest.Healthy()
	c.Brokers[1].Err, c.Brokers[2].Err = errors.New("refused"), errors.New("refused")
	for _, f := range c.Diagnose() {
		require.NotEqual(t, health.Critical, f.Severity, f.Text)
	}
}

// TestLostQuorumIsNotReportedAsAtRisk: the last broker believes for some seconds that it leads.
func TestLostQuorumIsNotReportedAsAtRisk(t *testing.T) {
	c := healthtest.Healthy()
	healthtest.Kill(c, 2, time.Second)
	healthtest.Kill(c, 3, time.Second)
	gone := []protocol.BrokerID{2, 3}
	b := &c.Brokers[0]
	b.Behind, b.BehindTotal, b.LastStraw = []client.UnhealthyPartition{{Brokers: gone}, {Topic: 1, Brokers: gone}}, 2, 2
	var codes []string
	for _, f := range c.Diagnose() {
		codes = append(codes, f.Code)
	}
	require.Equal(t, []string{"metadata_leaderless", "partitions_stopped", "broker_dead", "broker_dead"}, codes)
}

func TestALinkThatIsDownStopsNoPartition(t *testing.T) {
	c := healthtest.Healthy()
	c.Brokers[0].Peers[1] = client.PeerStatus{Broker: 3, State: "suspect", Silent: 9 * time.Second}
	c.Brokers[2].Peers[0] = client.PeerStatus{Broker: 1, State: "suspect", Silent: 9 * time.Second}
	ailing := []client.UnhealthyPartition{{Topic: c.Topics[0].ID, Partition: 2, Brokers: []protocol.BrokerID{3}}}
	c.Brokers[0].Behind, c.Brokers[0].BehindTotal, c.Brokers[2].Leaderless = ailing, 1, ailing
	var codes []string
	for _, f := range c.Diagnose() {
		codes = append(codes, f.Code)
	}
	require.Equal(t, []string{"link_down", "link_down", "under_replicated"}, codes)
}

// TestAPauseIsNoFinding: a broker that answers here and was not heard by the others for a moment.
func TestAPauseIsNoFinding(t *testing.T) {
	c := healthtest.Healthy()
	for i := range 2 {
		c.Brokers[i].Peers[1] = client.PeerStatus{Broker: 3, State: "suspect", Silent: health.MissedAfter - 1}
	}
	require.Empty(t, c.Diagnose())
}

func TestWorstComesFirst(t *testing.T) {
	c := healthtest.Healthy()
	healthtest.Kill(c, 3, time.Second)
	c.Brokers[0].DiskFree = 0
	found := c.Diagnose()
	require.Equal(t, "disk_full", found[0].Code)
}

func TestLongListsAreCut(t *testing.T) {
	var all []protocol.TopicPartition
	for i := range protocol.Partition(9) {
		all = append(all, protocol.TopicPartition{Topic: 1, Partition: i})
	}
	require.Equal(t, "calls/0, calls/1, calls/2, calls/3, calls/4 and 4 more", healthtest.Healthy().Names(all))
}

func TestReplicasThatDifferAreOneCriticalFinding(t *testing.T) {
	c := healthtest.Healthy()
	c.Brokers[0].Diverged = []client.DivergedReplica{{Topic: 1, Partition: 2, Reason: "hearsay"}}
	c.Brokers[1].Diverged = []client.DivergedReplica{{Topic: 1, Partition: 2, Brokers: []protocol.BrokerID{3}, Reason: "why"}, {}}
	found := c.Diagnose()
	require.Len(t, found, 1)
	require.Equal(t, health.Critical, found[0].Severity)
	require.Contains(t, found[0].Text, "in (metadata), calls/2. Broker 2 compared calls/2 with broker 3: why.")
	require.Contains(t, found[0].ToDo, "trunkline cluster keep")
}

func TestOfflineReplicasAreCriticalAndRecoveringOnesAWarning(t *testing.T) {
	c := healthtest.Healthy()
	b := &c.Brokers[1]
	b.Recovering = []client.RecoveringReplica{{Topic: 1, Offline: true, Reason: "it is the only copy"}, {Topic: 1, Partition: 3, Reason: "bad checksum"}}
	b.RecoveringTotal, b.OfflineTotal = 2, 1
	found := c.Diagnose()
	require.Len(t, found, 2)
	require.Equal(t, []health.Severity{health.Critical, health.Warning}, []health.Severity{found[0].Severity, found[1].Severity})
	require.Contains(t, found[0].Text, "calls/0. The reason for the first is: it is the only copy.")
	require.Contains(t, found[0].ToDo, "docs/recovery.md")
	require.Contains(t, found[1].Text, "calls/3. The reason for the first is: bad checksum.")
}
