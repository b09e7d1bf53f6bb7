package setting

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
)

func TestSettingsAreReadAndWrittenBack(t *testing.T) {
	for _, in := range []string{
		"sync=batch", "sync=never", "sync=interval:5s", "retention.time=7d", "retention.time=-1", "retention.bytes=-1",
		"retention.bytes=0", "retention.bytes=1GiB", "segment.bytes=64KiB", "segment.bytes=2147483647", "segment.time=1s",
		"message.bytes=1KiB", "timestamps=append", "timestamps=create", "subjects=a.>,b.*.c", "subjects=",
		"duplicate.window=0", "duplicate.window=100ms", "duplicate.window=1h", "replicas=1", "replicas=7", "min.insync=1", "min.insync=3",
	} {
		key, value, _ := strings.Cut(in, "=")
		set := Defaults()
		set.Replicas = 3
		if err := set.Set(key, value); err != nil {
			t.Errorf("%s: %v", in, err)
		}
		back, err := Parse(set.Text())
		if err != nil || back != set {
			t.Errorf("%s: %+v comes back as %+v, %v", in, set, back, err)
		}
	}
}

func TestInvalidSettingErrorsListAllowedValues(t *testing.T) {
	for _, in := range []string{
		"sync=", "sync=always", "sync=interval", "sync=interval:", "sync=interval:1ms", "sync=batch:1s", "retention.time=0",
		"retention.time=7", "retention.time=-2", "retention.bytes=-2", "retention.bytes=many", "segment.bytes=1KiB",
		"segment.bytes=2GiB", "segment.time=0s", "message.bytes=0", "message.bytes=3GiB", "timestamps=", "timestamps=mine",
		"subjects=a..b", "subjects=a b", "subjects=a,*", "subjects=$JS.x", "subjects=,", "subjects=_INBOX.>",
		"duplicate.window=", "duplicate.window=99ms", "duplicate.window=-1", "duplicate.window=2",
		"replicas=0", "replicas=8", "replicas=+1", "min.insync=0", "min.insync=all", "storage=memory", "colour=red", "=",
	} {
		key, value, _ := strings.Cut(in, "=")
		set := Defaults()
		err := set.Set(key, value)
		if err == nil || err.Code != errcode.BadSetting || err.Hint == "" {
			t.Errorf("%s: %v", in, err)
		}
	}
}

func TestDurationWithoutUnitReportsMissingUnit(t *testing.T) {
	for in, lacks := range map[string]bool{"retention.time=7": true, "segment.time=60": true,
		"sync=interval:5": true, "retention.time=7ms": false, "retention.time=0": false,
		"sync=interval:1ms": false, "sync=7": false, "retention.bytes=-2": false} {
		key, value, _ := strings.Cut(in, "=")
		set := Defaults()
		err := set.Set(key, value)
		if err == nil || strings.Contains(err.What, "has no unit") != lacks || strings.Contains(err.Hint, "d, h, m, s or ms") != lacks {
			t.Errorf("%s: %v", in, err)
		}
	}
}

func TestMissingSettingsHaveTheirDefaults(t *testing.T) {
	set, err := Parse(nil)
	want := Defaults()
	want.DuplicateWindow, want.Replicas = 0, 1
	if err != nil || set != want || set.RetentionTime != 7*24*time.Hour {
		t.Errorf("%+v, %v", set, err)
	}
}

func TestParseOfOldSettingsTurnsDuplicateWindowOff(t *testing.T) {
	old := map[string]string{
		"message.bytes": "1048576", "retention.bytes": "-1", "retention.time": "7d", "segment.bytes": "1073741824", "segment.time": "7d",
		"sync": "batch", "timestamps": "create",
	}
	set, err := Parse(old)
	if err != nil || set.DuplicateWindow != 0 || set.Text()["duplicate.window"] != "0" {
		t.Errorf("%+v, %v", set, err)
	}
	created := Defaults()
	if set, err := Parse(created.Text()); err != nil || set.DuplicateWindow != 2*time.Minute {
		t.Errorf("a new topic comes back with %s, %v", set.DuplicateWindow, err)
	}
}

func TestDescribedDefaultsAreTheRealOnes(t *testing.T) {
	set := Defaults()
	for _, d := range topicsetting.All() {
		switch d.Key {
		case "partitions", "partitioner", topicsetting.PartitionerKeys, "storage", "adopt": // what the topic is made of
			continue
		case "replicas", "min.insync": // their defaults depend on the cluster
			continue
		}
		if err := set.Set(d.Key, d.Default); err != nil {
			t.Errorf("%s: %v", d.Key, err)
		}
	}
	if set != Defaults() {
		t.Errorf("%+v, not %+v", set, Defaults())
	}
	if described := len(topicsetting.All()); described != len(rules)+5 {
		t.Errorf("%d settings are described, and %d are read", described, len(rules))
	}
}

func TestAdaptInSyncRequiresBothOfTwoReplicas(t *testing.T) {
	for name, row := range map[string]struct {
		before, next [2]int // replicas and min.insync
		given        string
		want         int // the stored min.insync
	}{
		"raised to two":           {[2]int{1, 0}, [2]int{2, 0}, "replicas", 2},
		"lowered to two":          {[2]int{3, 0}, [2]int{2, 0}, "replicas", 2},
		"lowered to one":          {[2]int{2, 2}, [2]int{1, 2}, "replicas", 0},
		"named with one replica":  {[2]int{2, 2}, [2]int{1, 2}, "min.insync", 2},
		"other change":            {[2]int{2, 2}, [2]int{2, 2}, "sync", 2},
		"chosen value":            {[2]int{3, 1}, [2]int{2, 1}, "replicas", 1},
		"reset by a Kafka client": {[2]int{2, 1}, [2]int{2, 0}, "", 2},
		"earlier release":         {[2]int{2, 0}, [2]int{2, 0}, "sync", 0},
	} {
		before := Topic{Replicas: row.before[0], MinInSync: row.before[1]}
		next := Topic{Replicas: row.next[0], MinInSync: row.next[1]}
		next.AdaptInSync(&before, []string{row.given})
		if next.MinInSync != row.want {
			t.Errorf("%s: got min.insync=%d, want %d", name, next.MinInSync, row.want)
		}
	}
}
