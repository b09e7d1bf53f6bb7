package trunkline

import (
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func TestProducerRetriesUnknownOutcome(t *testing.T) {
	var unknown, retried atomic.Int64
	s, c := fake(t, nil, WithHooks(Hooks{Retried: func(r Retried) {
		retried.Add(1)
		if r.Unknown {
			unknown.Add(int64(r.Records))
		}
	}}))
	ctx := longContext(t)
	p := newTestProducer(t, c, WithBatchBytes(2000), WithIdempotence(false))
	var got results
	const total = 10_000
	for i := range total {
		switch i % 2000 {
		case 500:
			s.CutAfter(2)
		case 1000:
			s.FailAfter(errcode.StorageUnknown, 2)
		case 1500:
			s.Fail(errcode.StorageUnavailable, 3)
		}
		m := &Message{Key: []byte(strconv.Itoa(i % 7)), Value: []byte(strconv.Itoa(i))}
		if err := p.Produce(ctx, "t", m, got.take); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if acks, errs := got.count(); acks != total || errs != 0 {
		t.Fatalf("%d acknowledged, %d failed: %v", acks, errs, got.errs)
	}
	twice := checkKeyed(t, readAll(t, c, "t@earliest"), total)
	if twice == 0 || int64(twice) > unknown.Load() || retried.Load() < 5 {
		t.Fatalf("%d records are there twice, %d had an unknown outcome, %d batches were sent again", twice, unknown.Load(), retried.Load())
	}
}

func TestProducerReturnsUnknownOutcomesIfConfigured(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	p := newTestProducer(t, c, RetryUnknown(false))
	if _, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("0")}); err != nil {
		t.Fatal(err)
	}
	s.CutAfter(1)
	var fault *ProduceError
	if _, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("1")}); !errors.Is(err, ErrOutcomeUnknown) || !errors.As(err, &fault) || !fault.Unknown {
		t.Errorf("cut: %v", err)
	}
	s.FailAfter(errcode.Timeout, 1)
	if _, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("2")}); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("timeout: %v", err)
	}
	s.Fail(errcode.StorageFull, 2) // definite: tried again all the same
	if _, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("3")}); err != nil {
		t.Errorf("full: %v", err)
	}
	s.Fail("FROM_THE_FUTURE", 1) // an error code that the client does not recognise
	if _, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("4")}); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("a code of a later version: %v", err)
	}
	if all := readAll(t, c, "t@earliest"); len(all) != 4 {
		t.Errorf("%d records", len(all))
	}
}

func TestProducerDoesNotRetryPermanentErrors(t *testing.T) {
	s, c := fake(t, []tlfake.Option{tlfake.WithMaxPayload(5000)})
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 2, Settings: map[string]string{"message.bytes": "2KiB"}}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c)
	for name, tc := range map[string]struct {
		address string
		m       Message
		want    error
	}{
		"above message.bytes":      {"t", Message{Value: make([]byte, 3000)}, ErrTooLarge},
		"above the server's limit": {"t", Message{Value: make([]byte, 6000)}, ErrTooLarge},
		"no such partition":        {"t/2", Message{}, ErrNotFound},
		"no topic's name":          {"a!b", Message{}, ErrInvalid},
		"a position":               {"t@3", Message{}, ErrInvalid},
		"no partition's number":    {"t/x", Message{}, ErrInvalid},
		"two keys":                 {"t#k", Message{Key: []byte("l")}, ErrInvalid},
	} {
		_, err := p.ProduceSync(ctx, tc.address, &tc.m)
		if !errors.Is(err, tc.want) || errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("%s: %v; want %v", name, err, tc.want)
		}
	}
	s.Fail(errcode.BadBatch, 1)
	if _, err := p.ProduceSync(ctx, "t", &Message{}); !errors.Is(err, ErrInvalid) {
		t.Errorf("refused for good: %v", err)
	}
	if err := c.DeleteTopic(ctx, "t"); err != nil {
		t.Fatal(err)
	}
	if ack, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("x")}); err != nil || ack.Offset != 0 { // as any publish, it makes the topic
		t.Errorf("a topic that was deleted: %v, %v", ack, err)
	}
}

