// The mode follow: see compat/follow.py.
package main

import (
	"compat/scenarios"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

type cursor struct {
	name        string
	topic       string
	offset      int64
	isCommitted bool
}

func (at cursor) show(offset int64, value []byte) {
	fmt.Printf("%s %d %x\n", at.name, offset, value)
}

func following(read func(bootstrap string, at cursor)) func(bootstrap, cursors string) {
	return func(bootstrap, cursors string) {
		for _, name := range strings.Split(cursors, ",") {
			parts := strings.Split(name, ":")
			offset := scenarios.Got(strconv.ParseInt(parts[1], 10, 64))
			go read(bootstrap, cursor{name, parts[0], offset, parts[2] == "read_committed"})
		}
		select {}
	}
}

func followWithFranz(bootstrap string, at cursor) {
	isolation := kgo.ReadUncommitted()
	if at.isCommitted {
		isolation = kgo.ReadCommitted()
	}
	start := map[string]map[int32]kgo.Offset{at.topic: {0: kgo.NewOffset().At(at.offset)}}
	consumer := scenarios.Got(kgo.NewClient(
		kgo.SeedBrokers(bootstrap), kgo.ConsumePartitions(start), kgo.FetchIsolationLevel(isolation),
	))
	for {
		fetches := consumer.PollFetches(forever)
		scenarios.Must(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { at.show(record.Offset, record.Value) })
	}
}

func followWithSarama(bootstrap string, at cursor) {
	config := sarama.NewConfig()
	if hasOption("2.1") {
		config.Version = sarama.V2_1_0_0
	}
	if at.isCommitted {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer := scenarios.Got(sarama.NewConsumer([]string{bootstrap}, config))
	for message := range scenarios.Got(consumer.ConsumePartition(at.topic, 0, at.offset)).Messages() {
		at.show(message.Offset, message.Value)
	}
	fmt.Fprintln(os.Stderr, at.name, "was closed")
	os.Exit(1)
}

func followWithKafkaGo(bootstrap string, at cursor) {
	config := kafkago.ReaderConfig{Brokers: []string{bootstrap}, Topic: at.topic, MaxWait: 2 * time.Second}
	if at.isCommitted {
		config.IsolationLevel = kafkago.ReadCommitted
	}
	reader := kafkago.NewReader(config)
	scenarios.Must(reader.SetOffset(at.offset))
	for {
		message := scenarios.Got(reader.FetchMessage(forever))
		at.show(message.Offset, message.Value)
	}
}
