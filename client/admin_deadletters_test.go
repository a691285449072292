package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol/attr"
)

// withDeadLetters returns a client, and what adds a dead letter of the topic "jobs" to the topic "dead".
func withDeadLetters(t *testing.T) (c *client.Client, die func()) {
	fc := start(t, fakebroker.Config{})
	fc.CreateTopic("jobs", 1)
	fc.CreateTopic("dead", 2)
	c = connect(t, fc)
	return c, func() {
		_, err := c.Publish(within(t), "dead", client.Record{Value: value(0), Headers: []client.Header{{Key: attr.OriginTopic, Value: []byte("jobs")}}})
		require.NoError(t, err)
	}
}

// TestResendingEndsThoughMessagesDieAgain: workers that run reject them as fast as they come back.
func TestResendingEndsThoughMessagesDieAgain(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, die := withDeadLetters(t)
		for range 5 {
			die()
		}
		for range 2 {
			sent, err := c.Admin().ResendDeadLetters(within(t), "dead", func(*client.DeadLetter) (bool, error) {
				die()
				return true, nil
			})
			require.NoError(t, err)
			require.Equal(t, 5, sent)
		}
	})
}

// TestResendingSaysThatAnotherPassHoldsSome, or it would seem that there are none.
func TestResendingSaysThatAnotherPassHoldsSome(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, die := withDeadLetters(t)
		die()
		var second error
		_, err := c.Admin().ResendDeadLetters(within(t), "dead", func(*client.DeadLetter) (bool, error) {
			_, second = c.Admin().ResendDeadLetters(within(t), "dead", func(*client.DeadLetter) (bool, error) { return true, nil })
			return false, nil
		})
		require.NoError(t, err)
		require.ErrorIs(t, second, client.ErrInUse)
	})
}

func TestResendingRestoresAttributesAndSkipsReceipts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := withDeadLetters(t)
		_, err := c.Publish(within(t), "jobs", client.Record{Value: value(0), Priority: client.AtPriority(1), ReceiptTo: "dead"})
		require.NoError(t, err)
		w, err := c.Worker(within(t), "jobs", "work", client.WithPolicy(client.JobPolicy{DeadLetterTopic: "dead"}))
		require.NoError(t, err)
		j, err := w.Receive(within(t))
		require.NoError(t, err)
		require.NoError(t, w.Reject("no", j))
		require.NoError(t, w.Commit(within(t)))
		sent, err := c.Admin().ResendDeadLetters(within(t), "dead", func(*client.DeadLetter) (bool, error) { return true, nil })
		require.NoError(t, err)
		require.Equal(t, 1, sent)
		j, err = w.Receive(within(t))
		require.NoError(t, err)
		require.Equal(t, client.AtPriority(1), j.Priority)
		require.Equal(t, "dead", j.ReceiptTo)
		require.NoError(t, w.Ack(j))
		require.NoError(t, w.Close(within(t)))
	})
}

func TestForwardSpreadsMessagesWithoutAKey(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := withDeadLetters(t)
		w, err := c.Worker(within(t), "jobs", "work")
		require.NoError(t, err)
		for i := range 32 {
			_, err := c.Publish(within(t), "jobs", client.Record{Value: value(i)})
			require.NoError(t, err)
			j, err := w.Receive(within(t))
			require.NoError(t, err)
			require.NoError(t, w.Forward("dead", j))
		}
		require.NoError(t, w.Close(within(t)))
		d, err := c.Admin().DescribeTopic(within(t), "dead")
		require.NoError(t, err)
		for _, p := range d.Partitions {
			require.EqualValues(t, 16, p.Next)
		}
	})
}

func TestDeadLetterOfRetentionIsNoReceipt(t *testing.T) {
	isDeadLetter := func(more ...client.Header) bool {
		headers := append([]client.Header{{Key: attr.OriginTopic, Value: []byte("jobs")}, {Key: attr.Outcome, Value: []byte("expired")}}, more...)
		_, ok := client.ParseDeadLetter(&client.Message{Record: client.Record{Headers: headers}})
		return ok
	}
	id := client.Header{Key: attr.OriginTopicID, Value: []byte("7")}
	require.True(t, isDeadLetter(id))
	require.False(t, isDeadLetter(id, client.Header{Key: attr.Kind, Value: []byte(attr.KindReceipt)}))
	require.False(t, isDeadLetter(), "a receipt of an earlier release")
}
