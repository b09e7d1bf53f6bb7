package dedup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

// replica is a log in memory with its tracker. Each batch has one record. Those at even offsets are numbered, and the
// others have an id.
type replica struct {
	*Tracker
	t        *testing.T
	batches  []record.Batch
	producer int64         // also part of the ids
	bytes    int64         // reported size
	read     int           // batches that were scanned
	recent   record.Offset // the first record that was written within the window
	fail     error
	gate     chan struct{} // if not nil, a scan waits for it before it returns
}

func newReplica(t *testing.T) *replica {
	r := &replica{t: t, Tracker: New(Options{
		Files: derived.Files{
			Name: storage.Partition{TopicID: fmt.Sprintf("%032d", 1)},
			Dir:  datadir.PartitionDir{FS: vfs.OS(), Path: t.TempDir()}, Logger: slog.New(slog.DiscardHandler),
		},
		Window:  func() time.Duration { return time.Minute },
		Timeout: time.Minute,
	})}
	t.Cleanup(r.Stop)
	r.current()
	return r
}

func (r *replica) End() record.Offset                              { return record.Offset(len(r.batches)) }
func (r *replica) Stats() logio.Stats                              { return logio.Stats{Confirmed: r.End(), Bytes: r.bytes} }
func (r *replica) WrittenSince(time.Time) record.Offset            { return r.recent }
func (r *replica) FirstSince(context.Context, int64) record.Offset { return r.End() }

func (r *replica) Scan(_ context.Context, from, end record.Offset, visit func(record.Batch)) error {
	for _, b := range r.batches[from:end] {
		r.read++
		visit(b)
	}
	if r.gate != nil {
		<-r.gate
	}
	return r.fail
}

func (r *replica) id(off record.Offset) []byte { return fmt.Append(nil, r.producer, off) }

func (r *replica) batch(off record.Offset) record.Batch {
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Headers: []record.Header{{Key: idHeader, Value: r.id(off)}}})
	b := builder.Finish(off, 0)
	if off%2 == 0 {
		b.SetProducer(r.producer, 0, int32(off/2))
	}
	return b
}

// grow appends up to end. Every hundredth batch begins a segment.
func (r *replica) grow(end record.Offset) {
	for r.End() < end {
		b := r.batch(r.End())
		r.batches = append(r.batches, b)
		r.Appended(r, b, Replicated, r.End()%100 == 0)
	}
}

func (r *replica) current() *State {
	r.t.Helper()
	s, err := r.Current(r)
	if err != nil {
		r.t.Fatal(err)
	}
	return s
}

// check compares the state with the log.
func (r *replica) check() {
	r.t.Helper()
	s, end := r.current(), r.End()
	for off := range end + 10 {
		s.Producers.BeginGroup()
		at, found := s.IDs.Find(msgid.Of(r.id(off)), time.Now())
		want := off < end
		if off%2 == 0 {
			v := s.Producers.Admit(r.batch(off), end)
			at, found, want = v.Original, v.Duplicate, want && off >= end-2*sequence.BatchesMax
		}
		if found != want || found && at != off {
			r.t.Fatalf("record %d of %d: found %t at %d", off, end, found, at)
		}
	}
}

func (r *replica) editNewest(edit func([]byte) []byte) {
	file := r.opt.Path("0")
	b, err := os.ReadFile(file)
	if err = errors.Join(err, os.WriteFile(file, edit(b), 0o644)); err != nil {
		r.t.Fatal(err)
	}
}

func TestRebuildBeginsAtNewestMatchingSnapshot(t *testing.T) {
	for _, row := range []struct {
		name   string
		change func(r *replica) // of a log with 304 batches, and snapshots at 200 and 300
		read   int              // without the batches that snapshots are compared with
	}{
		{"crash", func(*replica) {}, 4},
		{"clean stop", func(r *replica) { r.Save() }, 0},
		{"cut after the snapshots", func(r *replica) { r.batches = r.batches[:302] }, 2},
		{"cut between the snapshots", func(r *replica) { r.batches = r.batches[:250] }, 50},
		{"cut before the snapshots", func(r *replica) { r.batches = r.batches[:150] }, 150},
		{"rewritten", func(r *replica) {
			r.producer++
			for off := range r.End() {
				r.batches[off] = r.batch(off)
			}
		}, 304},
		{"same batch from another leader", func(r *replica) { r.batches[299].SetEpoch(1) }, 104},
		{"flipped bit", func(r *replica) { r.editNewest(func(b []byte) []byte { b[50] ^= 1; return b }) }, 104},
		{"empty file", func(r *replica) { r.editNewest(func([]byte) []byte { return nil }) }, 104},
		{"other version", func(r *replica) {
			r.editNewest(func(b []byte) []byte { b[7]++; binary.BigEndian.PutUint32(b, derived.Checksum(b)); return b })
		}, 104},
		{"topic created again", func(r *replica) { r.opt.Name.TopicID = "b" }, 304},
		{"other topics removed", func(r *replica) { _ = r.opt.Dir.Retain(map[string]bool{r.opt.Name.TopicID: true}) }, 4},
		{"removed", func(r *replica) { _ = r.opt.Dir.Retain(nil) }, 304},
		{"directory cannot be written", func(r *replica) { r.opt.Dir.Path = r.opt.Path("0"); r.grow(400) }, 400},
	} {
		t.Run(row.name, func(t *testing.T) {
			r := newReplica(t)
			r.grow(304)
			r.check()
			row.change(r)
			r.Drop()
			if r.check(); r.read < row.read || r.read > row.read+derived.Slots {
				t.Errorf("%d batches were read, want %d", r.read, row.read)
			}
		})
	}
}

