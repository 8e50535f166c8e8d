// Package scenarios runs typical uses of Kafka with any client. It has the features, names and exit statuses of
// compat/scenarios.py.
package scenarios

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"sync"
	"time"
)

// Patience is the timeout for every wait.
const Patience = 30 * time.Second

// Turn is how long a member waits for records.
const Turn = 100 * time.Millisecond

// Record is a record as it was read.
type Record struct {
	Offset int64
	Value  string
}

// Member is a consumer in a group.
type Member interface {
	// Poll returns the new records, after at most one Turn.
	Poll() []Record
	// Commit commits the position after the last polled record, unless a rebalance prevents it.
	Commit()
	// Close leaves the group (a static member just disconnects).
	Close()
	// Partitions returns the member's current and revoked partitions.
	Partitions() *Partitions
}

// Call is an admin call that panics if its result is wrong.
type Call struct {
	Name string
	Make func()
}

// Client is the interface that the scenarios use. Every method panics on failure.
type Client interface {
	CreateTopic(topic string, partitions int)
	// Produce sends with acks=all and waits. Timestamps are a second apart, unless the first is zero.
	Produce(topic string, partition int, values []string, codec string, first time.Time)
	// NewMember reads from the earliest offset and doesn't commit on its own while it runs.
	NewMember(group, topic, instance string, isCooperative bool) Member
	// Read seeks to start in partition 0, when already reading elsewhere, and reads.
	Read(topic string, start int64, count int) []Record
	// OffsetForTime is the first offset of partition 0 at or after the time; -1 when there is none.
	OffsetForTime(topic string, at time.Time) int64
	// Lag is the end offset of partition 0 minus the group's committed offset, from admin calls.
	Lag(group, topic string) int64
	// AdminCalls are to be made in this order; the topic has one partition with records, the group a committed offset
	// and no members.
	AdminCalls(topic, group string) []Call
}

// Missing is the panic value when the broker lacks something.
type Missing string

// NotInClient is the panic value when the client lacks the feature.
type NotInClient string

// Require panics with Missing unless the condition holds.
func Require(holds bool, format string, values ...any) {
	if !holds {
		panic(Missing(fmt.Sprintf(format, values...)))
	}
}

// Must panics with the error, if there is one.
func Must(err error) {
	if err != nil {
		panic(err)
	}
}

// Got returns the value, or panics if there is an error.
func Got[T any](value T, err error) T {
	Must(err)
	return value
}

// NewName is a name that no other run uses.
func NewName(prefix string) string {
	random := make([]byte, 6)
	Got(rand.Read(random))
	return prefix + "-" + hex.EncodeToString(random)
}

// Partitions holds a member's current partitions of one topic, and all that were ever revoked.
type Partitions struct {
	mutex      sync.Mutex
	owned      map[int32]bool
	lost       map[int32]bool
	rebalances int
}

// Gains must be called when partitions are assigned.
func (p *Partitions) Gains(partitions []int32) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.owned == nil {
		p.owned, p.lost = map[int32]bool{}, map[int32]bool{}
	}
	for _, each := range partitions {
		p.owned[each] = true
	}
	p.rebalances++
}

// Loses must be called when partitions are revoked.
func (p *Partitions) Loses(partitions []int32) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for _, each := range partitions {
		delete(p.owned, each)
		p.lost[each] = true
	}
}

// Owned returns the current partitions.
func (p *Partitions) Owned() []int32 {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	var owned []int32
	for each := range p.owned {
		owned = append(owned, each)
	}
	return owned
}

func (p *Partitions) counts() (lost, rebalances int) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	return len(p.lost), p.rebalances
}
