package session

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestHeadersNameOnlyTopicsOfThePublisher(t *testing.T) {
	w := newWorld(t, nil)
	w.govern(everyRole())
	for key, allowed := range map[string][]string{
		attr.ReceiptTo: {"publish", "consume"}, attr.OriginReceiptTo: {"publish", "consume"}, attr.ReplyTo: {"consume"}, attr.OriginTopic: {"publish"},
	} {
		b := batch.NewBuilder(batch.Zstd)
		require.NoError(t, b.Add(batch.Record{Value: make([]byte, 1000), Headers: []batch.HeaderField{{Key: key, Value: []byte("t")}}}))
		raw, err := b.Build(nil, 7, 0, 0)
		require.NoError(t, err)
		var kept []string
		for _, who := range []string{"publish", "consume", "stranger"} {
			out, _, err := renameRefused(raw, w.srv.book.Table().Rights(who), 1<<20)
			require.NoError(t, err)
			it, err := batch.Records(out, batch.ReadOptions{})
			require.NoError(t, err)
			if r, _ := it.Next(); r.Headers[0].Key == key {
				kept = append(kept, who)
			}
		}
		require.Equal(t, allowed, kept, key)
	}
}

func TestBrokersWriteOnlyWhatTheIdentityMay(t *testing.T) {
	w := newWorld(t, func(cfg *Config) { cfg.AuditTopic = "audit" })
	w.govern(everyRole())
	require.NoError(t, w.meta.SetStrict(t.Context(), true))
	_, err := w.srv.authorize("publish", "t")
	require.NoError(t, err)
	for who, topic := range map[string]string{"consume": "t", "deleted": "t", "administer": "audit", "": "audit"} {
		_, err := w.srv.authorize(who, topic)
		require.ErrorIs(t, err, protocol.ErrForbidden, who)
	}
}