func TestLargeLogWithoutSnapshotIsReadInPart(t *testing.T) {
	for recent, want := range map[record.Offset]int{80: 20, 30: 50} {
		r := newReplica(t)
		r.grow(80)
		r.Drop()
		r.bytes = 4 * tailBytes
		r.recent = recent
		r.current()
		if r.read != want {
			t.Errorf("with recent writes from %d on, %d of 80 batches were read, want %d", recent, r.read, want)
		}
	}
}

func TestFailedRebuildIsRetried(t *testing.T) {
	r := newReplica(t)
	r.grow(110)
	r.Drop()
	r.fail = errors.New("offline")
	if _, err := r.Current(r); !errors.Is(err, r.fail) {
		t.Errorf("got %v", err)
	}
	r.fail, r.read = nil, 0
	if r.check(); r.read != 11 {
		t.Errorf("%d batches were read", r.read)
	}
}

func TestRebuildFollowsChangesOfTheLog(t *testing.T) {
	for name, change := range map[string]func(*replica){
		"append": func(r *replica) { r.grow(30) },
		"cut":    func(r *replica) { r.batches = r.batches[:10]; r.Drop() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newReplica(t)
				r.grow(20)
				r.Drop()
				r.gate, r.opt.Timeout = make(chan struct{}), time.Second
				if err := r.Await(r, nil); !errors.Is(err, derived.ErrReading) {
					t.Errorf("got %v", err)
				}
				synctest.Wait()
				change(r)
				close(r.gate)
				r.check()
			})
		})
	}
}

func TestIDsAndProducersExpireSeparatelyAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t)
		r.grow(100)
		<-time.After(time.Minute)
		r.Drop()
		s := r.current()
		for _, producersLeft := range []bool{true, false} {
			due := r.IsDue()
			if r.Expire(); !due || r.IsDue() || !s.IDs.Due().IsZero() || s.Producers.Due().IsZero() == producersLeft {
				t.Errorf("due %t; ids last until %v, producers until %v", due, s.IDs.Due(), s.Producers.Due())
			}
			<-time.After(sequence.Lifetime - time.Minute)
		}
	})
}

func TestKeepIDsContinuesAfterATimeoutAndAFullDisk(t *testing.T) {
	r := newReplica(t)
	disk := faultfs.New(vfs.OS())
	r.opt.Dir.FS = disk
	r.grow(20)
	keep := func(to record.Offset, wantErr error, wantIDs int) {
		t.Helper()
		err := r.KeepIDs(t.Context(), r, to)
		saved, _ := os.ReadFile(r.trimmedFile())
		if !errors.Is(err, wantErr) || len(saved) != wantIDs*entryBytes {
			t.Fatalf("got %v and %d bytes, want %v and %d ids", err, len(saved), wantErr, wantIDs)
		}
	}
	r.fail = context.DeadlineExceeded
	keep(10, r.fail, 5)
	r.fail = nil
	disk.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, ""), Short: 2 * entryBytes, Err: syscall.ENOSPC})
	keep(20, syscall.ENOSPC, 5)
	keep(20, nil, 10)
}

func TestKeepIDsBeginsAgainAfterAConcurrentDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t)
		r.grow(20)
		r.gate = make(chan struct{})
		first := make(chan error)
		go func() { first <- r.KeepIDs(t.Context(), r, 10) }()
		synctest.Wait()
		r.Drop()
		close(r.gate)
		err := <-first
		r.read = 0
		if err := errors.Join(err, r.KeepIDs(t.Context(), r, 10)); err != nil || r.read != 10 {
			t.Errorf("%d of 10 batches were read again; %v", r.read, err)
		}
	})
}
