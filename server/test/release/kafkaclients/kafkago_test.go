package kafkaclients

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// patient returns a context that ends before a test counts as hung.
func patient(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	t.Cleanup(cancel)
	return ctx
}

// write sends records of the form KEY=VALUE to the topic orders, as one batch.
func (s *shell) write(t *testing.T, codec kafka.Compression, records ...string) {
	t.Helper()
	transport := &kafka.Transport{}
	defer transport.CloseIdleConnections()
	w := &kafka.Writer{
		Addr: kafka.TCP(s.Kafka), Topic: "orders", Transport: transport,
		Compression: codec, RequiredAcks: kafka.RequireAll, BatchSize: len(records),
	}
	defer func() { _ = w.Close() }()
	var messages []kafka.Message
	for _, r := range records {
		key, value, _ := strings.Cut(r, "=")
		messages = append(messages, kafka.Message{Key: []byte(key), Value: []byte(value)})
	}
	if err := w.WriteMessages(patient(t), messages...); err != nil {
		t.Fatal(err)
	}
}

// read expects records of the form OFFSET KEY=VALUE from a new reader of orders. A member of a group commits each.
func (s *shell) read(t *testing.T, group string, want ...string) {
	t.Helper()
	r := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{s.Kafka}, Topic: "orders", GroupID: group, MaxWait: 500 * time.Millisecond,
		JoinGroupBackoff: 100 * time.Millisecond})
	defer func() { _ = r.Close() }()
	var got []string
	for range want {
		m, err := r.ReadMessage(patient(t))
		if err != nil {
			t.Fatalf("after %q: %v", got, err)
		}
		got = append(got, fmt.Sprintf("%d %s=%s", m.Offset, m.Key, m.Value))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestKafkaGoRoundTripsWithEachCodec(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.play(t, `$ trunkline topic create orders > /dev/null`)
	var want []string
	for _, codec := range []kafka.Compression{0, kafka.Gzip, kafka.Snappy, kafka.Lz4, kafka.Zstd} {
		s.write(t, codec, "a="+codec.String(), "b=")
		want = append(want, fmt.Sprintf("%d a=%s", len(want), codec), fmt.Sprintf("%d b=", len(want)+1))
	}
	s.read(t, "", want...)
	s.play(t, `
		$ trunkline log dump $DATA/logs/orders-0 --json
		…"codec":"none"…"codec":"gzip"…"codec":"snappy"…"codec":"lz4"…"codec":"zstd"…`)
}

func TestKafkaGoGroupContinuesAtItsCommit(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.play(t, `$ trunkline topic create orders > /dev/null`)
	s.write(t, 0, "a=1", "b=2", "c=3")
	s.read(t, "billing", "0 a=1", "1 b=2")
	s.play(t, `
		$ trunkline group lag billing
		billing: lag 1 record…`)
	s.read(t, "billing", "2 c=3")
}

// Compaction removes some batches completely, and the first and last records of other batches.
func TestKafkaGoReadsACompactedLog(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.play(t, `$ trunkline topic create orders --set cleanup=compact > /dev/null`)
	s.write(t, 0, "a=1", "b=1")
	s.write(t, kafka.Lz4, "a=2", "c=1", "b=2")
	s.write(t, 0, "a=3")
	s.write(t, 0, "a=4", "d=1", "b=3")
	s.write(t, kafka.Gzip, "a=5", "b=4")
	s.play(t, `$ trunkline topic compact orders > /dev/null`)
	s.write(t, 0, "e=1")
	s.read(t, "", "3 c=1", "7 d=1", "9 a=5", "10 b=4", "11 e=1")
}