func TestMissingTopicIsCreatedOrReportedAsNotFound(t *testing.T) {
	_, c := fake(t, []tlfake.Option{tlfake.WithPartitions(5)})
	ctx := longContext(t)
	p := newTestProducer(t, c)
	var got results
	for i := range 2000 {
		m := &Message{Key: []byte(strconv.Itoa(i % 20)), Value: []byte(strconv.Itoa(i))}
		if err := p.Produce(ctx, "new", m, got.take); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Flush(ctx); err != nil || len(got.errs) > 0 {
		t.Fatal(err, got.errs)
	}
	checkKeyed(t, readAll(t, c, "new@earliest"), 2000)
	ack, err := c.PublishSync(ctx, "new", &Message{Key: []byte("7")})
	if other, err2 := p.ProduceSync(ctx, "new", &Message{Key: []byte("7")}); err != nil || err2 != nil || other.Partition != ack.Partition {
		t.Errorf("%v, %v; %v, %v", ack, err, other, err2)
	}

	_, strict := fake(t, []tlfake.Option{tlfake.WithoutAutoCreate()})
	q := newTestProducer(t, strict)
	for _, m := range []*Message{{Value: []byte("x")}, {Key: []byte("k"), Value: []byte("x")}} {
		if _, err := q.ProduceSync(ctx, "new", m); !errors.Is(err, ErrNotFound) {
			t.Errorf("key %q: %v", m.Key, err)
		}
	}
	if err := strict.CreateTopic(ctx, "new", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
}

func TestFaultsOfOneVerbLeaveOthersAlone(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	s.Fail(errcode.MetadataUnavailable, 3, line.Topic)
	if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil { // asked again
		t.Fatal(err)
	}
	s.FailAfter(errcode.MetadataUnavailable, 1, line.Topic)
	if err := c.CreateTopic(ctx, "u", TopicConfig{}); !errors.Is(err, ErrExists) { // the code says that nothing was done
		t.Fatal(err)
	}
	s.FailAfter(errcode.Timeout, 1, line.Topic)
	if err := c.CreateTopic(ctx, "v", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	s.FailAfter(errcode.Timeout, 1, line.Topic)
	if err := c.DeleteTopic(ctx, "v"); err != nil {
		t.Fatal(err)
	}
	if list, err := c.Topics(ctx); err != nil || len(list) != 2 || !strings.Contains(list[1].Name, "u") {
		t.Fatal(list, err)
	}
}

func TestFlushAndCloseReturnFailuresWithoutCallback(t *testing.T) {
	_, c := fake(t, nil)
	p := newTestProducer(t, c)
	// The first record goes to a missing partition. Once the topic exists, Produce itself refuses such records.
	for i := 1; i <= 300; i++ {
		if err := p.Produce(longContext(t), "brandnew/"+strconv.Itoa(i%3), &Message{Value: []byte("x")}, nil); err != nil &&
			!fault.HasCode(err, errcode.UnknownPartition) {
			t.Fatal(err)
		}
	}
	err := p.Flush(longContext(t))
	lost, ok := errors.AsType[*LostError](err)
	if !ok || lost.Records < 1 || lost.Records > 200 || !errors.Is(err, ErrNotFound) || !fault.HasCode(err, errcode.UnknownPartition) {
		t.Errorf("Flush returns %v", err)
	}
	if err := p.Flush(longContext(t)); err != nil {
		t.Errorf("the next Flush returns %v", err)
	}
	if err := p.Produce(longContext(t), "brandnew", &Message{Value: make([]byte, 2<<20)}, nil); err != nil {
		t.Fatal(err)
	}
	if err := p.Close(longContext(t)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("Close returns %v", err)
	}
	if err := p.Close(longContext(t)); err != nil {
		t.Errorf("the second Close returns %v", err)
	}
}

func TestRetryIfStopsRetries(t *testing.T) {
	s, c := fake(t, nil)
	p := newTestProducer(t, c, RetryIf(func(err error) bool { return !fault.HasCode(err, errcode.StorageFull) }))
	defer p.Close(longContext(t))
	if _, err := p.ProduceSync(longContext(t), "t", &Message{Value: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	s.Fail(errcode.StorageFull, 1)
	if _, err := p.ProduceSync(longContext(t), "t", &Message{Value: []byte("x")}); !fault.HasCode(err, errcode.StorageFull) {
		t.Errorf("got %v", err)
	}
}
