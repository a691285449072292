package broker

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/cluster/planner"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/protocol"
)

// KeyError reports an invalid configuration key or value.
type KeyError struct {
	Key    string
	Reason string
	cause  error
}

// Unwrap returns the error that has revealed the problem, or nil.
func (e *KeyError) Unwrap() error { return e.cause }

func (e *KeyError) Error() string { return "configuration: " + e.Key + ": " + e.Reason }

func keyErrorf(key, format string, args ...any) error {
	reason := fmt.Errorf(format, args...)
	return &KeyError{Key: key, Reason: reason.Error(), cause: errors.Unwrap(reason)}
}

// Validate checks a configuration whose defaults have been filled in. Its error lists the problems that it found.
func (c Config) Validate() error {
	_, proxiesErr := c.TrustedProxies()
	errs := []error{proxiesErr, c.validateTLS()}
	check := func(ok bool, key, format string, args ...any) {
		if !ok {
			errs = append(errs, keyErrorf(key, format, args...))
		}
	}
	check(protocol.ValidName(c.Cluster), "cluster", "%q is not a valid name (use letters, digits, '.', '_' and '-')", c.Cluster)
	check(slices.Contains([]string{"", tcpAuto, tcpOn, tcpOff}, c.ListenTCP), "listen_tcp", "%q is not auto, on or off", c.ListenTCP)
	check(c.CopyOf != c.Cluster, "copy_of", "must differ from cluster: give the copy a new name in cluster")
	check(c.CopyOf == "" || c.Archive.URL == "", "archive.url", "conflicts with copy_of, because a copy must never write its original's archive: remove it")
	check(c.Broker > 0, "broker", "must be at least 1")
	errs = append(append(errs, c.validateMembers()...), c.validateKafka(), c.Kafka.validateTimeouts(), c.validateMQTT(), c.validateListeners(), c.validateArchive())
	for _, a := range []struct{ key, addr string }{
		{"listen", c.Listen}, {"raft_listen", c.RaftListen}, {"admin_listen", c.AdminListen},
	} {
		if err := raftnet.CheckAddress(a.addr); err != nil {
			errs = append(errs, keyErrorf(a.key, "%v", err))
		}
	}
	t := c.TLS
	own := t.CA != "" || t.Cert != "" || t.Key != ""
	check(!own || (t.CA != "" && t.Cert != "" && t.Key != ""), "tls", "set all three of ca, cert and key, or none of them")
	check(!own || t.DevDir == "", "tls.dev_dir", "conflicts with tls.ca: development certificates are not generated when you configure your own")
	l := c.Limits
	check(l.MaxRecord > 0 && l.MaxRecord <= l.MaxBatch, "limits.max_record", "%v must be above 0 and at most limits.max_batch (%v)", l.MaxRecord, l.MaxBatch)
	check(l.MaxBatch <= protocol.MaxBatchBytesLimit, "limits.max_batch", "%v exceeds the protocol's limit of %v", l.MaxBatch, Bytes(protocol.MaxBatchBytesLimit))
	check(l.MaxConnections > 0, "limits.max_connections", "must be above 0")
	check(l.ForgetProducers == 0 || l.ForgetProducers >= time.Hour, "limits.forget_producers", "%v is below 1h; 0s means never", l.ForgetProducers)
	check(l.HandshakeRate >= 0, "limits.handshake_rate", "must not be negative; 0 means no limit")
	check(l.MaxStreams > 1, "limits.max_streams", "must be above 1, because the control stream uses one")
	check(l.ConnInFlight >= l.MaxBatch, "limits.connection_in_flight", "%v must be at least limits.max_batch (%v)", l.ConnInFlight, l.MaxBatch)
	check(l.PartitionPending >= l.MaxBatch, "limits.partition_pending", "%v must be at least limits.max_batch (%v)", l.PartitionPending, l.MaxBatch)
	check(l.TailCache > 0, "limits.tail_cache", "must be above 0")
	check(l.KeyCache > 0, "limits.key_cache", "must be above 0")
	check(l.DiskReserve > 0, "limits.disk_reserve", "must be above 0: a full disk stops every partition of the broker")
	check(c.Auth.OIDCClientID == "" || c.Auth.OIDCIssuer != "", "auth.oidc_client_id", "it requires auth.oidc_issuer")
	check(c.Auth.OIDCClientID != "" || c.Auth.OIDCClientSecretFile+c.Auth.OIDCScopes == "", "auth.oidc_client_id", "it is required if a client secret or scopes are set")
	check(c.Auth.AuditTopic == "" || protocol.ValidName(c.Auth.AuditTopic), "auth.audit_topic", "%q is not a valid name (use letters, digits, '.', '_' and '-')", c.Auth.AuditTopic)
	check(c.Alarms.Topic == "" || protocol.ValidName(c.Alarms.Topic), "alarms.topic", "%q is not a valid name (use letters, digits, '.', '_' and '-')", c.Alarms.Topic)
	check(c.Alarms.Topic == "" || c.Alarms.Topic != c.Auth.AuditTopic, "alarms.topic", "%q is also auth.audit_topic: alarms and audit events need separate topics", c.Alarms.Topic)
	if err := c.Alarms.checkWebhook(); err != nil {
		errs = append(errs, err)
	}
	var level slog.Level
	check(level.UnmarshalText([]byte(c.Log.Level)) == nil, "log.level", "%q is not one of debug, info, warn or error", c.Log.Level)
	check(c.Log.Format == "text" || c.Log.Format == "json", "log.format", "%q is neither text nor json", c.Log.Format)
	check(c.Raft.Tick >= 10*time.Millisecond && c.Raft.Tick <= time.Second, "raft.tick", "%v is outside 10ms to 1s", c.Raft.Tick)
	check(c.Raft.SilentAfter >= 100*time.Millisecond && c.Raft.SilentAfter < 5*c.Raft.Tick, "raft.silent_after",
		"%v must be at least 100ms and below 5 ticks (%v), the election timeout", c.Raft.SilentAfter, 5*c.Raft.Tick)
	check(c.Raft.BulkBytes >= 1<<10, "raft.bulk_bytes", "%v is below 1KiB", c.Raft.BulkBytes)
	check(c.Raft.CompactBytes >= 1<<20, "raft.compact_bytes", "%v is below 1MiB", c.Raft.CompactBytes)
	check(c.Raft.CompactAfter >= time.Second, "raft.compact_after", "%v is below 1s", c.Raft.CompactAfter)
	check(c.Raft.SnapshotRate >= 1<<20, "raft.snapshot_rate", "%v is below 1MiB per second", c.Raft.SnapshotRate)
	check(c.Topics.SegmentBytes >= l.MaxBatch, "topics.segment_bytes", "%v is below limits.max_batch (%v): a batch never crosses a segment", c.Topics.SegmentBytes, l.MaxBatch)
	check(c.Topics.RetainEvery >= 100*time.Millisecond, "topics.retain_every", "%v is below 100ms", c.Topics.RetainEvery)
	check(c.Topics.ForgetSubscriptions == 0 || c.Topics.ForgetSubscriptions >= time.Hour, "topics.forget_subscriptions",
		"%v is below 1h; 0s means never", c.Topics.ForgetSubscriptions)
	check(c.Topics.KeepOutcomes >= time.Second, "topics.keep_outcomes", "%v is below 1s", c.Topics.KeepOutcomes)
	check(c.Topics.KeepOutcomesBytes >= 1<<20, "topics.keep_outcomes_bytes", "%v is below 1MiB", c.Topics.KeepOutcomesBytes)
	check(c.Topics.SleepAfter >= time.Second, "topics.sleep_after", "%v is below 1s", c.Topics.SleepAfter)
	check(c.Topics.ScrubEvery >= time.Second, "topics.scrub_every", "%v is below 1s", c.Topics.ScrubEvery)
	c.checkMoves(check)
	check(len(c.Zone) <= meta.MaxZoneBytes, "zone", "is longer than %d bytes", meta.MaxZoneBytes)
	check(c.Topics.ScrubRate >= 1<<20, "topics.scrub_rate", "%v is below 1MiB per second", c.Topics.ScrubRate)
	return errors.Join(errs...)
}

