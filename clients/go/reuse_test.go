package trunkline

import (
	"bytes"
	"fmt"
	"runtime"
	"strconv"
	"testing"
)

const variedRecords = 3000

// varied fills a topic with records of all sizes and shapes, each of which says its number wherever something stands.
func varied(t *testing.T, c *Client, topic string, codec Codec) {
	t.Helper()
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, topic, TopicConfig{Partitions: 2}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c, WithCompression(codec), WithBatchBytes(300<<10))
	for i := range variedRecords {
		if err := p.Produce(ctx, topic+"/"+strconv.Itoa(i%2), variedMessage(i), nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
}

func variedMessage(i int) *Message {
	m := &Message{Value: bytes.Repeat([]byte{byte(i)}, i*31%3000)}
	if i%3 == 0 {
		m.Key = strconv.AppendInt(nil, int64(i), 10)
	}
	for h := range i % 4 {
		m.Headers = append(m.Headers, Header{Name: "H" + strconv.Itoa(h), Value: strconv.AppendInt(nil, int64(i), 10)})
	}
	return m
}

// sameAs compares a record with what was sent.
func sameAs(r *Record, m *Message) error {
	same := bytes.Equal(r.Value, m.Value) && bytes.Equal(r.Key, m.Key) && (r.Key == nil) == (m.Key == nil) && len(r.Headers) == len(m.Headers)
	for i := 0; same && i < len(m.Headers); i++ {
		same = r.Headers[i].Name == m.Headers[i].Name && bytes.Equal(r.Headers[i].Value, m.Headers[i].Value)
	}
	if !same {
		return fmt.Errorf("%s/%d@%d: %q, %d bytes, headers %v, where %q, %d bytes, %v were sent",
			r.Topic, r.Partition, r.Offset, r.Key, len(r.Value), r.Headers, m.Key, len(m.Value), m.Headers)
	}
	return nil
}

func TestReusedRecordIsValidUntilNextRecord(t *testing.T) {
	_, c := fake(t, nil)
	for _, codec := range []Codec{NoCompression, Zstd} {
		topic := fmt.Sprintf("t%d", codec)
		varied(t, c, topic, codec)
		for _, poll := range []int{0, 1, 1000} {
			r := consumer(t, c, []string{topic + "@earliest"}, ReuseRecords(), WithFetchBytes(600<<10), WithPrefetchBytes(600<<10))
			n := 0
			check := func(rec *Record) {
				n++
				if err := sameAs(rec, variedMessage(int(rec.Offset)*2+int(rec.Partition))); err != nil {
					t.Fatalf("polled by %d: %v", poll, err)
				}
			}
			for n < variedRecords && poll > 0 {
				some, err := r.Poll(longContext(t), poll)
				if err != nil {
					t.Fatal(err)
				}
				for i := range some {
					check(&some[i])
				}
			}
			if poll == 0 {
				for rec, err := range r.Records(longContext(t)) {
					if err != nil {
						t.Fatal(err)
					}
					if check(rec); n == variedRecords {
						break
					}
				}
			}
			r.Close()
		}
	}
}

// The test reads much more than the prefetch buffer holds. It compares runs with and without ReuseRecords, because the
// fake server allocates in the same process, and because sync.Pool drops some buffers (a quarter with -race).
func TestReuseRecordsReducesAllocatedBytes(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c)
	const megabytes = 48
	for range megabytes << 10 {
		if err := p.Produce(ctx, "t", &Message{Value: make([]byte, 1000)}, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	allocated := func(opts ...ConsumerOption) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r := consumer(t, c, []string{"t@earliest"}, append(opts, UntilLatest(), WithFetchBytes(1<<20), WithPrefetchBytes(2<<20))...)
		n := 0
		for _, err := range r.Records(longContext(t)) { // with the race detector, all passes together can exceed one limit
			if err != nil {
				t.Fatal(err)
			}
			n++
		}
		r.Close()
		runtime.ReadMemStats(&after)
		if n != megabytes<<10 {
			t.Fatalf("%d records", n)
		}
		return after.TotalAlloc - before.TotalAlloc
	}
	allocated()
	with, without := allocated(ReuseRecords()), allocated()
	t.Logf("%d bytes with, %d without", with, without)
	if saved := int64(without) - int64(with); saved < megabytes<<20/3 {
		t.Errorf("%d bytes with, %d without: %d saved of %d MiB", with, without, saved, megabytes)
	}
}

func TestClonedRecordSurvivesBufferReuse(t *testing.T) {
	_, c := fake(t, nil)
	varied(t, c, "t", NoCompression)
	r := consumer(t, c, []string{"t@earliest"}, ReuseRecords(), UntilLatest(), WithFetchBytes(600<<10), WithPrefetchBytes(600<<10))
	var kept []*Record
	for rec, err := range r.Records(longContext(t)) {
		if err != nil {
			t.Fatal(err)
		}
		kept = append(kept, rec.Clone())
	}
	for _, rec := range kept {
		if err := sameAs(rec, variedMessage(int(rec.Offset)*2+int(rec.Partition))); err != nil {
			t.Fatal(err)
		}
	}
	if null := (&Record{Value: []byte{}}).Clone(); len(kept) != variedRecords || null.Key != nil || null.Value == nil || null.Headers != nil {
		t.Errorf("%d records; a clone is %+v", len(kept), null)
	}
}

// A consumer starts with a small fetch, and increases the size as long as the responses are full.
func TestTheFirstRecordsDoNotWaitForMegabytes(t *testing.T) {
	var sizes []int
	_, c := fake(t, nil, WithHooks(Hooks{Fetched: func(f Fetched) { sizes = append(sizes, f.Bytes) }}))
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 1}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c, WithBatchBytes(64<<10))
	const count = 8000
	for range count {
		if err := p.Produce(ctx, "t", &Message{Value: make([]byte, 1000)}, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	r := consumer(t, c, []string{"t@earliest"}, UntilLatest())
	take(t, r, count)
	r.Close()
	if len(sizes) < 4 || sizes[0] > 512<<10 || sizes[2] < 2*sizes[0] {
		t.Errorf("bytes that came at once: %v", sizes)
	}
}
