package trunkline

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestProducedRecordsRoundTrip(t *testing.T) {
	_, c := fake(t, nil)
	at := time.Date(2026, 11, 22, 8, 0, 0, 123e6, time.UTC)
	for _, codec := range []Codec{NoCompression, Gzip, Snappy, LZ4, Zstd} {
		t.Run(fmt.Sprint(codec), func(t *testing.T) {
			ctx := longContext(t)
			topic := fmt.Sprintf("t%d", codec)
			if err := c.CreateTopic(ctx, topic, TopicConfig{}); err != nil {
				t.Fatal(err)
			}
			p := newTestProducer(t, c, WithCompression(codec), WithLinger(5*time.Millisecond))
			var want []Message
			for i := range 3000 {
				m := Message{Value: bytes.Repeat([]byte(strconv.Itoa(i)), 1+i%9), Timestamp: at.Add(time.Duration(i) * time.Millisecond)}
				switch i % 5 {
				case 1:
					m.Key = []byte{}
				case 2:
					m.Key, m.Headers = []byte("k\x00"), []Header{{"A", []byte("1")}, {"A", []byte("two\r\nlines")}, {"B", nil}}
				case 3:
					m.Value = nil
				case 4:
					m.Value = []byte{}
				}
				want = append(want, m)
			}
			var got results
			for i := range want {
				if err := p.Produce(ctx, topic, &want[i], got.take); err != nil {
					t.Fatal(err)
				}
			}
			if err := p.Close(ctx); err != nil || len(got.errs) > 0 {
				t.Fatal(err, got.errs)
			}
			for i, a := range got.acks {
				if a.Topic != topic || a.Offset != Offset(i) || a.Durability != "disk" {
					t.Fatalf("record %d: %+v", i, a)
				}
			}
			for i, r := range readAll(t, c, topic+"@earliest") {
				w := want[i]
				back := Message{Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp}
				if fmt.Sprintf("%#v", back) != fmt.Sprintf("%#v", w) {
					t.Fatalf("record %d:\n%#v, want\n%#v", i, back, w)
				}
				if i == len(want)-1 {
					return
				}
			}
			t.Fatal("records are missing")
		})
	}
}

func TestFullBufferBlocksProduce(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c, WithBufferBytes(1000))
	if _, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("0")}); err != nil {
		t.Fatal(err)
	}
	s.Refuse(true)
	s.Disconnect()
	big := &Message{Value: make([]byte, 5000)} // goes alone
	var got results
	if err := p.Produce(ctx, "t", big, got.take); err != nil {
		t.Fatal(err)
	}
	if err := p.TryProduce(ctx, "t", big, got.take); !errors.Is(err, ErrBufferFull) {
		t.Errorf("no room: %v", err)
	}
	short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	if err := p.Produce(short, "t", big, got.take); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("no room: %v", err)
	}
	var waiting sync.WaitGroup
	waiting.Go(func() {
		if err := p.Produce(ctx, "t", &Message{Value: []byte("2")}, got.take); err != nil {
			t.Error(err)
		}
	})
	s.Refuse(false)
	waiting.Wait()
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if acks, errs := got.count(); acks != 2 || errs != 0 || p.Buffered() != 0 {
		t.Errorf("%d acknowledged, %d failed (%v), %d bytes left", acks, errs, got.errs, p.Buffered())
	}
}

func TestCloseGivesEveryRecordItsOutcome(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c, WithBatchBytes(1024))
	if _, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("0")}); err != nil {
		t.Fatal(err)
	}
	s.Refuse(true)
	s.Disconnect()
	var got results
	for range 500 {
		if err := p.Produce(ctx, "t", &Message{Value: []byte("0123456789")}, got.take); err != nil {
			t.Fatal(err)
		}
	}
	short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	if err := p.Close(short); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("close: %v", err)
	}
	if acks, errs := got.count(); acks != 0 || errs != 500 {
		t.Errorf("%d acknowledged, %d failed", acks, errs)
	}
	for _, err := range got.errs {
		if !errors.Is(err, ErrClosed) {
			t.Fatalf("%v; want ErrClosed", err)
		}
	}
	if err := p.Produce(ctx, "t", &Message{}, nil); !errors.Is(err, ErrClosed) {
		t.Errorf("after close: %v", err)
	}
	if err := p.Close(ctx); err != nil {
		t.Errorf("twice: %v", err)
	}
}

