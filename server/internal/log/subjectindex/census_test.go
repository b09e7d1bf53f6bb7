package subjectindex

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

// Trim keeps all records, so that only the removals hide them.
func (*memoryLog) Trim(context.Context, record.Offset) (record.Offset, error) { return 0, nil }

// openLimited returns an empty partition whose records can be removed.
func openLimited(t *testing.T, id partition.ID, rules limits.Rules) *commitlog.Partition {
	p := commitlog.Open(storage.Partition{Topic: "sensors", TopicID: "one", ID: id}, &memoryLog{}, commitlog.Options{
		PublishTimeout: time.Minute, Logger: quiet, Removals: datadir.PartitionDir{FS: vfs.OS(), Path: t.TempDir()},
		Set: commitlog.Settings{MessageBytes: 1 << 20, RecordsSubjects: true, Limits: &rules},
	})
	t.Cleanup(func() { p.Close(errcode.New(errcode.ShuttingDown, "", "")) })
	return p
}

func remove(t *testing.T, p *commitlog.Partition, offsets ...record.Offset) {
	t.Helper()
	if err := p.Remove(t.Context(), offsets); err != nil {
		t.Fatal(err)
	}
}

func TestCountSubjectsEqualsARecountAfterRemovals(t *testing.T) {
	for seed, rules := range []limits.Rules{{}, {}, {MaxMsgs: 70}, {PerSubject: 2}} {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		set := newTestSet(t.TempDir())
		set.records = 64
		parts := []*commitlog.Partition{openLimited(t, 0, rules), openLimited(t, 1, rules)}[:1+seed%2]
		written := make([][]string, len(parts))
		for step := range 100 {
			id := random.IntN(len(parts))
			batch := make([]string, 1+random.IntN(20))
			for i := range batch {
				batch[i] = fmt.Sprintf("a.%d", random.IntN(1+random.IntN(90)))
			}
			publish(t, parts[id], batch...)
			written[id] = append(written[id], batch...)
			if step%3 == 0 {
				offsets := make([]record.Offset, random.IntN(90))
				for i := range offsets {
					offsets[i] = record.Offset(len(written[id]) - 1 - random.IntN(1+random.IntN(len(written[id]))))
				}
				remove(t, parts[id], offsets...)
			}
			want := make(map[string]bool)
			for id, subjects := range written {
				for off, subject := range subjects {
					if !parts[id].Removed().Has(record.Offset(off)) {
						want[subject] = true
					}
				}
			}
			if n, _, err := set.CountSubjects(t.Context(), parts); err != nil || n != len(want) {
				t.Fatalf("seed %d, step %d: got %d subjects and %v, want %d", seed, step, n, err, len(want))
			}
		}
	}
}

func TestCountSubjectsReadsOldRangesOnlyOnce(t *testing.T) {
	log, dir := &memoryLog{}, t.TempDir()
	parts := []*commitlog.Partition{openPartition(t, log)}
	set := newTestSet(dir)
	set.records = 4
	publish(t, parts[0], "a", "b", "c", "b", "d", "e", "f", "g", "h")
	if n, _, err := set.CountSubjects(t.Context(), parts); err != nil || n != 8 {
		t.Fatalf("got %d subjects and %v", n, err)
	}
	publish(t, parts[0], "c", "i")
	if _, err := set.Of(parts[0]).catchUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	log.fail(errors.New("read again"))
	log.trim(3)
	if n, _, err := set.CountSubjects(t.Context(), parts); err != nil || n != 8 {
		t.Errorf("got %d subjects and %v", n, err)
	}
}
