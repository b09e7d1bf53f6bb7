package topiccopy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func server(t *testing.T) (*tlfake.Server, *trunkline.Client) {
	t.Helper()
	s, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	c, err := trunkline.Dial(t.Context(), s.Address(), trunkline.WithBackoff(time.Millisecond, 10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return s, c
}

func fill(t *testing.T, c *trunkline.Client, topic string, records int) {
	t.Helper()
	p, err := c.NewProducer(trunkline.WithBatchBytes(4 << 10))
	if err != nil {
		t.Fatal(err)
	}
	for i := range records {
		m := trunkline.Message{Key: []byte(strconv.Itoa(i)), Value: []byte(strings.Repeat("x", 500)), Timestamp: time.UnixMilli(int64(i)),
			Headers: []trunkline.Header{{Name: "b", Value: []byte{0xff}}, {Name: "a"}}}
		if err := p.Produce(t.Context(), topic, &m, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// contents are the records of a topic by partition, without their offsets.
func contents(t *testing.T, c *trunkline.Client, topic string) map[trunkline.PartitionID][]string {
	t.Helper()
	r, err := c.NewConsumer(t.Context(), []string{topic + "@earliest"}, trunkline.UntilLatest())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	all := make(map[trunkline.PartitionID][]string)
	for rec, err := range r.Records(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		all[rec.Partition] = append(all[rec.Partition], fmt.Sprintf("%q %q %v %q", rec.Key, rec.Value, rec.Timestamp, rec.Headers))
	}
	return all
}

func equal(t *testing.T, a, b map[trunkline.PartitionID][]string) {
	t.Helper()
	if len(a) != len(b) {
		t.Errorf("%d partitions have records, not %d", len(b), len(a))
	}
	for id := range a {
		if !slices.Equal(a[id], b[id]) {
			t.Errorf("partition %d has %d records, %d at the source, or others", id, len(b[id]), len(a[id]))
		}
	}
}

func TestCopyWritesEachRecordOnceWhateverFails(t *testing.T) {
	for name, fail := range map[string]func(s *tlfake.Server){
		"nothing":              func(*tlfake.Server) {},
		"refused for a moment": func(s *tlfake.Server) { s.Fail(errcode.StorageUnavailable, 2, line.Produce) },
		"written, not told":    func(s *tlfake.Server) { s.FailAfter(errcode.Timeout, 1, line.Produce) },
		"not written":          func(s *tlfake.Server) { s.Fail(errcode.Timeout, 1, line.Produce) },
		"cut off":              func(s *tlfake.Server) { s.CutAfter(1) },
		"a later server's":     func(s *tlfake.Server) { s.FailAfter("FROM_LATER", 1, line.Produce) },
	} {
		t.Run(name, func(t *testing.T) {
			_, from := server(t)
			there, to := server(t)
			if err := from.CreateTopic(t.Context(), "t", trunkline.TopicConfig{Partitions: 3}); err != nil {
				t.Fatal(err)
			}
			fill(t, from, "t", 1000)
			if _, err := from.TrimTopic(t.Context(), "t/1@5"); err != nil {
				t.Fatal(err)
			}
			fail(there)
			r, err := (&Copy{From: from, To: to, Source: "t", Destination: "copy"}).Run(t.Context())
			want := contents(t, from, "t")
			if n := len(want[0]) + len(want[1]) + len(want[2]); err != nil || r.Records != int64(n) || r.Partitions != 3 {
				t.Errorf("%+v, %v; want %d records", r, err, n)
			}
			equal(t, want, contents(t, to, "copy"))
		})
	}
}

func TestCopyRejectsUnsuitableSourceOrDestination(t *testing.T) {
	_, c := server(t)
	fill(t, c, "t", 1)
	fill(t, c, "used", 1)
	if _, err := (&Copy{From: c, To: c, Source: "t", Destination: "used"}).Run(t.Context()); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("a destination with records: %v", err)
	}
	if _, err := (&Copy{From: c, To: c, Source: "nosuch", Destination: "new"}).Run(t.Context()); !errors.Is(err, trunkline.ErrNotFound) {
		t.Errorf("no source: %v", err)
	}
	if err := c.CreateTopic(t.Context(), "three", trunkline.TopicConfig{Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	if _, err := (&Copy{From: c, To: c, Source: "t", Destination: "three"}).Run(t.Context()); !errors.Is(err, trunkline.ErrExists) {
		t.Errorf("other partitions: %v", err)
	}
}

func TestInterruptedCopyIsIncomplete(t *testing.T) {
	_, c := server(t)
	fill(t, c, "t", 5000)
	ctx, cancel := context.WithCancel(t.Context())
	_, err := (&Copy{From: c, To: c, Source: "t", Destination: "copy", Progress: func(int64) { cancel() }}).Run(ctx)
	if _, ok := errors.AsType[*IncompleteError](err); !ok || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

// The first attempt of a batch can still be on its way to the leader when the retry arrives.
func TestSendStoresBatchOnceIfTimedOutAttemptArrivesAfterRetry(t *testing.T) {
	s, c := server(t)
	if err := c.CreateTopic(t.Context(), "t", trunkline.TopicConfig{Partitions: 1}); err != nil {
		t.Fatal(err)
	}
	w, err := newWriter(t.Context(), &Copy{To: c, Destination: "t"}, &Result{})
	if err != nil {
		t.Fatal(err)
	}
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: []byte("x")})
	batch := b.Finish(0, -1)
	s.Fail(errcode.Timeout, 1, line.Produce)
	if err := w.send(t.Context(), 0, batch); err != nil {
		t.Fatal(err)
	}
	late, err := c.ProduceNumbered(t.Context(), "t/0", batch, w.producer, 0)
	if stored := len(contents(t, c, "t")[0]); err != nil || late.Offset != 0 || stored != 1 {
		t.Errorf("the late attempt got %+v, %v; %d records are stored", late, err, stored)
	}
	if _, err := c.ProduceBatches(t.Context(), "t/0", batch); err != nil {
		t.Fatal(err)
	}
	if err := w.send(t.Context(), 0, batch); !errors.Is(err, errForeign) {
		t.Errorf("after another publisher's record: %v", err)
	}
}

func TestCopyKeepsJoinedBatchesWithinLimitOfExistingDestination(t *testing.T) {
	_, c := server(t)
	for name, settings := range map[string]map[string]string{"t": nil, "copy": {messageKey: "8192"}} {
		if err := c.CreateTopic(t.Context(), name, trunkline.TopicConfig{Partitions: 1, Settings: settings}); err != nil {
			t.Fatal(err)
		}
	}
	fill(t, c, "t", 100)
	if _, err := (&Copy{From: c, To: c, Source: "t", Destination: "copy"}).Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	equal(t, contents(t, c, "t"), contents(t, c, "copy"))
}

func TestCopyWarnsIfTheDestinationReplacesTimestamps(t *testing.T) {
	_, c := server(t)
	fill(t, c, "source", 1)
	for mode, warns := range map[string]bool{"create": false, "append": true} {
		if err := c.CreateTopic(t.Context(), mode, trunkline.TopicConfig{Settings: map[string]string{timestampsKey: mode}}); err != nil {
			t.Fatal(err)
		}
		var warning error
		copying := Copy{From: c, To: c, Source: "source", Destination: mode, Warn: func(err error) { warning = err }}
		if _, err := copying.Run(t.Context()); err != nil || (warning != nil) != warns {
			t.Errorf("timestamps=%s: error %v, warning %v", mode, err, warning)
		}
	}
}

func TestCopyRejectsDestinationThatWouldReplaceSubjects(t *testing.T) {
	for _, row := range []struct {
		source, destination string
		isRefused           bool
	}{
		{"a.>", "b.>", true}, {"a.>", "a.*", true}, {"a.*", "a.b", true}, {"a.b,c", "a.*", true},
		{"a.>", "a.>", false}, {"a.*,b", "b,a.>", false}, {"a.>", "", false}, {"", "a.>", false},
	} {
		with := func(subjects string) *trunkline.Topic {
			return &trunkline.Topic{Settings: map[string]any{"subjects": subjects, "retention.time": "7d"}}
		}
		if err := new(Copy).checkExisting(with(row.destination), with(row.source)); errors.Is(err, trunkline.ErrInvalid) != row.isRefused {
			t.Errorf("%+v: %v", row, err)
		}
	}
}

func TestCopyRejectsDestinationThatKeepsLess(t *testing.T) {
	type settings = map[string]string
	with := func(texts settings) *trunkline.Topic {
		set, err := setting.Parse(texts)
		if err != nil {
			t.Fatal(err)
		}
		return &trunkline.Topic{Settings: set.Show()}
	}
	for _, row := range []struct {
		source, destination settings
		advice              string // empty if the destination is accepted
	}{
		{settings{"retention.time": "-1"}, nil, "--set retention.time=-1"},
		{settings{"retention.time": "30d"}, nil, "--set retention.time=30d"},
		{settings{"cleanup": "compact"}, nil, "--set retention.time=-1"},
		{nil, settings{"retention.bytes": "1GiB"}, "--set retention.bytes=-1"},
		{settings{"retention.bytes": "2MiB"}, settings{"retention.bytes": "1MiB"}, "--set retention.bytes=2097152"},
		{nil, settings{"cleanup": "compact"}, "--set cleanup=delete"},
		{settings{"cleanup": "compact", "compact.lag": "1h"}, settings{"cleanup": "compact"}, "--set compact.lag=1h --set compact.tombstones=1d"},
		{nil, nil, ""},
		{settings{"retention.time": "1d", "retention.bytes": "1GiB"}, nil, ""},
		{settings{"cleanup": "compact"}, settings{"retention.time": "-1"}, ""},
	} {
		err := new(Copy).checkExisting(with(row.destination), with(row.source))
		isRefused := errors.Is(err, trunkline.ErrInvalid) && strings.HasSuffix(err.Error(), "and "+row.advice)
		if row.advice == "" && err != nil || row.advice != "" && !isRefused {
			t.Errorf("%+v: %v", row, err)
		}
	}
}

func TestCheckRetentionAssumesTheWorstOfHiddenSettings(t *testing.T) {
	hidden := &trunkline.Topic{}
	keeping := func(time string) *trunkline.Topic {
		return &trunkline.Topic{Settings: map[string]any{"retention.time": time}}
	}
	if checkRetention(hidden, keeping("7d")) == nil || checkRetention(keeping("7d"), hidden) == nil {
		t.Error("a destination that may keep less is accepted")
	}
	if err := checkRetention(keeping("-1"), hidden); err != nil {
		t.Error(err)
	}
}

func TestCopyFailsIfRecordsAreDeletedBeforeItReadsThem(t *testing.T) {
	_, c := server(t)
	fill(t, c, "t", 60000) // more than the consumer fetches ahead
	trim := func(int64) {
		if _, err := c.TrimTopic(t.Context(), "t/0@59999"); err != nil {
			t.Error(err)
		}
	}
	_, err := (&Copy{From: c, To: c, Source: "t", Destination: "copy", Progress: trim}).Run(t.Context())
	_, isIncomplete := errors.AsType[*IncompleteError](err)
	if _, isGap := errors.AsType[*trunkline.GapError](err); !isIncomplete || !isGap {
		t.Errorf("got %v", err)
	}
}
