package trunkline

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// fakeWithTopic starts a server in memory that has the topic t.
func fakeWithTopic(t *testing.T, opts ...Option) (*tlfake.Server, *Client) {
	t.Helper()
	s, c := fake(t, nil, opts...)
	if err := c.CreateTopic(longContext(t), "t", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	return s, c
}

func produceValue(t *testing.T, p *Producer, value string) error {
	_, err := p.ProduceSync(longContext(t), "t", &Message{Value: []byte(value)})
	return err
}

func storedValues(t *testing.T, c *Client) string {
	var values []string
	for _, r := range readAll(t, c, "t@earliest") {
		values = append(values, string(r.Value))
	}
	return strings.Join(values, "")
}

func TestProducerContinuesAfterFaultOfOneBatch(t *testing.T) {
	type fake = *tlfake.Server
	for _, row := range []struct {
		name   string
		option ProducerOption
		fault  func(fake) // concerns the record b
		err    error
		want   string
	}{
		{"lost answer", RetryUnknown(true), func(s fake) { s.CutAfter(1) }, nil, "abc"},
		{"lost answer for a compressed batch", WithCompression(Zstd), func(s fake) { s.CutAfter(1) }, nil, "abc"},
		{"lost answer without idempotence", WithIdempotence(false), func(s fake) { s.CutAfter(1) }, nil, "abbc"},
		{"refused", RetryUnknown(true), func(s fake) { s.Fail(errcode.BadBatch, 1) }, ErrInvalid, "ac"},
		{"unknown and written", RetryUnknown(false), func(s fake) { s.FailAfter(errcode.Timeout, 1) }, ErrOutcomeUnknown, "abc"},
		{"unknown and not written", RetryUnknown(false), func(s fake) { s.Fail(errcode.Timeout, 1) }, ErrOutcomeUnknown, "ac"},
		{"unknown, then refused", RetryUnknown(true), func(s fake) { s.FailAfter(errcode.Timeout, 1); s.Fail(errcode.BadBatch, 1) }, ErrOutcomeUnknown, "abc"},
		{"unknown, then unknown partition", RetryUnknown(true), func(s fake) {
			s.FailAfter(errcode.Timeout, 1)
			s.Fail(errcode.UnknownPartition, 1)
		}, nil, "abc"},
		{"unknown, then stale plan", RetryUnknown(true), func(s fake) { s.FailAfter(errcode.Timeout, 1); s.Fail(errcode.PlanStale, 1) }, nil, "abc"},
		{"unknown, and the partition stays unknown", RetryUnknown(true), func(s fake) {
			s.FailAfter(errcode.Timeout, 1)
			s.Fail(errcode.UnknownPartition, 8)
		}, ErrOutcomeUnknown, "abc"},
		{"producer has expired", RetryUnknown(false), func(s fake) { s.Fail(errcode.SequenceUnknown, 1) }, nil, "abc"},
		{"log has lost a batch", RetryIf(func(error) bool { return false }), func(s fake) { s.Fail(errcode.SequenceGap, 1) }, nil, "abc"},
	} {
		t.Run(row.name, func(t *testing.T) {
			s, c := fakeWithTopic(t)
			p := newTestProducer(t, c, row.option)
			before := produceValue(t, p, "a")
			row.fault(s)
			if err := produceValue(t, p, "b"); !errors.Is(err, row.err) || errors.Is(err, ErrOutcomeUnknown) != (row.err == ErrOutcomeUnknown) {
				t.Errorf("got %v, want %v", err, row.err)
			}
			if err := errors.Join(before, produceValue(t, p, "c")); err != nil {
				t.Fatal(err)
			}
			if got := storedValues(t, c); got != row.want {
				t.Errorf("the log has %q, want %q", got, row.want)
			}
		})
	}
}

func TestFailedRequestForProducerIDLeavesNoUnknownOutcome(t *testing.T) {
	s, c := fakeWithTopic(t)
	s.Fail(errcode.Timeout, 1, line.ProducerID)
	s.Fail(errcode.ShuttingDown, 1, line.ProducerID)
	if err := produceValue(t, newTestProducer(t, c, RetryUnknown(false)), "a"); err != nil {
		t.Fatal(err)
	}
}

// Several batches are in flight while partitions are added, and some batches fail permanently.
func TestProducerStoresNoRecordTwiceUnderRandomFaults(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	s, c := fakeWithTopic(t)
	ctx, partitions := longContext(t), 1
	p := newTestProducer(t, c, WithBatchBytes(1024), WithBufferBytes(32<<10))
	faults := []func(){
		func() { s.CutAfter(1 + random.IntN(3)) },
		func() { s.FailAfter(errcode.Timeout, 1) },
		func() { s.Fail(errcode.StorageUnknown, 1) },
		func() { s.Fail(errcode.StorageUnavailable, 1) },
		func() { s.Fail(errcode.BadBatch, 1) },
	}
	acks, errs := make([]Ack, 30_000), make([]error, 30_000)
	for i := range acks {
		if random.IntN(80) == 0 {
			faults[random.IntN(len(faults))]()
		}
		if i%4000 == 3999 {
			partitions++
			s.FailAfter(errcode.Timeout, 5)
			if err := c.AlterTopic(ctx, "t", map[string]string{"partitions": strconv.Itoa(partitions), "accept_reorder": "true"}); err != nil {
				t.Fatal(err)
			}
		}
		m := &Message{Key: []byte("k"), Value: []byte(strconv.Itoa(i))}
		if err := p.Produce(ctx, "t", m, func(a Ack, err error) { acks[i], errs[i] = a, err }); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	stored, last := make([]bool, len(acks)), map[PartitionID]int{}
	for _, r := range readAll(t, c, "t@earliest") {
		i, _ := strconv.Atoi(string(r.Value))
		switch {
		case stored[i] || i < last[r.Partition]:
			t.Fatalf("record %d follows record %d; stored before: %t", i, last[r.Partition], stored[i])
		case errs[i] == nil && (acks[i].Offset != r.Offset || acks[i].Partition != r.Partition), errs[i] != nil && !errors.Is(errs[i], ErrOutcomeUnknown):
			t.Fatalf("record %d is at %d/%d, and its outcome was %v, %v", i, r.Partition, r.Offset, acks[i], errs[i])
		}
		stored[i], last[r.Partition] = true, i
	}
	for i, err := range errs {
		if !stored[i] && !errors.Is(err, ErrInvalid) && !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("record %d is missing: %v", i, err)
		}
	}
}

func TestProduceBatchesWritesCopiesOfNumberedBatches(t *testing.T) {
	_, c := fakeWithTopic(t)
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{Value: []byte("a")})
	b := builder.Finish(0, 0)
	b.SetProducer(7, 1, 40)
	two := slices.Concat(b, b)
	if _, err := c.ProduceBatches(longContext(t), "t/0", two); err != nil || storedValues(t, c) != "aa" || two.ProducerID() != 7 {
		t.Errorf("%v; the log has %q; the caller's batch has producer %d", err, storedValues(t, c), two.ProducerID())
	}
}
