package filelog_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagetest"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

func TestDamageWithRecordsAfterItIsQuarantined(t *testing.T) {
	for name, spoil := range map[string]func(t *testing.T, dir string){
		"a flipped bit":     func(t *testing.T, dir string) { damage(t, segmentFile(dir, 2)) },
		"in the first":      func(t *testing.T, dir string) { damage(t, segmentFile(dir, 0)) },
		"a missing segment": func(t *testing.T, dir string) { remove(t, segmentFile(dir, 2)) },
		"an empty segment":  func(t *testing.T, dir string) { truncate(t, segmentFile(dir, 2), 0) },
		"a short segment":   func(t *testing.T, dir string) { truncate(t, segmentFile(dir, 2), 70) },
		"a segment twice": func(t *testing.T, dir string) {
			b, err := os.ReadFile(segmentFile(dir, 2))
			if err != nil {
				t.Fatal(err)
			}
			write(t, segmentFile(dir, 2), string(b)+string(storagetest.Batch(3, 1, 7, "other")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := newStore(t, dir, nil)
			threeSegments(t, s)
			s = restart(t, s, dir, nil)
			spoil(t, dir)
			before := names(t, partDir(dir))
			ctx := context.Background()
			for range 2 {
				_, err := s.Open(ctx, storagetest.Recover(storagetest.Part(), "next"))
				if !errors.Is(err, storage.ErrQuarantined) || errors.Is(err, storage.ErrDataMissing) {
					t.Errorf("open: %v", err)
				}
			}
			s = newStore(t, dir, nil) // it is not forgotten with the process
			for _, r := range []storage.OpenRequest{
				storagetest.Recover(storagetest.Part(), "next"), storagetest.Creating(storagetest.Part(), "next"),
			} {
				if _, err := s.Open(ctx, r); !errors.Is(err, storage.ErrQuarantined) {
					t.Errorf("open in the next life: %v", err)
				}
			}
			aside := filepath.Join(dir, "quarantine", "orders-2."+storagetest.Part().TopicID)
			for _, n := range before {
				if !exists(filepath.Join(aside, n)) && !strings.HasSuffix(n, ".spare") {
					t.Errorf("%s did not come along", n)
				}
			}
			if why, err := os.ReadFile(filepath.Join(aside, "quarantine-reason")); err != nil || !strings.Contains(string(why), "offset") {
				t.Errorf("reason %q, %v", why, err)
			}
			if exists(partDir(dir)) {
				t.Error("it is still under logs/")
			}
			other := storagetest.Part()
			other.ID = 3
			storagetest.NewWriter(t, s, storagetest.Creating(other, "next"))
		})
	}
}

func TestOperatorPutsAQuarantinedPartitionBack(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	threeSegments(t, s)
	s = restart(t, s, dir, nil)
	damage(t, segmentFile(dir, 2))
	if _, err := s.Open(context.Background(), storagetest.Recover(storagetest.Part(), "next")); !errors.Is(err, storage.ErrQuarantined) {
		t.Fatalf("open: %v", err)
	}
	aside := filepath.Join(dir, "quarantine", "orders-2."+storagetest.Part().TopicID)
	damage(t, filepath.Join(aside, kafkalog.SegmentName(2))) // the same bit again: repaired
	if err := os.Rename(aside, partDir(dir)); err != nil {
		t.Fatal(err)
	}
	_, opened := storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "next"))
	if opened.Lease.Next != 4 || opened.Cut != nil {
		t.Errorf("opened %+v", opened)
	}
}

// The error must name the newest quarantined directory as the one to repair. After several restarts, the repaired
// directory must still open with its earlier log start.
func TestPartitionQuarantinedTwiceKeepsLogStart(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	threeSegments(t, s)
	ctx := context.Background()
	if _, err := s.Trim(ctx, storage.TrimRequest{Partition: storagetest.Part(), Instance: "core", LogStart: 1}); err != nil {
		t.Fatal(err)
	}
	aside := filepath.Join(dir, "quarantine", "orders-2."+storagetest.Part().TopicID)
	if err := os.Mkdir(aside, 0o700); err != nil { // an earlier one
		t.Fatal(err)
	}
	s = restart(t, s, dir, nil)
	damage(t, segmentFile(dir, 2))
	for range 3 {
		_, err := s.Open(ctx, storagetest.Recover(storagetest.Part(), "next"))
		if !errors.Is(err, storage.ErrQuarantined) || !strings.Contains(err.Error(), filepath.Base(aside)+".2 --to logs/orders-2`") {
			t.Fatalf("open: %v", err)
		}
		stop(t, s)
		s = newStore(t, dir, nil)
	}
	remove(t, aside) // an operator's broom
	stop(t, s)
	s = newStore(t, dir, nil)
	damage(t, filepath.Join(aside+".2", kafkalog.SegmentName(2))) // the same bit again: repaired
	if err := os.Rename(aside+".2", partDir(dir)); err != nil {
		t.Fatal(err)
	}
	if _, opened := storagetest.NewWriter(t, s, storagetest.Recover(storagetest.Part(), "next")); opened.LogStart != 1 || opened.Lease.Next != 4 {
		t.Errorf("opened %+v", opened)
	}
}

// TestMissingSegmentIsDetected removes a segment below the recovery point, where recovery scans nothing. The gap is
// accepted only in an adopted log, which may have been compacted.
func TestMissingSegmentIsDetected(t *testing.T) {
	for _, adopted := range []bool{false, true} {
		dir := t.TempDir()
		s := newStore(t, dir, nil)
		threeSegments(t, s)
		stop(t, s)
		remove(t, segmentFile(dir, 2))
		if adopted { // compaction may have taken it
			write(t, filepath.Join(partDir(dir), kafkalog.AdoptedBelowName), string(kafkalog.AppendAdoptedBelow(nil, 3)))
		}
		_, err := newStore(t, dir, nil).Open(context.Background(), storagetest.Recover(storagetest.Part(), "next"))
		if errors.Is(err, storage.ErrQuarantined) == adopted || adopted && err != nil {
			t.Errorf("adopted %v: %v", adopted, err)
		}
	}
}

// A new topic of the same name must not inherit the log start of the deleted partition.
func TestDeleteOfQuarantinedPartitionRemovesItsLogStart(t *testing.T) {
	dir := t.TempDir()
	s := newStore(t, dir, nil)
	threeSegments(t, s)
	ctx := context.Background()
	if _, err := s.Trim(ctx, storage.TrimRequest{Partition: storagetest.Part(), Instance: "core", LogStart: 1}); err != nil {
		t.Fatal(err)
	}
	s = restart(t, s, dir, nil)
	damage(t, segmentFile(dir, 2))
	if _, err := s.Open(ctx, storagetest.Recover(storagetest.Part(), "next")); !errors.Is(err, storage.ErrQuarantined) {
		t.Fatalf("open: %v", err)
	}
	if err := s.Delete(ctx, storagetest.Part()); err != nil {
		t.Fatal(err)
	}
	stop(t, s)
	newStore(t, dir, nil)
	if text, err := os.ReadFile(checkpointFile(dir, logStart)); err != nil || string(text) != "0\n0\n" {
		t.Errorf("%s is %q, %v", logStart, text, err)
	}
}
