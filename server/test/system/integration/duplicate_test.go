package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// publishIDs publishes a message for each id and returns the sequence numbers and how many were duplicates.
func publishIDs(t *testing.T, s *harness.Server, topic string, first, n int) (at []uint64, duplicates int) {
	t.Helper()
	js, err := jetstream.New(connectNATS(t, s))
	if err != nil {
		t.Fatal(err)
	}
	futures := make([]jetstream.PubAckFuture, n)
	for i := range futures {
		id := fmt.Sprint("id-", first+i)
		if futures[i], err = js.PublishAsync(topic, []byte(id), jetstream.WithMsgID(id), jetstream.WithStallWait(harness.Patience)); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	for _, f := range futures {
		select {
		case ack := <-f.Ok():
			at = append(at, ack.Sequence)
			if ack.Duplicate {
				duplicates++
			}
		case err := <-f.Err():
			t.Fatal(err)
		case <-ctx.Done():
			t.Fatal("no acknowledgement")
		}
	}
	return at, duplicates
}

func TestRetryAfterTheServerWasKilledIsADuplicate(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"filelog", "archive"} {
		t.Run(store, func(t *testing.T) {
			s := harness.Start(t)
			hears(t, s.Dial(), "TOPIC CREATE orders partitions=3 storage="+store, "+OK orders")
			const n = 2000
			first, duplicates := publishIDs(t, s, "orders", 0, n)
			if duplicates != 0 {
				t.Fatalf("%d of the first messages are duplicates", duplicates)
			}
			s.Kill()
			s.Restart()
			again, duplicates := publishIDs(t, s, "orders", 0, n)
			if duplicates != n || fmt.Sprint(again) != fmt.Sprint(first) {
				t.Errorf("%d of %d retries are duplicates", duplicates, n)
			}
			if _, duplicates := publishIDs(t, s, "orders", n/2, n); duplicates != n/2 {
				t.Errorf("%d duplicates, want %d", duplicates, n/2)
			}
		})
	}
}

func TestConcurrentPublishersOfOneIDStoreItOnce(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	hears(t, s.Dial(), "TOPIC CREATE orders", "+OK orders")
	const n, publishers = 3000, 4
	all := make([][]uint64, publishers)
	duplicates := make([]int, publishers)
	var wg sync.WaitGroup
	for i := range publishers {
		wg.Go(func() { all[i], duplicates[i] = publishIDs(t, s, "orders", 0, n) })
	}
	wg.Wait()
	total := 0
	for i := range all {
		total += duplicates[i]
		if fmt.Sprint(all[i]) != fmt.Sprint(all[0]) {
			t.Errorf("publisher %d got other positions", i)
		}
	}
	if total != n*(publishers-1) {
		t.Errorf("%d duplicates, want %d", total, n*(publishers-1))
	}
}

// TestTopicsOfEarlierVersionsStoreEveryRecord takes the setting out of the metadata, where earlier versions did not write it.
func TestTopicsOfEarlierVersionsStoreEveryRecord(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	hears(t, s.Dial(), "TOPIC CREATE old", "+OK old")
	s.Term()
	forgetSetting(t, s.Data, "old", "duplicate.window")
	s.Restart()
	l := s.Dial()
	publish := "HPUB old 28 29\nNATS/1.0\r\nNats-Msg-Id: a\r\n\r\n1"
	hears(t, l, publish, "+OK old/0@0 disk")
	hears(t, l, publish, "+OK old/0@1 disk")
	l.Send("TOPIC INFO old\n")
	if head, info := l.Read(), l.Read(); !strings.Contains(info, `"duplicate.window":"0"`) {
		t.Errorf("the setting is not off: %s %s", head, info)
	}
	hears(t, l, "TOPIC ALTER old duplicate.window=2m", "+OK old")
	hears(t, l, publish, "+OK old/0@1 disk")
	hears(t, l, "TOPIC CREATE new", "+OK new")
	hears(t, l, strings.Replace(publish, "old", "new", 1), "+OK new/0@0 disk")
	hears(t, l, strings.Replace(publish, "old", "new", 1), "+OK new/0@0 disk")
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
