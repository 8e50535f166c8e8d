// Starts an image with Testcontainers' Kafka module, stores a record, and prints it: IMAGE NETWORK.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/testcontainers/testcontainers-go/network"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	container, err := kafka.Run(ctx, os.Args[1], network.WithNetworkName([]string{"kafka"}, os.Args[2]))
	if err == nil {
		err = storeAndPrint(ctx, container)
	}
	if err = errors.Join(err, testcontainers.TerminateContainer(container, testcontainers.StopTimeout(0))); err != nil {
		log.Fatal(err)
	}
}

func storeAndPrint(ctx context.Context, container *kafka.KafkaContainer) error {
	brokers, err := container.Brokers(ctx)
	if err != nil {
		return err
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup("readers"),
		kgo.ConsumeTopics("greetings"),
	)
	if err != nil {
		return err
	}
	defer client.Close()

	if err := client.ProduceSync(ctx, &kgo.Record{Topic: "greetings", Value: []byte("hello")}).FirstErr(); err != nil {
		return err
	}

	fetches := client.PollFetches(ctx)
	fetches.EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
	return fetches.Err()
}
