package backup

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// expectKeys compares the newest values in partition 0 of a topic.
func (s *site) expectKeys(topic string, want map[string]string) {
	s.t.Helper()
	got := map[string]string{}
	for _, r := range s.read(topic)[0] {
		if got[string(r.Key)] = string(r.Value); r.Value == nil {
			delete(got, string(r.Key))
		}
	}
	if !maps.Equal(got, want) {
		s.t.Fatalf("topic %s has %v, want %v", topic, got, want)
	}
}

// set publishes pairs such as "a=1" to the topic t. A key alone is a tombstone.
func (s *site) set(pairs string) {
	s.t.Helper()
	for pair := range strings.FieldsSeq(pairs) {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			value = "--null"
		}
		s.run(fmt.Sprintf("trunkline pub t --key %s %s", key, value), 0)
	}
}

// compactTo runs the cleaner until the topic t has that many records.
func (s *site) compactTo(records int) {
	s.t.Helper()
	harness.Eventually(s.t, "the cleaner has removed the records", func() bool {
		s.run("trunkline topic compact t", 0)
		return len(s.read("t")[0]) == records
	})
}

func TestRunsOfACompactedTopicNeverBringAKeyBack(t *testing.T) {
	from, to, dir := pair(t)
	restored := func(want map[string]string) {
		t.Helper()
		to.run("trunkline restore "+dir, 0)
		to.expectKeys("t", want)
		to.run("trunkline topic rm t", 0)
	}
	from.run("trunkline topic create t --set cleanup=compact", 0)
	from.set("a=1 b=1 c=1")
	from.summary("trunkline backup " + dir)

	from.set("c=2 b d=1") // the last batch of the first run goes
	from.compactTo(4)
	if sum := from.summary("trunkline backup " + dir); sum.Records != 3 || len(sum.Notes) > 0 {
		t.Errorf("the second run is %+v", sum)
	}
	restored(map[string]string{"a": "1", "c": "2", "d": "1"})

	from.set("a e=1")
	from.run("trunkline topic alter t --set compact.tombstones=0", 0)
	from.compactTo(3)
	from.run("trunkline topic alter t --set cleanup=delete --set compact.tombstones=1d", 0)
	if sum := from.summary("trunkline backup " + dir); sum.Records != 3 || len(sum.Notes) > 0 {
		t.Errorf("the third run is %+v", sum)
	}
	restored(map[string]string{"c": "2", "d": "1", "e": "1"})

	if _, err := from.Command(patient(t), "BACKUP TOPICS", nil); !errors.Is(err, trunkline.ErrNotSupported) {
		t.Errorf("an earlier client gets %v", err)
	}
	for _, request := range []string{"BACKUP LOG id", "BACKUP READ id 0 -1", "BACKUP TOPICS all"} {
		if _, err := from.Command(patient(t), request, nil); !errors.Is(err, errcode.Of(errcode.BadArgs)) {
			t.Errorf("%s gets %v", request, err)
		}
	}
}

func TestBackupIncludesKeyReplacedDuringTheRun(t *testing.T) {
	t.Parallel()
	source := harness.Start(t)
	from, to, dir := connect(t, source.Client), connect(t, harness.Start(t).Client), t.TempDir()
	from.run("trunkline topic create t --set cleanup=compact", 0)
	from.set("a=1 b=1")
	from.run("trunkline backup "+dir+" -s "+intercept(t, source.Client, "BACKUP READ", func() bool {
		from.set("a=2")
		from.compactTo(2)
		return false
	}), 0)
	to.run("trunkline restore "+dir, 0)
	to.expectKeys("t", map[string]string{"a": "2", "b": "1"})
}

func TestTombstonePurgedDuringARunDeletesItsKey(t *testing.T) {
	t.Parallel()
	source := harness.Start(t)
	from, to, dir := connect(t, source.Client), connect(t, harness.Start(t).Client), t.TempDir()
	from.run("trunkline topic create t --set cleanup=compact", 0)
	from.set("a=1 b=1")
	from.summary("trunkline backup " + dir)
	from.set("a c=1")
	from.run("trunkline backup "+dir+" -s "+intercept(t, source.Client, "BACKUP READ", func() bool {
		from.run("trunkline topic alter t --set compact.tombstones=0", 0)
		from.compactTo(2)
		return false
	}), 0)
	to.run("trunkline restore "+dir, 0)
	to.expectKeys("t", map[string]string{"b": "1", "c": "1"})
}

func TestDeletedKeyStaysDeletedIfTheServerLosesTheCleanersFiles(t *testing.T) {
	t.Parallel()
	for _, cleanedAgain := range []bool{false, true} {
		source, to, dir := harness.Start(t), connect(t, harness.Start(t).Client), t.TempDir()
		from := connect(t, source.Client)
		from.run("trunkline topic create t --set cleanup=compact --set compact.tombstones=0", 0)
		from.set("a=1 b=1")
		from.summary("trunkline backup " + dir)
		from.set("b c=1")
		from.compactTo(2)
		source.Kill()
		must(t, os.RemoveAll(filepath.Join(source.Data, "cleaner")))
		source.Restart()
		if from = connect(t, source.Client); cleanedAgain {
			from.compactTo(2)
		}
		from.summary("trunkline backup " + dir)
		to.run("trunkline restore "+dir, 0)
		to.expectKeys("t", map[string]string{"a": "1", "c": "1"})
	}
}
