package trunkline

import (
	"fmt"
	"strconv"
	"testing"
	"time"
)

func TestProducerPartitionsKeysLikeServer(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	p := newTestProducer(t, c)
	for _, by := range []string{"murmur2", "crc32", "fnv1a", "jump"} {
		if err := c.CreateTopic(ctx, by, TopicConfig{Partitions: 7, Settings: map[string]string{"partitioner": by}}); err != nil {
			t.Fatal(err)
		}
		for i := range 50 {
			m := &Message{Key: fmt.Appendf(nil, "key %d", i), Value: []byte("x")}
			one, err := c.PublishSync(ctx, by, m)
			if err != nil {
				t.Fatal(err)
			}
			two, err := p.ProduceSync(ctx, by, m)
			if err != nil || two.Partition != one.Partition {
				t.Fatalf("%s, %s: the server chose %d, the client %d (%v)", by, m.Key, one.Partition, two.Partition, err)
			}
		}
	}
	ack, err := p.ProduceSync(ctx, "murmur2#anna", &Message{Value: []byte("x")})
	if other, err2 := c.PublishSync(ctx, "murmur2#anna", &Message{}); err != nil || err2 != nil || ack.Partition != other.Partition {
		t.Errorf("a key in the address: %v, %v; %v, %v", ack, err, other, err2)
	}
	if ack, err := p.ProduceSync(ctx, "jump/3", &Message{Key: []byte("k"), Value: []byte("x")}); err != nil || ack.Partition != 3 {
		t.Errorf("a partition that is named: %v, %v", ack, err)
	}
}

func TestRecordsWithoutAKeyAreSpreadByBatch(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c)
	seen := map[PartitionID]int{}
	for range 9 {
		ack, err := p.ProduceSync(ctx, "t", &Message{Value: []byte("x")})
		if err != nil {
			t.Fatal(err)
		}
		seen[ack.Partition]++
	}
	if len(seen) != 3 || seen[0] != 3 {
		t.Errorf("nine batches went to %v", seen)
	}
	slow := newTestProducer(t, c, WithLinger(time.Hour))
	var got results
	for range 100 {
		if err := slow.Produce(ctx, "t", &Message{Value: []byte("y")}, got.take); err != nil {
			t.Fatal(err)
		}
	}
	if acks, errs := got.count(); acks+errs > 0 {
		t.Errorf("%d records did not linger", acks+errs)
	}
	if err := slow.Flush(ctx); err != nil { // ends the lingering
		t.Fatal(err)
	}
	for _, a := range got.acks {
		if a.Partition != got.acks[0].Partition {
			t.Fatalf("one batch went to partitions %d and %d", got.acks[0].Partition, a.Partition)
		}
	}
}

// keyed is a load of numbered records with keys, and what it left in the log.
func checkKeyed(t *testing.T, all []Record, total int) (duplicates int) {
	t.Helper()
	last, seen := map[string]int{}, map[string]int{}
	for i := range all {
		r := &all[i]
		n, err := strconv.Atoi(string(r.Value))
		if err != nil {
			t.Fatal(err)
		}
		key := string(r.Key)
		if seen[string(r.Value)]++; seen[string(r.Value)] > 1 {
			duplicates++
			continue
		}
		if before, ok := last[key]; ok && before >= n {
			t.Fatalf("key %s: record %d stands behind %d", key, n, before)
		}
		last[key] = n
	}
	if len(seen) != total {
		t.Fatalf("%d of %d records are there", len(seen), total)
	}
	return duplicates
}

func TestProducerRepartitionsGrownTopicAndKeepsKeyOrder(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 1}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c, WithBatchBytes(2000))
	var got results
	const total = 20_000
	for i := range total {
		if i%4000 == 3999 { // the records of a key move within one partition's order only at the seams
			if err := p.Flush(ctx); err != nil {
				t.Fatal(err)
			}
			n := strconv.Itoa(2 + i/4000)
			if err := c.AlterTopic(ctx, "t", map[string]string{"partitions": n, "accept_reorder": "true"}); err != nil {
				t.Fatal(err)
			}
		}
		m := &Message{Key: []byte(strconv.Itoa(i % 50)), Value: []byte(strconv.Itoa(i))}
		if err := p.Produce(ctx, "t", m, got.take); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if acks, errs := got.count(); acks != total || errs != 0 {
		t.Fatalf("%d acknowledged, %d failed", acks, errs)
	}
	// Within each partition the order holds; a key may have moved.
	parts := map[PartitionID][]Record{}
	for _, r := range readAll(t, c, "t@earliest") {
		parts[r.Partition] = append(parts[r.Partition], r)
	}
	sum := 0
	for _, part := range parts {
		sum += len(part)
		last := map[string]int{}
		for _, r := range part {
			n, _ := strconv.Atoi(string(r.Value))
			if before, ok := last[string(r.Key)]; ok && before >= n {
				t.Fatalf("key %s: %d behind %d", r.Key, n, before)
			}
			last[string(r.Key)] = n
		}
	}
	if sum != total || len(parts) < 5 {
		t.Fatalf("%d records in %d partitions", sum, len(parts))
	}
	_ = s
}
