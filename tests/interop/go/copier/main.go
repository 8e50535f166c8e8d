// Copies one topic to another until it is killed, and aborts every third transaction: BOOTSTRAP FROM TO.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// franz-go 1.22 gives up if two lookups of a coordinator in a row go to a dead node. A new session goes on from there.
func main() {
	for {
		err := copyRecords()
		if !errors.Is(err, syscall.ECONNREFUSED) {
			log.Fatal(err)
		}
		log.Print("starting again: ", err)
	}
}

func copyRecords() error {
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumeTopics(os.Args[2]),
		kgo.DefaultProduceTopic(os.Args[3]),
		kgo.ConsumerGroup(os.Args[3]),
		kgo.TransactionalID(os.Args[3]),
		kgo.TransactionTimeout(10*time.Second),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second),
		kgo.HeartbeatInterval(time.Second),
		kgo.FetchMaxWait(200*time.Millisecond),
	)
	if err != nil {
		return err
	}
	defer session.Close()

	forever := context.Background()
	for count := 1; ; count++ {
		records := session.PollRecords(forever, 20).Records()
		if err := session.Begin(); err != nil {
			return err
		}
		copies := make([]*kgo.Record, len(records))
		for at, record := range records {
			copies[at] = &kgo.Record{Key: record.Key, Value: record.Value}
		}
		isWhole := session.ProduceSync(forever, copies...).FirstErr() == nil
		if _, err := session.End(forever, kgo.TransactionEndTry(isWhole && count%3 != 0)); err != nil {
			return err
		}
	}
}
