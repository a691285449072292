// Command franz is the test program for franz-go. Package kafkaclients describes its commands.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

func main() {
	commands := map[string]func(seeds kgo.Opt, topic string, args []string){
		"produce": produce, "consume": consume, "seek": seek, "copy": copyTopic, "count": count,
	}
	commands[os.Args[1]](kgo.SeedBrokers(strings.Split(os.Args[2], ",")...), os.Args[3], os.Args[4:])
}

func produce(seeds kgo.Opt, topic string, args []string) {
	var lines []string
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		lines = append(lines, in.Text())
	}
	for _, codec := range args {
		var records []*kgo.Record
		for _, line := range lines {
			key, value, _ := strings.Cut(line, " ")
			headers := []kgo.RecordHeader{{Key: "codec", Value: []byte(codec)}}
			records = append(records, &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value), Headers: headers})
		}
		client := connect(seeds, kgo.ProducerBatchCompression(codecs[codec]))
		check(client.ProduceSync(context.Background(), records...).FirstErr())
		client.Close()
	}
}

func count(seeds kgo.Opt, topic string, _ []string) {
	client := connect(seeds)
	var recreated atomic.Bool
	for n := 0; ; n++ {
		if recreated.Swap(false) { // The library leaves it to the application to follow a topic to its new ID.
			client.PurgeTopicsFromProducing(topic)
		}
		client.Produce(context.Background(), &kgo.Record{Topic: topic, Value: fmt.Append(nil, n)}, func(_ *kgo.Record, err error) {
			if err == nil {
				fmt.Println(n)
				return
			}
			if log.Print(err); errors.Is(err, kerr.UnknownTopicID) {
				recreated.Store(true)
			}
		})
		time.Sleep(2 * time.Millisecond)
	}
}

func consume(seeds kgo.Opt, topic string, args []string) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	opts := []kgo.Opt{seeds, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(args[0])}
	if os.Getenv("GROUP_PROTOCOL") == "consumer" {
		opts = append(opts, kgo.ServerSideBalancer())
	}
	client := connect(opts...)
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachRecord(show)
		if err := fetches.Err(); err != nil { // The client recovers by itself, for example from a dead coordinator.
			log.Print(err)
		}
	}
	check(client.CommitUncommittedOffsets(context.Background()))
}

func seek(seeds kgo.Opt, topic string, args []string) {
	for _, start := range []kgo.Offset{kgo.NewOffset().At(number(args[0])), kgo.NewOffset().AfterMilli(number(args[1]))} {
		client := connect(seeds, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: start}}))
		fetches := client.PollRecords(context.Background(), 1)
		check(fetches.Err())
		fetches.EachRecord(show)
		client.Close()
	}
}

func copyTopic(seeds kgo.Opt, topic string, args []string) {
	ctx, output, name := context.Background(), args[0], args[1]
	session, err := kgo.NewGroupTransactSession(seeds, warnings(), kgo.TransactionalID(name), kgo.DefaultProduceTopic(output),
		kgo.ConsumeTopics(topic), kgo.ConsumerGroup(name), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(time.Second))
	check(err)
	// A successor must abort the open transaction before it reads, because its pending offsets hold up the group.
	_, _, err = session.Client().ProducerID(ctx)
	check(err)
	for transactions := 1; ; transactions++ {
		fetches := session.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			log.Print(err)
		}
		var copies []*kgo.Record
		fetches.EachRecord(func(r *kgo.Record) { copies = append(copies, &kgo.Record{Key: r.Key, Value: r.Value}) })
		check(session.Begin())
		failed := session.ProduceSync(ctx, copies...).FirstErr()
		if failed != nil {
			log.Print(failed)
		}
		time.Sleep(100 * time.Millisecond)
		_, err := session.End(ctx, failed == nil && transactions%5 != 0) // After an abort, the session reads the records again.
		check(err)
	}
}

func warnings() kgo.Opt { return kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)) }

func connect(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, warnings())...)
	check(err)
	return client
}

func show(r *kgo.Record) {
	fmt.Println(r.Partition, r.Offset, r.Timestamp.UnixMilli(), text(r.Key), text(r.Value), r.Headers[0].Key+"="+text(r.Headers[0].Value))
}

func text(field []byte) string {
	if field == nil {
		return "NULL"
	}
	return string(field)
}

func number(arg string) int64 {
	n, err := strconv.ParseInt(arg, 10, 64)
	check(err)
	return n
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
