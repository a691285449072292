package client_test

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

func largeValue(o protocol.Offset) []byte { return bytes.Repeat(value(int(o)), 400) }

// filledWithLargeRecords publishes batches of five records, whose frames are large enough to be reused.
func filledWithLargeRecords(t *testing.T, records int, opts ...client.Option) *client.Client {
	fc := start(t, fakebroker.Config{})
	fc.CreateTopic("t", 1)
	c := connect(t, fc, opts...)
	p, err := c.Producer(within(t), "t", client.WithCompression(client.NoCompression))
	require.NoError(t, err)
	for o := range protocol.Offset(records) {
		require.NoError(t, p.Send(within(t), client.Record{Value: largeValue(o)}, nil))
		if o%5 == 4 {
			require.NoError(t, p.Flush(within(t)))
		}
	}
	return c
}

func TestReceivedMessagesStayIntactBesideLentOnes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const records = 1000
		r, err := filledWithLargeRecords(t, records).Reader(within(t), "t", client.StopAtEnd(), client.WithCredit(32<<10))
		require.NoError(t, err)
		var kept []*client.Message
		var next protocol.Offset
		for call := 1; err == nil; call++ {
			if call%7 == 0 && next < records {
				m, err := r.Receive(within(t))
				require.NoError(t, err)
				kept, next = append(kept, m), next+1
			}
			err = r.HandleBatch(within(t), func(messages []client.Message) error {
				for _, m := range messages {
					require.Equal(t, next, m.Offset)
					require.Equal(t, largeValue(next), m.Value)
					next++
				}
				return nil
			})
		}
		require.ErrorIs(t, err, io.EOF)
		require.EqualValues(t, records, next)
		require.NotEmpty(t, kept)
		for _, m := range kept {
			require.Equal(t, largeValue(m.Offset), m.Value)
		}
	})
}

func TestHandleBatchAcknowledgesOnlyAfterSuccess(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, failure := filledWithLargeRecords(t, 10), errors.New("the database is down")
		s, err := c.Subscribe(within(t), "t", "s", client.WithMaxUnacked(3))
		require.NoError(t, err)
		require.NoError(t, s.HandleBatch(within(t), func(messages []client.Message) error {
			require.Len(t, messages, 3)
			return nil
		}))
		require.ErrorIs(t, s.HandleBatch(within(t), func(messages []client.Message) error {
			require.NoError(t, s.Ack(&messages[0]))
			return failure
		}), failure)
		require.NoError(t, s.Close(within(t)))

		s, err = c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		m, err := s.Receive(within(t))
		require.NoError(t, err)
		require.EqualValues(t, 4, m.Offset)
	})
}

func TestAHandlerMayFilterItsBatchInPlace(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := filledWithLargeRecords(t, 10)
		s, err := c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		var next protocol.Offset
		require.NoError(t, s.HandleBatch(within(t), func(messages []client.Message) error {
			next = messages[len(messages)-1].Offset + 1
			require.Less(t, len(slices.DeleteFunc(messages, func(m client.Message) bool { return m.Offset%2 == 0 })), len(messages))
			return nil
		}))
		require.NoError(t, s.Close(within(t)))

		s, err = c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		m, err := s.Receive(within(t))
		require.NoError(t, err)
		require.Equal(t, next, m.Offset)
	})
}

type keepingHook struct{ messages []*client.Message }

func (h *keepingHook) OnMessage(_ string, m *client.Message) { h.messages = append(h.messages, m) }

func TestAHookMayKeepALentMessage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		hook := new(keepingHook)
		r, err := filledWithLargeRecords(t, 200, client.WithHooks(hook)).Reader(within(t), "t", client.StopAtEnd(), client.WithCredit(32<<10))
		for err == nil {
			err = r.HandleBatch(within(t), func([]client.Message) error { return nil })
		}
		require.ErrorIs(t, err, io.EOF)
		require.Len(t, hook.messages, 200)
		for o, m := range hook.messages {
			require.Equal(t, largeValue(protocol.Offset(o)), m.Value)
		}
	})
}

func TestLentMessagesMayBeForwardedWithSend(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const records = 1000
		c := filledWithLargeRecords(t, records)
		r, err := c.Reader(within(t), "t", client.StopAtEnd(), client.WithCredit(32<<10))
		require.NoError(t, err)
		p, err := c.Producer(within(t), "t", client.WithLinger(time.Hour), client.WithMaxInFlight(1))
		require.NoError(t, err)
		for err == nil {
			err = r.HandleBatch(within(t), func(messages []client.Message) (err error) {
				for _, m := range messages {
					err = errors.Join(err, p.Send(within(t), client.Record{Value: m.Value}, nil))
					clear(m.Value) // as the next delivery would overwrite it
				}
				return err
			})
		}
		require.ErrorIs(t, err, io.EOF)
		require.NoError(t, p.Flush(within(t)))

		r, err = c.Reader(within(t), "t", client.StopAtEnd())
		require.NoError(t, err)
		for o := range protocol.Offset(2 * records) {
			m, err := r.Receive(within(t))
			require.NoError(t, err)
			require.Equal(t, largeValue(o%records), m.Value)
		}
	})
}

func TestHandleBatchLeavesMessagesToTheirTransaction(t *testing.T) {
	for _, failure := range []error{nil, errors.New("the transaction is given up")} {
		simulate(t, func(t *testing.T) {
			c := filledWithLargeRecords(t, 10)
			s, err := c.Subscribe(within(t), "t", "s", client.WithMaxUnacked(3))
			require.NoError(t, err)
			require.ErrorIs(t, c.Transact(within(t), func(tx *client.Transaction) error {
				return cmp.Or(s.HandleBatch(within(t), func(messages []client.Message) error {
					return tx.Ack(&messages[0], &messages[1], &messages[2])
				}), failure)
			}), failure)
			require.NoError(t, s.Close(within(t)))

			s, err = c.Subscribe(within(t), "t", "s")
			require.NoError(t, err)
			m, err := s.Receive(within(t))
			require.NoError(t, err)
			require.Equal(t, failure == nil, m.Offset == 3)
		})
	}
}
