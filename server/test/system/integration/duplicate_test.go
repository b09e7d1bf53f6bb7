package integration

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestRetryAfterTheServerWasKilledIsADuplicate(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"filelog", "archive"} {
		t.Run(store, func(t *testing.T) {
			s := harness.Start(t)
			scenario.RequestLines(t, s.Dial(), "TOPIC CREATE orders partitions=3 storage="+store, "+OK orders")
			const n = 2000
			first, duplicates := scenario.PublishIDs(t, s, "orders", 0, n)
			if duplicates != 0 {
				t.Fatalf("%d of the first messages are duplicates", duplicates)
			}
			s.Kill()
			s.Restart()
			again, duplicates := scenario.PublishIDs(t, s, "orders", 0, n)
			if duplicates != n || fmt.Sprint(again) != fmt.Sprint(first) {
				t.Errorf("%d of %d retries are duplicates", duplicates, n)
			}
			if _, duplicates := scenario.PublishIDs(t, s, "orders", n/2, n); duplicates != n/2 {
				t.Errorf("%d duplicates, want %d", duplicates, n/2)
			}
		})
	}
}

// Earlier versions did not store duplicate.window, so the test removes that setting from the topic's metadata.
func TestTopicsOfEarlierVersionsStoreEveryRecord(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	scenario.RequestLines(t, s.Dial(), "TOPIC CREATE old", "+OK old")
	s.Term()
	forgetSetting(t, s.Data, "old", "duplicate.window")
	s.Restart()
	l := s.Dial()
	publish := "HPUB old 28 29\nNATS/1.0\r\nNats-Msg-Id: a\r\n\r\n1"
	scenario.RequestLines(t, l, publish, "+OK old/0@0 disk")
	scenario.RequestLines(t, l, publish, "+OK old/0@1 disk")
	l.Send("TOPIC INFO old\n")
	if head, info := l.Read(), l.Read(); !strings.Contains(info, `"duplicate.window":"0"`) {
		t.Errorf("the setting is not off: %s %s", head, info)
	}
	scenario.RequestLines(t, l, "TOPIC ALTER old duplicate.window=2m", "+OK old")
	scenario.RequestLines(t, l, publish, "+OK old/0@1 disk")
	scenario.RequestLines(t, l, "TOPIC CREATE new", "+OK new")
	scenario.RequestLines(t, l, strings.Replace(publish, "old", "new", 1), "+OK new/0@0 disk")
	scenario.RequestLines(t, l, strings.Replace(publish, "old", "new", 1), "+OK new/0@0 disk")
}

func forgetSetting(t *testing.T, data, topic, setting string) {
	t.Helper()
	store, err := embedded.Open(embedded.Options{Path: filepath.Join(data, "meta", "embedded.db"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	key := "/topics/" + topic
	e, err := store.Get(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	var stored map[string]any
	if err := json.Unmarshal(e.Value, &stored); err != nil {
		t.Fatal(err)
	}
	settings := stored["settings"].(map[string]any)
	if settings[setting] == nil {
		t.Fatalf("%v has no %s", settings, setting)
	}
	delete(settings, setting)
	value, err := json.Marshal(stored)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := store.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: key, Value: value}}}); err != nil {
		t.Fatal(err)
	}
}
