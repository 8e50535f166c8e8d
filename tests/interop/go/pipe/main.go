// Lines into a topic, or a topic into lines, with a client's own defaults: pipe BOOTSTRAP produce|consume TOPIC CLIENT.
// See compat/rotation.py, and compat/pipe.py for the options.
package main

import (
	"bufio"
	"compat/scenarios"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A Writer of kafka-go holds a smaller batch back for a second.
const kafkaGoBatchSize = 100

var forever = context.Background()

func hasOption(name string) bool {
	return strings.Contains(os.Getenv("PIPE_OPTIONS"), name)
}

func show(value []byte) {
	if string(value) == "bad" {
		panic("a bad record")
	}
	fmt.Println(string(value))
}

func eachLine(send func(line []byte)) {
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		send([]byte(lines.Text()))
	}
}

func produceWithFranz(bootstrap, topic string) {
	producer := scenarios.Got(kgo.NewClient(kgo.SeedBrokers(bootstrap)))
	eachLine(func(line []byte) {
		producer.Produce(forever, &kgo.Record{Topic: topic, Value: line}, func(_ *kgo.Record, err error) { scenarios.Must(err) })
	})
	scenarios.Must(producer.Flush(forever))
}

func consumeWithFranz(bootstrap, topic string) {
	options := []kgo.Opt{kgo.SeedBrokers(bootstrap), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic)}
	if hasOption("consumer") {
		options = append(options, kgo.ServerSideBalancer())
	}
	if hasOption("rack") {
		options = append(options, kgo.Rack("b"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	consumer := scenarios.Got(kgo.NewClient(options...))
	for {
		fetches := consumer.PollFetches(forever)
		var lost *kgo.ErrGroupSession
		if !hasOption("commits") || !errors.As(fetches.Err(), &lost) {
			scenarios.Must(fetches.Err())
		}
		fetches.EachRecord(func(record *kgo.Record) { show(record.Value) })
	}
}

func produceWithSarama(bootstrap, topic string) {
	producer := scenarios.Got(sarama.NewAsyncProducer([]string{bootstrap}, nil))
	eachLine(func(line []byte) {
		select {
		case producer.Input() <- &sarama.ProducerMessage{Topic: topic, Value: sarama.ByteEncoder(line)}:
		case err := <-producer.Errors():
			panic(err)
		}
	})
	scenarios.Must(producer.Close())
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }
func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		show(message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}

func consumeWithSarama(bootstrap, topic string) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if hasOption("rack") {
		config.RackID = "b"
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	group := scenarios.Got(sarama.NewConsumerGroup([]string{bootstrap}, topic, config))
	for {
		scenarios.Must(group.Consume(forever, []string{topic}, printer{}))
	}
}

func produceWithKafkaGo(bootstrap, topic string) {
	writer := &kafkago.Writer{Addr: kafkago.TCP(bootstrap), Topic: topic}
	var batch []kafkago.Message
	eachLine(func(line []byte) {
		if batch = append(batch, kafkago.Message{Value: line}); len(batch) == kafkaGoBatchSize {
			scenarios.Must(writer.WriteMessages(forever, batch...))
			batch = nil
		}
	})
	scenarios.Must(writer.WriteMessages(forever, batch...))
	scenarios.Must(writer.Close())
}

func consumeWithKafkaGo(bootstrap, topic string) {
	reader := kafkago.NewReader(kafkago.ReaderConfig{Brokers: []string{bootstrap}, GroupID: topic, Topic: topic})
	for {
		// ReadMessage would wait for a commit of each record.
		message := scenarios.Got(reader.FetchMessage(forever))
		show(message.Value)
		if !hasOption("commits") {
			continue
		}
		if err := reader.CommitMessages(forever, message); err != nil {
			fmt.Fprintln(os.Stderr, err) // as in any rebalance
		}
	}
}

func main() {
	map[string]func(bootstrap, topic string){
		"produce franz-go": produceWithFranz,
		"consume franz-go": consumeWithFranz,
		"produce sarama":   produceWithSarama,
		"consume sarama":   consumeWithSarama,
		"produce kafka-go": produceWithKafkaGo,
		"consume kafka-go": consumeWithKafkaGo,
		"follow franz-go":  following(followWithFranz),
		"follow sarama":    following(followWithSarama),
		"follow kafka-go":  following(followWithKafkaGo),
	}[os.Args[2]+" "+os.Args[4]](os.Args[1], os.Args[3])
}