func TestCallerContextCancelsOnlyTheWait(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		s, c := fake(t, nil)
		ctx := longContext(t)
		if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
			t.Fatal(err)
		}
		p := newTestProducer(t, c)
		if _, err := p.ProduceSync(ctx, "t", &Message{}); err != nil {
			t.Fatal(err)
		}
		s.Fail(errcode.StorageUnavailable, 50)
		short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		defer cancel()
		if _, err := p.ProduceSync(short, "t", &Message{Value: []byte("x")}); !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v", err)
		}
		if err := p.Close(ctx); err != nil {
			t.Fatal(err)
		}
		if all := readAll(t, c, "t@earliest"); len(all) != 2 {
			t.Errorf("%d records; the one that nobody waited for is to be there", len(all))
		}
	})
}

func TestAcksNoneHasNoOffset(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c, WithAcks(AcksNone))
	if ack, err := p.ProduceSync(ctx, "t", &Message{}); err != nil || ack.Offset != -1 || ack.Durability != "none" {
		t.Errorf("%+v, %v", ack, err)
	}
	if _, err := c.NewProducer(WithAcks("2")); !errors.Is(err, ErrInvalid) {
		t.Errorf("acks=2: %v", err)
	}
	if _, err := c.NewProducer(WithCompression(9)); !errors.Is(err, ErrInvalid) {
		t.Errorf("codec 9: %v", err)
	}
}

func TestConcurrentProducersAndFlushes(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 4}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c, WithBatchBytes(4096), WithBufferBytes(64<<10), WithCompression(LZ4))
	const goroutines, each = 8, 3000
	var acked atomic.Int64
	var wg sync.WaitGroup
	for g := range goroutines {
		wg.Go(func() {
			for i := range each {
				m := &Message{Key: []byte(strconv.Itoa(g)), Value: []byte(strconv.Itoa(g*each + i))}
				err := p.Produce(ctx, "t", m, func(_ Ack, err error) {
					if err == nil {
						acked.Add(1)
					}
				})
				if err == nil && i%500 == 499 {
					err = p.Flush(ctx)
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for range 5 {
		s.FailAfter(errcode.StorageUnknown, 1)
		s.Disconnect()
	}
	wg.Wait()
	if err := p.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	if acked.Load() != goroutines*each {
		t.Errorf("%d of %d records acknowledged before Flush returned", acked.Load(), goroutines*each)
	}
	checkKeyed(t, readAll(t, c, "t@earliest"), goroutines*each)
}

func TestHooksReportBatches(t *testing.T) {
	var mu sync.Mutex
	var produced []Produced
	var connected []string
	_, c := fake(t, nil, WithHooks(Hooks{
		Produced:  func(p Produced) { mu.Lock(); produced = append(produced, p); mu.Unlock() },
		Connected: func(c Connected) { mu.Lock(); connected = append(connected, c.Purpose); mu.Unlock() },
	}))
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c, WithCompression(Zstd), WithLinger(time.Hour))
	for range 100 {
		if err := p.Produce(ctx, "t", &Message{Value: bytes.Repeat([]byte("a"), 100)}, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if len(produced) != 1 || produced[0].Records != 100 || produced[0].Bytes*5 > produced[0].Plain || produced[0].Tries != 1 || produced[0].Err != nil {
		t.Errorf("%+v", produced)
	}
	if !slices.Equal(connected, []string{"client", "producer"}) {
		t.Errorf("%q", connected)
	}
}

func TestProduceAllocatesNothingPerRecord(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 2}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c)
	var failed atomic.Int64
	done := func(_ Ack, err error) {
		if err != nil {
			failed.Add(1)
		}
	}
	const records = 20_000
	for name, test := range map[string]struct {
		headers []Header
		most    float64 // per batch, on this side and on that of the fake server, which runs in this process
	}{
		"without headers": {nil, records / 20},
		"with headers":    {[]Header{{"Trace", []byte("1")}}, records / 2}, // with -race, a pool loses a quarter
	} {
		m := &Message{Key: []byte("key"), Value: make([]byte, 100), Headers: test.headers}
		run := func() {
			for i := range records {
				to := "t"
				if i%2 == 0 {
					to = "t/1"
				}
				if err := p.Produce(ctx, to, m, done); err != nil {
					t.Fatal(err)
				}
			}
			if err := p.Flush(ctx); err != nil {
				t.Fatal(err)
			}
		}
		run() // buffers grow
		if n := testing.AllocsPerRun(5, run); n > test.most || failed.Load() > 0 {
			t.Errorf("%s: %v allocations for %d records, %d failed", name, n, records, failed.Load())
		}
	}
}
