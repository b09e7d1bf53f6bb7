package broker

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// keptLog counts how often its store is asked about retention, and how often its segment is aged.
type keptLog struct {
	commitlog.Log
	hangs         bool // the store does not answer
	asked, rolled atomic.Int64
}

func (l *keptLog) Stats() logio.Stats { return logio.Stats{Bytes: 1, Segments: 2} }
func (l *keptLog) Aged() bool         { return true }
func (l *keptLog) RollAged(context.Context) error {
	l.rolled.Add(1)
	return nil
}

func (l *keptLog) Expire(ctx context.Context, _ time.Duration, _ int64, _ record.Offset) (record.Offset, error) {
	l.asked.Add(1)
	if l.hangs {
		<-ctx.Done()
	}
	return 0, ctx.Err()
}

func TestHungStoreDoesNotDelayRetentionOfOtherStores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := map[string]*keptLog{"archive": {hangs: true}, "filelog": {}}
		rt := &retention{log: slog.New(slog.DiscardHandler), topics: newTable(nil), storeRuns: func(string) bool { return true }}
		for name, l := range logs {
			set := setting.Defaults()
			set.RetentionTime = time.Second
			p := commitlog.Open(storage.Partition{Topic: name}, l, commitlog.Options{PublishTimeout: time.Second})
			defer p.Close(errcode.New(errcode.ShuttingDown, "", ""))
			rt.topics.byName[name] = &Topic{
				Meta: catalog.Topic{Name: name, Storage: name}, Set: set,
				partitions: []*commitlog.Partition{p}, faults: make([]*errcode.Error, 1),
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 9500*time.Millisecond)
		defer cancel()
		if err := rt.run(ctx); err != nil {
			t.Error(err)
		}
		for name, want := range map[string]int64{"archive": 1, "filelog": 9} {
			if got := logs[name].asked.Load(); got != want {
				t.Errorf("%s was asked %d times in 9.5 s, want %d", name, got, want)
			}
			if got := logs[name].rolled.Load(); got != 9 {
				t.Errorf("segments of %s were looked after %d times in 9.5 s, want 9", name, got)
			}
		}
	})
}

func TestRetentionScheduleVisitsOnlyTightLimitsWithEveryTick(t *testing.T) {
	table := newTable(nil)
	for name, bytes := range map[string]int64{"tight": 1 << 20, "loose": -1} {
		topic := &Topic{Meta: catalog.Topic{Name: name, ID: name}, state: newTopicState(), partitions: make([]*commitlog.Partition, 2*retentionPartitions)}
		topic.Set.RetentionBytes = bytes
		topic.state.newest.Store(topic)
		table.put(topic)
	}
	var schedule retentionSchedule
	for tick, want := range []int{2, 1, 1, 2} {
		due, isAll := schedule.next(table)
		if len(due) != want || !isAll && due[0].Meta.Name != "tight" {
			t.Errorf("tick %d: %d topics, want %d", tick, len(due), want)
		}
	}
}

func TestRetentionScheduleVisitsAShortSegmentTimeUntilTheDeletion(t *testing.T) {
	table := newTable(nil)
	for name, age := range map[string]time.Duration{"tight": time.Second, "loose": time.Hour} {
		topic := &Topic{Meta: catalog.Topic{Name: name, ID: name}, state: newTopicState(), partitions: make([]*commitlog.Partition, 2*retentionPartitions)}
		topic.Set.RetentionBytes = -1
		topic.Set.SegmentTime = age
		topic.state.newest.Store(topic)
		table.put(topic)
	}
	var schedule retentionSchedule
	schedule.next(table)
	due, _ := schedule.next(table)
	if len(due) != 1 {
		t.Fatalf("%d topics, want 1", len(due))
	}
	table.remove(due[0])
	if due, _ := schedule.next(table); len(due) > 0 {
		t.Error("a topic is visited during its deletion")
	}
}

func TestTrimStopsAtEndAndAtOpenTransaction(t *testing.T) {
	for name, row := range map[string]struct {
		prepare   step
		to, start record.Offset
		want      errcode.Code
	}{
		"inside":                    {unchanged, 1, 1, ""},
		"at the end":                {unchanged, 3, 3, ""},
		"after the end":             {unchanged, 4, 0, errcode.OffsetOutOfRange},
		"up to an open transaction": {openTransaction, 3, 3, ""},
		"into an open transaction":  {openTransaction, 4, 0, errcode.OffsetOutOfRange},
	} {
		runRow(t, name, func(f *fixture) {
			f.create("")
			row.prepare(f)
			_, err := Trim(f.Context(), f.part(0), row.to)
			f.wantCode(err, row.want)
			equal(f, "start", f.part(0).Log().LogStart(), row.start)
		})
	}
}

// expiringLog notes the rules with which its store is asked.
type expiringLog struct {
	keptLog
	rules []logdir.Retention
}

func (l *expiringLog) Expire(_ context.Context, age time.Duration, bytes int64, _ record.Offset) (record.Offset, error) {
	l.rules = append(l.rules, logdir.Retention{Time: age, Bytes: bytes})
	return 0, nil
}

func TestStoreAppliesOnlyLimitsThatNoOtherPartEnforces(t *testing.T) {
	for name, row := range map[string]struct {
		settings, stream, mirror string
		want                     []logdir.Retention
	}{
		"topic":                       {"", "", "", []logdir.Retention{{Time: time.Hour, Bytes: 1 << 30}}},
		"work queue":                  {"", queueStream, "", []logdir.Retention{{Time: time.Hour, Bytes: -1}}},
		"exact stream":                {"", exactStream, "", []logdir.Retention{{Time: time.Hour, Bytes: -1}}},
		"messages with their own TTL": {"", `{"config":{"allow_msg_ttl":true}}`, "", []logdir.Retention{{Bytes: 1 << 30}}},
		"mirrored":                    {"", "", "m", nil},
		"tiered":                      {"tier=on", "", "", nil},
	} {
		runRow(t, name, func(f *fixture) {
			topic := &Topic{Set: settingsWith(row.settings + " retention.time=1h retention.bytes=1GiB")}
			topic.Meta.Stream = []byte(row.stream)
			topic.Meta.Mirror.Mirror = row.mirror
			deriveSettings(&topic.Set, &topic.Meta)
			var ofLog []logdir.Retention
			if rule := logSettings(topic).Retention; rule != nil {
				ofLog = append(ofLog, *rule)
			}
			equal(f, "rule of the log", ofLog, row.want)
			o := commitlog.Options{PublishTimeout: time.Second}
			if topic.Set.Tier.IsOn {
				o.Set.Tier = &tier.Settings{}
			}
			l := &expiringLog{}
			topic.partitions = []*commitlog.Partition{commitlog.Open(storage.Partition{}, l, o)}
			defer topic.partitions[0].Close(errShuttingDown)
			w := retentionWorker{retention: &retention{log: f.log, storeRuns: func(string) bool { return true }}}
			for range 2 {
				w.expireAll(f.Context(), []*Topic{topic}, true)
			}
			equal(f, "rules of two rounds", l.rules, row.want)
		})
	}
}
