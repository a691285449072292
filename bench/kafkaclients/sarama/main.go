// Command sarama is the test program for sarama. Package kafkaclients describes its commands. It is a module of its
// own, so that Trunkline does not depend on sarama.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/IBM/sarama"
)

func main() {
	sarama.Logger = log.Default()
	commands := map[string]func(seeds []string, topic string, args []string){
		"produce": produce, "consume": consume, "seek": seek, "count": count,
	}
	commands[os.Args[1]](strings.Split(os.Args[2], ","), os.Args[3], os.Args[4:])
}

func produce(seeds []string, topic string, args []string) {
	var lines []string
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		lines = append(lines, in.Text())
	}
	for _, codec := range args {
		var messages []*sarama.ProducerMessage
		for _, line := range lines {
			key, value, _ := strings.Cut(line, " ")
			messages = append(messages, &sarama.ProducerMessage{
				Topic: topic, Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(value),
				Headers: []sarama.RecordHeader{{Key: []byte("codec"), Value: []byte(codec)}},
			})
		}
		config := sarama.NewConfig()
		config.Producer.Return.Successes = true // A synchronous producer requires it.
		check(config.Producer.Compression.UnmarshalText([]byte(codec)))
		producer, err := sarama.NewSyncProducer(seeds, config)
		check(err)
		check(producer.SendMessages(messages))
		check(producer.Close())
	}
}

func count(seeds []string, topic string, _ []string) {
	config := sarama.NewConfig()
	config.Producer.Idempotent, config.Producer.RequiredAcks, config.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	config.Producer.Return.Successes = true
	config.Producer.Retry.Max = 100 // By default, it gives a batch up before the topic exists again.
	producer, err := sarama.NewSyncProducer(seeds, config)
	check(err)
	for n := 0; ; n++ {
		if _, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(strconv.Itoa(n))}); err == nil {
			fmt.Println(n)
		} else {
			log.Print(err)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

func consume(seeds []string, topic string, args []string) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(seeds, args[0], config)
	check(err)
	// Consume returns at each rebalance, and fails if the group has no coordinator for a few seconds.
	for ctx.Err() == nil {
		if err := group.Consume(ctx, []string{topic}, printer{}); err != nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
	check(group.Close())
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		show(m)
		session.MarkMessage(m, "")
	}
	return nil
}

func seek(seeds []string, topic string, args []string) {
	client, err := sarama.NewClient(seeds, nil)
	check(err)
	found, err := client.GetOffset(topic, 0, number(args[1]))
	check(err)
	consumer, err := sarama.NewConsumerFromClient(client)
	check(err)
	for _, start := range []int64{number(args[0]), found} {
		partition, err := consumer.ConsumePartition(topic, 0, start)
		check(err)
		show(<-partition.Messages())
		check(partition.Close())
	}
	check(client.Close())
}

func show(m *sarama.ConsumerMessage) {
	fmt.Println(m.Partition, m.Offset, m.Timestamp.UnixMilli(), text(m.Key), text(m.Value), text(m.Headers[0].Key)+"="+text(m.Headers[0].Value))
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
