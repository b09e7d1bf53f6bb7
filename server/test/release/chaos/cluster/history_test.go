package cluster

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// history holds what clients have observed. Its methods are safe for concurrent use.
type history struct {
	sequence atomic.Int64 // number of the last send

	mu                           sync.Mutex
	sends                        []send
	polls                        []poll                       // in the order of each consumer
	watermarks                   []reading                    // answers to OFFSETS
	commits                      []reading                    // acknowledged commits of the group
	positions                    []reading                    // answers to COMMITTED
	kafkaCommits, kafkaPositions []reading                    // the same for the group of Kafka's protocol
	final                        map[int][]testcluster.Record // the partitions after the last fault
	sighted                      map[placement]bool           // records that were read again, or found in files
	reached                      map[cursor]int64             // highest offset that a consumer has passed
	lastAcked                    map[int]time.Time            // begin of the newest acknowledged send, by partition
}

// period is the time from before a request until after its answer.
type period struct{ begin, end time.Time }

// send is one publish. Its value is unique, and only an idempotent producer retries it.
type send struct {
	period
	testcluster.Answer
	producer  string
	sequence  int64 // ascends in the order of the producer's requests
	partition int
	value     string
}

func (s send) String() string {
	return fmt.Sprintf("%q to partition %d, sent at %s, answered %q at %s", s.value, s.partition, clock(s.begin), s.Line, clock(s.end))
}

func clock(t time.Time) string { return t.UTC().Format("15:04:05.000") }

// poll is the result of one read. Consumers begin at offset 0.
type poll struct {
	consumer  string
	partition int
	inGroup   bool // the consumer is a whole group, which may repeat records after a rebalance
	records   []testcluster.Record
}

type cursor struct {
	consumer  string
	partition int
}

// reading is an observation of an offset that must never fall.
type reading struct {
	period
	by        string
	partition int
	offset    int64
}

func newHistory() *history {
	return &history{final: map[int][]testcluster.Record{}, sighted: map[placement]bool{}, reached: map[cursor]int64{}, lastAcked: map[int]time.Time{}}
}

func (h *history) beginSend(producer string, partition int) send {
	n := h.sequence.Add(1)
	return send{period: period{begin: time.Now()}, producer: producer, sequence: n, partition: partition, value: fmt.Sprint(producer, ".", n)}
}

func (h *history) endSend(s send, a testcluster.Answer) {
	s.end, s.Answer = time.Now(), a
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sends = append(h.sends, s)
	if a.Outcome == testcluster.Acked && s.begin.After(h.lastAcked[s.partition]) {
		h.lastAcked[s.partition] = s.begin
	}
}

// sendOne publishes a new value. It returns an error unless the value is acknowledged.
func (h *history) sendOne(b *testcluster.Broker, partition int, acks string) error {
	s := h.beginSend("script", partition)
	a := b.Ask(testcluster.Produce(fmt.Sprintf("%s/%d acks=%s", topic, partition, acks), testcluster.Batch(s.value)))
	if h.endSend(s, a); a.Outcome != testcluster.Acked {
		return fmt.Errorf("broker %d answered %q", b.ID, a.Line)
	}
	return nil
}

// addPoll records a read. A poll without records only registers the consumer.
func (h *history) addPoll(p poll) {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, next := cursor{p.consumer, p.partition}, int64(0)
	if n := len(p.records); n > 0 {
		h.polls, next = append(h.polls, p), p.records[n-1].Offset+1
	}
	h.reached[at] = max(h.reached[at], next)
}

// addSighted records reads that have no order.
func (h *history) addSighted(partition int, records []testcluster.Record) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range records {
		h.sighted[placement{address{partition, r.Offset}, r.Value}] = true
	}
}

func (h *history) hasSighted() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.sighted) > 0
}

func (h *history) reachedBy(at cursor) int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.reached[at]
}

// addReading adds a reading that ends now to one of the history's lists.
func (h *history) addReading(list *[]reading, begin time.Time, r reading) {
	r.period = period{begin, time.Now()}
	h.mu.Lock()
	defer h.mu.Unlock()
	*list = append(*list, r)
}

func (h *history) setFinal(partition int, records []testcluster.Record) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.final[partition] = records
}

// ackedSince returns an error unless every partition has acknowledged a record that was sent after t.
func (h *history) ackedSince(t time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for p := range partitions {
		if h.lastAcked[p].After(t) {
			continue
		}
		for i := len(h.sends) - 1; i >= 0; i-- {
			if h.sends[i].partition == p {
				return fmt.Errorf("the last publish was %s", h.sends[i])
			}
		}
		return fmt.Errorf("partition %d has not answered", p)
	}
	return nil
}

// drained returns an error unless every consumer has reached the final ends.
func (h *history) drained() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.drainedLocked()
}

func (h *history) drainedLocked() error {
	for at, next := range h.reached {
		if end := int64(len(h.final[at.partition])); next < end {
			return fmt.Errorf("%s is at offset %d of %d in partition %d", at.consumer, next, end, at.partition)
		}
	}
	return nil
}

func (h *history) summary() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	outcomes, codes, idempotent, read := map[testcluster.Outcome]int{}, map[string]int{}, 0, 0
	for _, s := range h.sends {
		outcomes[s.Outcome]++
		if rest, ok := strings.CutPrefix(s.Line, "-ERR "); ok {
			code, _, _ := strings.Cut(rest, " ")
			codes[code]++
		}
		if (s.producer == goProducer || strings.HasPrefix(s.producer, "franz")) && s.Outcome == testcluster.Acked {
			idempotent++
		}
	}
	for _, p := range h.polls {
		read += len(p.records)
	}
	return fmt.Sprintf("%d records acknowledged (%d idempotent), %d refused, %d unknown, %d read; "+
		"%d + %d commits, %d + %d positions, %d high watermarks; errors: %v",
		outcomes[testcluster.Acked], idempotent, outcomes[testcluster.Refused], outcomes[testcluster.Unknown], read,
		len(h.commits), len(h.kafkaCommits), len(h.positions), len(h.kafkaPositions), len(h.watermarks), codes)
}
