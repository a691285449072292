package native

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/internal/queue"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestHeadersNameOnlyTopicsOfThePublisher(t *testing.T) {
	w := newWorld(t, nil)
	w.govern(everyRole())
	for key, allowed := range map[string][]string{
		attr.ReceiptTo: {"publish", "consume"}, attr.OriginReceiptTo: {"publish", "consume"}, attr.ReplyTo: {"consume"}, attr.OriginTopic: {"publish"},
	} {
		b := batch.NewBuilder(batch.Zstd)
		require.NoError(t, b.Add(batch.Record{Value: make([]byte, 1000), Headers: []batch.HeaderField{
			{Key: key, Value: []byte("t")}, {Key: attr.Publisher, Value: []byte("forged")},
		}}))
		raw, err := b.Build(nil, 7, 0, 0)
		require.NoError(t, err)
		var kept []string
		for _, who := range []string{"publish", "consume", "stranger"} {
			v := vetting{who: &access.Caller{Identity: who, Rights: w.srv.book.Table().Rights(who)}}
			out, err := v.batch(raw, 1<<20)
			require.NoError(t, err)
			it, err := batch.Records(out, batch.ReadOptions{})
			require.NoError(t, err)
			if r, _ := it.Next(); r.Headers[0].Key == key {
				kept = append(kept, who)
				if strings.HasSuffix(key, "receipt-to") {
					require.Equal(t, who, attr.PublisherOf(r.Headers))
				}
			}
		}
		require.Equal(t, allowed, kept, key)
	}
}

func TestRefusedReceiptsAreReported(t *testing.T) {
	reports := make(chan string, 1)
	w := newWorld(t, func(cfg *Config) {
		cfg.Queue.OnReceiptsDropped = func(tp protocol.TopicPartition, subscription string, n int, why string) {
			reports <- fmt.Sprintln(tp, subscription, n, why)
		}
	})
	w.govern(everyRole())
	require.NoError(t, w.meta.SetStrict(t.Context(), true))
	b := batch.NewBuilder(batch.None)
	for _, to := range []string{"mistyped", "t", "mistyped"} {
		require.NoError(t, b.Add(batch.Record{Headers: []batch.HeaderField{{Key: attr.ReceiptTo, Value: []byte(to)}}}))
	}
	raw, err := b.Build(nil, 7, 0, 0)
	require.NoError(t, err)
	c, _ := w.as("publish")
	l := w.produce(c, tp0, 7)
	_, err = l.Write(frame.Append(nil, protocol.KindProduce, raw))
	require.NoError(t, err)
	require.Zero(t, l.wantAck().Code)
	require.Len(t, reports, 1)
	require.Contains(t, <-reports, tp0.String()+`  2 topic "mistyped": publisher publish has no right on it`)
}

func TestBrokersWriteOnlyWhatTheIdentityMay(t *testing.T) {
	w := newWorld(t, func(cfg *Config) { cfg.AuditTopic = "audit" })
	w.govern(everyRole())
	require.NoError(t, w.meta.SetStrict(t.Context(), true))
	for _, c := range []struct {
		kind    state.Outputs
		who, to string
		allowed bool
	}{
		{state.Forward, "publish", "t", true}, {state.Forward, "consume", "t", false}, {state.Forward, "deleted", "t", false},
		{state.Forward, "administer", "audit", false}, {state.Receipt, "", "audit", false}, {state.DeadLetter, "", "t", true},
		{state.Receipt, "consume", "t", true}, {state.Receipt, "stranger", "t", false},
		{state.DeadLetter, "manage", "t2", true}, {state.DeadLetter, "stranger", "u", false},
	} {
		_, err := w.srv.authorize(queue.PublishRequest{Kind: c.kind, Identity: c.who, Topic: "t", Subscription: "billing", To: c.to})
		require.Equal(t, c.who == "deleted", errors.Is(err, queue.ErrIdentityDeleted), c)
		require.Equal(t, c.allowed, err == nil, "%+v: %v", c, err)
	}
}

func TestDeadLettersWaitForAnExpiredAuthor(t *testing.T) {
	w := newWorld(t, nil)
	w.govern(everyRole())
	require.NoError(t, w.meta.SetStrict(t.Context(), true))
	expire := func(millis uint64) {
		require.NoError(t, w.meta.ChangeIdentity(t.Context(), "author", func() (*wire.Identity, error) {
			return &wire.Identity{
				Name: "author", Rules: everyRole()["manage"],
				Credentials: []wire.Credential{{Name: "group", Proof: protocol.ProofClaim, Match: "author", ExpiresMillis: millis}},
			}, nil
		}))
	}
	write := func(principal string) error {
		_, err := w.srv.authorize(queue.PublishRequest{Kind: state.DeadLetter, Identity: principal, Topic: "t", Subscription: "billing", To: "t2"})
		return err
	}
	expire(1)
	require.ErrorContains(t, write("author"), "whose credentials have expired")
	require.ErrorContains(t, write("author,consume"), "may not publish")
	require.NoError(t, write("author,manage"))
	require.NoError(t, write(access.Operators))
	expire(0)
	require.NoError(t, write("author"))
}

// BenchmarkVetting is what strict mode adds to a published batch of 1000 records of about 200 bytes.
func BenchmarkVetting(b *testing.B) {
	for _, c := range []batch.Compression{batch.None, batch.S2, batch.Zstd} {
		records := batch.NewBuilder(c)
		for i := range 1000 {
			require.NoError(b, records.Add(batch.Record{Value: fmt.Appendf(nil, "%x %0136d", sha256.Sum256(fmt.Append(nil, i)), i)}))
		}
		raw, err := records.Build(nil, 7, 0, 0)
		require.NoError(b, err)
		b.Run(c.String(), func(b *testing.B) {
			b.SetBytes(int64(records.Size()))
			for b.Loop() {
				_, err := (&vetting{who: &access.Caller{}}).batch(raw, 1<<20)
				require.NoError(b, err)
			}
		})
	}
}

func TestARecordWithoutRoomForItsPublisherFailsNoBatch(t *testing.T) {
	w := newWorld(t, nil)
	w.govern(everyRole())
	headers := make([]batch.HeaderField, protocol.MaxRecordHeaders)
	for i := range headers {
		headers[i].Key = "x"
	}
	headers[0] = batch.HeaderField{Key: attr.ReceiptTo, Value: []byte("t")}
	v := vetting{who: &access.Caller{Identity: "publish", Rights: w.srv.book.Table().Rights("publish")}}
	headers = v.headers(headers)
	require.Len(t, headers, protocol.MaxRecordHeaders)
	require.Equal(t, "trunkline-refused-receipt-to", headers[0].Key)
	require.Equal(t, 1, v.receipts)
}