func (c Config) validateMembers() []error {
	if err := c.validateSeeds(); err != nil {
		return []error{err}
	}
	var errs []error
	if len(c.Members) > MaxMembers {
		errs = append(errs, keyErrorf("members", "%d members exceed the limit of %d: each initial member votes in the metadata shard", len(c.Members), MaxMembers))
	}
	for i, addr := range c.Join {
		if err := raftnet.CheckAdvertised(addr, true); err != nil {
			errs = append(errs, keyErrorf(fmt.Sprintf("join[%d]", i), "%v", err))
		}
	}
	if len(c.Join) > 0 && len(c.Members) > 1 {
		errs = append(errs, keyErrorf("join", "conflicts with members: a broker that joins lists only itself there, and learns the other members from the cluster"))
	}
	if _, ok := c.Self(); !ok && c.Broker > 0 {
		errs = append(errs, keyErrorf("members", "broker %d is not listed", c.Broker))
	}
	var ids []protocol.BrokerID
	seen := map[string]protocol.BrokerID{}
	for i, m := range c.Members {
		key := fmt.Sprintf("members[%d]", i)
		if m.ID == 0 {
			errs = append(errs, keyErrorf(key+".id", "must be at least 1"))
		}
		if slices.Contains(ids, m.ID) {
			errs = append(errs, keyErrorf(key+".id", "%d is listed twice", m.ID))
		}
		ids = append(ids, m.ID)
		for _, a := range []struct{ name, net, addr string }{{"listen", "udp", m.Listen}, {"raft", "tcp", m.Raft}, {"admin", "tcp", m.Admin}} {
			if err := raftnet.CheckAdvertised(a.addr, len(c.seedAddrs()) > 0); err != nil {
				errs = append(errs, keyErrorf(key+"."+a.name, "%v", err))
				continue
			}
			if other, dup := seen[a.net+a.addr]; dup && !portZero(a.addr) {
				errs = append(errs, keyErrorf(key+"."+a.name, "%s is also an address of broker %d", a.addr, other))
			}
			seen[a.net+a.addr] = m.ID
		}
	}
	return errs
}

