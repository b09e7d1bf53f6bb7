package trunkline

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// inFlightMax is the number of batches that a producer has in flight per partition.
const inFlightMax = 3

// oneABatch makes every record of value a batch of its own, and a full one.
func oneABatch(i int) ([]byte, []ProducerOption) {
	value := append(strconv.AppendInt(nil, int64(i), 10), bytes.Repeat([]byte(" "), batchBytesLeast*3/4)...)
	return value, []ProducerOption{WithBatchBytes(batchBytesLeast), WithLinger(time.Hour)}
}

func number(t *testing.T, value []byte) int {
	t.Helper()
	i, err := strconv.Atoi(string(bytes.TrimSpace(value)))
	if err != nil {
		t.Fatal(err)
	}
	return i
}

// behindGate is fake with one partition of the topic t, and a client that hears no answers while the gate is shut.
func behindGate(t *testing.T) (*gate, *tlfake.Server, *Client) {
	t.Helper()
	g := newGate()
	s, c := fake(t, nil, WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		nc, err := dialFake(ctx, network, address)
		return &gatedConn{Conn: nc, gate: g, gone: make(chan struct{})}, err
	}))
	t.Cleanup(g.release)
	if err := c.CreateTopic(longContext(t), "t", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	return g, s, c
}

// The responses are held back, so the producer must send exactly inFlightMax batches and then wait.
func TestSeveralBatchesOfAPartitionAreInFlight(t *testing.T) {
	g, s, c := behindGate(t)
	ctx := longContext(t)
	free, err := Dial(ctx, s.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer free.Close()
	_, opts := oneABatch(0)
	p := newTestProducer(t, c, opts...)
	var got results
	produce := func(i int) {
		value, _ := oneABatch(i)
		if err := p.Produce(ctx, "t", &Message{Value: value}, got.take); err != nil {
			t.Fatal(err)
		}
	}
	produce(0)
	if err := p.Flush(ctx); err != nil { // it is connected
		t.Fatal(err)
	}
	g.hold()
	const more = inFlightMax + 4
	for i := range more {
		produce(1 + i)
	}
	eventually(t, "they are there, and no answer", func() bool { return stored(t, free) == 1+inFlightMax })
	for range 100 { // no other batch follows
		if n := stored(t, free); n != 1+inFlightMax {
			t.Fatalf("%d batches are stored, want %d", n, 1+inFlightMax)
		}
	}
	if acks, _ := got.count(); acks != 1 {
		t.Errorf("%d records are acknowledged, want 1", acks)
	}
	g.release()
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	for i, ack := range got.acks {
		if ack.Offset != Offset(i) {
			t.Fatalf("result %d is of offset %d", i, ack.Offset)
		}
	}
}

// Records must be stored in order, and so must their duplicates. A record whose failed attempt was not written must be
// stored only once.
func TestOrderSurvivesFailuresAmongSeveralBatches(t *testing.T) {
	for name, test := range map[string]struct {
		fail func(s *tlfake.Server)
		once bool
	}{
		"refused":               {func(s *tlfake.Server) { s.Fail(errcode.StorageUnavailable, 1) }, true},
		"refused twice":         {func(s *tlfake.Server) { s.Fail(errcode.StorageFull, 2) }, true},
		"written, not told":     {func(s *tlfake.Server) { s.FailAfter(errcode.Timeout, 1) }, false},
		"not written, not told": {func(s *tlfake.Server) { s.Fail(errcode.Timeout, 1) }, true},
		"cut":                   {func(s *tlfake.Server) { s.CutAfter(2) }, false},
		"cut at once":           {func(s *tlfake.Server) { s.Disconnect() }, false},
	} {
		t.Run(name, func(t *testing.T) {
			g, s, c := behindGate(t)
			ctx := longContext(t)
			_, opts := oneABatch(0)
			p := newTestProducer(t, c, opts...)
			const records = 60
			where := make([]Offset, records)
			for i := range records {
				if i%10 == 5 {
					if err := p.Flush(ctx); err != nil {
						t.Fatal(err)
					}
					g.hold()
					test.fail(s) // the first of several that are under way before an answer is heard
				}
				value, _ := oneABatch(i)
				if err := p.Produce(ctx, "t", &Message{Value: value}, func(a Ack, err error) {
					if where[i] = a.Offset; err != nil {
						t.Errorf("record %d: %v", i, err)
					}
				}); err != nil {
					t.Fatal(err)
				}
				if i%10 == 9 {
					g.release()
				}
			}
			if err := p.Close(ctx); err != nil {
				t.Fatal(err)
			}
			all := readAll(t, c, "t@earliest")
			var first, last []int // the order of first and last appearances
			for _, r := range all {
				i := number(t, r.Value)
				if !slices.Contains(first, i) {
					first = append(first, i)
				}
				last = append(slices.DeleteFunc(last, func(n int) bool { return n == i }), i)
			}
			if !slices.IsSorted(first) || !slices.IsSorted(last) || len(first) != records || test.once && len(all) != records {
				t.Errorf("%d records; first appearances %v, last ones %v", len(all), first, last)
			}
			for i, o := range where {
				if got := number(t, all[o].Value); got != i {
					t.Errorf("record %d was acknowledged at %d, where %d is", i, o, got)
				}
			}
		})
	}
}

// With RetryUnknown(false), the batch with the unknown outcome is reported to the caller instead of being retried.
func TestBatchesAfterUnknownOutcomeAreWritten(t *testing.T) {
	g, s, c := behindGate(t)
	ctx := longContext(t)
	_, opts := oneABatch(0)
	p := newTestProducer(t, c, append(opts, RetryUnknown(false))...)
	var outcomes []string
	for i := range 6 {
		value, _ := oneABatch(i)
		if err := p.Produce(ctx, "t", &Message{Value: value}, func(a Ack, err error) {
			outcomes = append(outcomes, fmt.Sprint(i, a.Offset, errors.Is(err, ErrOutcomeUnknown)))
		}); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			if err := p.Flush(ctx); err != nil {
				t.Fatal(err)
			}
			g.hold() // the others gather
			s.FailAfter(errcode.Timeout, 1)
		}
	}
	g.release()
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if want := "[0 0 false 1 0 true 2 2 false 3 3 false 4 4 false 5 5 false]"; fmt.Sprint(outcomes) != want {
		t.Errorf("%v, want %s", outcomes, want)
	}
}

// The server did not try to write the batches after the failed batch, so sending them again does not count as a retry.
func TestBatchesAfterFailureAreSentWithRetryDisabled(t *testing.T) {
	for code, failed := range map[errcode.Code]int{errcode.StorageUnavailable: 1, errcode.PlanStale: 0} {
		t.Run(string(code), func(t *testing.T) {
			g, s, c := behindGate(t)
			WithoutRetry()(c.opt)
			ctx := longContext(t)
			_, opts := oneABatch(0)
			p := newTestProducer(t, c, opts...)
			var got results
			for i := range 6 {
				value, _ := oneABatch(i)
				if err := p.Produce(ctx, "t", &Message{Value: value}, got.take); err != nil {
					t.Fatal(err)
				}
				if i == 0 {
					if err := p.Flush(ctx); err != nil {
						t.Fatal(err)
					}
					g.hold() // the others gather
					s.Fail(code, 1)
				}
			}
			g.release()
			if err := p.Close(ctx); err != nil {
				t.Fatal(err)
			}
			if _, errs := got.count(); errs != failed || stored(t, c) != 6-failed {
				t.Errorf("%d failed, want %d: %v", errs, failed, got.errs)
			}
		})
	}
}
