package bench

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// logServers are the brokers of Trunkline or Kafka, with their client. A topic has a replica on each broker.
type logServers interface {
	running() processes
	kafkaAddress() string
	// partitionDirs returns a pattern for the directories of a topic on each broker.
	partitionDirs(topic string) []string
	create(tb testing.TB, topic string, partitions int)
	remove(tb testing.TB, topic string)
	// connect returns a producer that neither lingers nor compresses. It calls done for each record.
	connect(ctx context.Context, tb testing.TB, topic string, done func(error)) sender
	// consume reads a topic from its start until each returns false.
	consume(ctx context.Context, topic string, each func(value []byte) bool) error
}

func (p processes) running() processes { return p }

const largeBatch = 1_000_000 // about the default of both clients

// sender is a producer for one goroutine.
type sender struct {
	send         func(value []byte)
	flush, close func()
}

var names atomic.Int64

// newName returns an unused name for a topic, stream or consumer.
func newName() string { return fmt.Sprint("t", names.Add(1)) }

// newTopic returns a topic that lasts until the end of the row.
func newTopic(tb testing.TB, s logServers, partitions int) string {
	topic := newName()
	s.create(tb, topic, partitions)
	tb.Cleanup(func() { s.remove(tb, topic) })
	return topic
}

// filledTopic returns a newTopic with 12 partitions that holds a number of records.
func filledTopic(tb testing.TB, s logServers, records, valueBytes int) string {
	topic := newTopic(tb, s, 12)
	produceRecords(tb, s, topic, records, valueBytes)
	return topic
}

func produceRecords(tb testing.TB, s logServers, topic string, records, valueBytes int) {
	value := bytes.Repeat([]byte("v"), valueBytes)
	ctx, check := limited(tb, *roundTime)
	to := s.connect(ctx, tb, topic, check)
	for range records {
		to.send(value)
	}
	to.flush()
	to.close()
}

// limited returns the context of a turn. It ends after a failure, which it reports, or if the turn is stuck.
func limited(tb testing.TB, length time.Duration) (_ context.Context, check func(error)) {
	ctx, cancel := context.WithTimeout(tb.Context(), 10*length+runPatience)
	tb.Cleanup(cancel)
	return ctx, func(err error) {
		if err != nil && ctx.Err() == nil {
			cancel()
			tb.Error(err)
		}
	}
}

// producing is a load whose records have no key, so that the client chooses their partitions.
type producing struct {
	valueBytes, partitions int
	inFlight               int // most records without an answer; 0: as many as the client accepts
}

func (p producing) prepare(tb testing.TB, s logServers, length time.Duration) turn {
	value := bytes.Repeat([]byte("v"), p.valueBytes)
	return func(_ int, timed func(func() reading)) {
		topic, slots := newName(), make(chan struct{}, p.inFlight)
		s.create(tb, topic, p.partitions)
		ctx, check := limited(tb, length)
		to := s.connect(ctx, tb, topic, func(err error) {
			if check(err); p.inFlight > 0 {
				<-slots
			}
		})
		run := func(length time.Duration) (r reading) {
			for end := time.Now().Add(length); r.records == 0 || r.records%256 > 0 || time.Now().Before(end); r.records++ {
				if p.inFlight > 0 {
					slots <- struct{}{}
				}
				to.send(value)
			}
			to.flush()
			r.valueBytes = p.valueBytes
			return r
		}
		run(length / 10) // connects, and gives each partition its first segment
		timed(func() reading { return run(length) })
		to.close()
		s.remove(tb, topic)
	}
}

// consuming reads 12 partitions from the page cache, which hold 256 MiB of values for each second of a round.
func consuming(valueBytes int) func(testing.TB, logServers, time.Duration) turn {
	return func(tb testing.TB, s logServers, length time.Duration) turn {
		records := perSecond(256<<20/valueBytes, length)
		topic := filledTopic(tb, s, records, valueBytes)
		return func(_ int, timed func(func() reading)) {
			ctx, _ := limited(tb, length)
			timed(func() (r reading) {
				must(tb, s.consume(ctx, topic, func(got []byte) bool {
					if r.records++; len(got) != valueBytes {
						tb.Fatalf("record %d has %d bytes", r.records, len(got))
					}
					return r.records < records
				}))
				return r
			})
		}
	}
}

func logDelivery(tb testing.TB, s logServers, length time.Duration) turn {
	return func(_ int, timed func(func() reading)) {
		topic := newName()
		s.create(tb, topic, 1)
		ctx, check := limited(tb, length)
		to := s.connect(ctx, tb, topic, check)
		delivery{
			send:    to.send,
			receive: func(each func([]byte) bool) error { return s.consume(ctx, topic, each) },
		}.measure(tb, length, timed)
		to.flush()
		to.close()
		s.remove(tb, topic)
	}
}

// deliveryRate is the number of records per second whose delivery is timed.
const deliveryRate = 1000

// delivery is a publisher that does not wait for answers, and a consumer of its records.
type delivery struct {
	send    func(value []byte)
	receive func(each func(value []byte) bool) error // until each returns false
}

// measure times each record from the moment at which it was due. So a stall also counts for the records that it delays.
func (d delivery) measure(tb testing.TB, length time.Duration, timed func(func() reading)) {
	r, origin := reading{records: perSecond(deliveryRate, length), valueBytes: recordBytes}, time.Now()
	listening := make(chan struct{}, 1) // signals the first record, which is not timed, or the consumer's end
	var consumer errgroup.Group
	consumer.Go(func() error {
		defer close(listening)
		return d.receive(func(value []byte) bool {
			if due := time.Duration(binary.BigEndian.Uint64(value)); due > 0 {
				r.latencies = append(r.latencies, millisecondsSince(origin.Add(due)))
			} else {
				listening <- struct{}{}
			}
			return len(r.latencies) < r.records
		})
	})
	d.send(make([]byte, recordBytes))
	<-listening
	timed(func() reading {
		for n, due := 0, time.Since(origin); n < r.records; n, due = n+1, due+time.Second/deliveryRate {
			sleepUntil(origin.Add(due))
			value := make([]byte, recordBytes)
			binary.BigEndian.PutUint64(value, uint64(due))
			d.send(value)
		}
		must(tb, consumer.Wait())
		return r
	})
}
