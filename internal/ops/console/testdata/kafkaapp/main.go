// Kafkaapp is a Kafka client for the browser tests. It publishes three records to the topic orders at the address in its
// argument, consumes them as the group "shipping/EU", and leaves the group when its standard input ends.
package main

import (
	"context"
	"encoding/binary"
	"io"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	ctx := context.Background()
	c, err := kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.ClientID("shop"), kgo.ConsumerGroup("shipping/EU"), kgo.ConsumeTopics("orders"))
	check(err)
	values := [][]byte{[]byte("paid"), {}, nil}
	for i, value := range values {
		check(c.ProduceSync(ctx, &kgo.Record{
			Topic: "orders", Key: binary.BigEndian.AppendUint64(nil, uint64(i+1)), Value: value, Timestamp: time.Date(2024, 5, 6, 0, 0, 0, 0, time.UTC),
			Headers: []kgo.RecordHeader{{Key: "retries", Value: []byte{0, 0, 0, 7}}, {Key: "trace"}},
		}).FirstErr())
	}
	for n := 0; n < len(values); {
		fetched := c.PollFetches(ctx)
		check(fetched.Err())
		n += fetched.NumRecords()
	}
	check(c.CommitUncommittedOffsets(ctx))
	_, _ = io.Copy(io.Discard, os.Stdin)
	c.Close()
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
