package worker

import (
	"strconv"
	"time"

	"github.com/trunkline/trunkline/client"
)

// Wishes are what messages want of workers. They follow from the message's number, but for the times.
type Wishes struct {
	Keys     int    `json:"keys,omitempty"`     // so many different ones in each partition; 0: the messages want nothing
	Receipts string `json:"receipts,omitempty"` // topic
}

// Scheduled reports whether the message with a sequence number is published for later.
func Scheduled(seq uint64) bool { return seq%10 == 1 }

// Expires reports whether the message with a sequence number has an expiry time.
func Expires(seq uint64) bool { return seq%20 == 2 }

// of gives a message its wishes: three in four have a key, two in three want a receipt, some are delayed, expire soon or are urgent.
func (w *Wishes) of(r *client.Record, seq uint64, now time.Time) {
	if w.Keys == 0 {
		return
	}
	mixed := seq * 0x9E3779B97F4A7C15 >> 32
	if seq%4 != 0 {
		r.Key = strconv.AppendUint(nil, mixed%uint64(w.Keys), 10)
	}
	if seq%3 != 0 {
		r.ReceiptTo = w.Receipts
	}
	switch {
	case Scheduled(seq):
		r.DeliverAt = now.Add(time.Duration(mixed%1500) * time.Millisecond)
	case Expires(seq):
		r.ExpiresAt = now.Add(time.Duration(10+mixed%300) * time.Millisecond)
	case seq%10 == 3:
		r.Priority = client.AtPriority(uint8(mixed % 8))
	}
}