// checkWebhook refuses what can never be reached. Its errors omit the URL, which is often a secret.
func (a *AlarmsConfig) checkWebhook() error {
	if a.Webhook == "" {
		return nil
	}
	u, err := url.Parse(a.Webhook)
	if err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" {
		return keyErrorf("alarms.webhook", "is not an http:// or https:// URL")
	}
	if strings.HasSuffix(u.Host, ":") { // a variable was empty: port 80 is somebody else's
		return keyErrorf("alarms.webhook", "has no port after the colon")
	}
	if a.Topic == "" {
		return keyErrorf("alarms.webhook", "requires alarms.topic, which turns alarms on")
	}
	return nil
}

func portZero(addr string) bool {
	_, port, _ := net.SplitHostPort(addr)
	return port == "0"
}

// loopback reports whether only clients on this machine reach an address.
func loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(strings.Split(host, "%")[0]); ip != nil {
		return ip.IsLoopback()
	}
	return err == nil && host == "localhost"
}

func (c Config) checkMoves(check func(ok bool, key, format string, args ...any)) {
	check(c.Moves.Concurrent > 0 && c.Moves.Concurrent <= planner.MaxConcurrent, "moves.concurrent", "%d is outside 1 to %d", c.Moves.Concurrent, planner.MaxConcurrent)
	check(c.Moves.PerBroker > 0, "moves.per_broker", "must be above 0")
	check(c.Moves.Rate >= 1<<20, "moves.rate", "%v is below 1MiB per second", c.Moves.Rate)
	check(c.Moves.RepairAfter >= time.Second, "moves.repair_after", "%v is below 1s: every restart would move replicas", c.Moves.RepairAfter)
	check(c.Moves.LeaderZone == "" || c.Zone != "", "moves.leader_zone", "needs a zone on every broker")
	check(c.Moves.LeaderZone == "" || !c.Moves.KeepLeaders, "moves.leader_zone", "has no effect with moves.keep_leaders")
	check(c.Moves.CalmAfter >= 0, "moves.calm_after", "must not be negative")
}
