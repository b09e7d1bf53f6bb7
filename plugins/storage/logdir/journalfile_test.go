package logdir_test

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

// wantJournal checks the size of the journal, and that it takes the next write group.
func (s *simulation) wantJournal(bytes int64) {
	s.t.Helper()
	if info, err := s.disk.Stat(simulatedJournal); err != nil || info.Size != bytes {
		s.t.Fatalf("the journal has %d bytes, want %d; %v", info.Size, bytes, err)
	}
	s.fs.Forget()
	s.write(1, 1)
	s.wantCalls("syncs of the journal", journalSyncs, 1)
	s.wantCalls("syncs of segments", segmentSyncs, 0)
}

// fillHalf writes just enough to fill a half of a journal of this size.
func (s *simulation) fillHalf(fileBytes int) {
	if !s.dir.JournalAccepts() {
		s.write(logdir.CreateAfter, 1)
	}
	s.write(7, fileBytes/16)
}

func growingJournal(bytes int) logdir.JournalOptions {
	return logdir.JournalOptions{Bytes: bytes, BytesMax: func() int { return bytes * (journal.FileBytesMax / journal.FileBytes) }}
}

func TestLoneLogGetsAJournalAfterSomeGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t, 1, logdir.JournalOptions{})
		for range 2 {
			s.write(logdir.CreateAfter-1, 1)
			if _, err := s.disk.Stat(simulatedJournal); err == nil {
				t.Error("the journal exists too early")
			}
			s.write(1, 1)
			s.wantJournal(journal.FileBytes)
			<-time.After(2 * time.Minute) // the idle journal is removed
		}
	})
}

func TestFullJournalGrowsIfItCan(t *testing.T) {
	const small = 1 << 18
	for name, row := range map[string]struct {
		allocateErr, markErr error
		bytes                int64
	}{
		"it grows":             {bytes: small * journal.FileBytesMax / journal.FileBytes},
		"the allocation fails": {allocateErr: syscall.ENOSPC, bytes: small},
		"the mark fails":       {markErr: syscall.EIO, bytes: small},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				options := growingJournal(small)
				options.Mark = failAtGrowth(row.markErr)
				s := simulate(t, 1, options)
				if row.allocateErr != nil {
					s.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Allocate, journal.Name+vfs.TmpSuffix), Err: row.allocateErr})
				}
				s.fillHalf(small)
				s.fillHalf(small) // a failed attempt is not repeated at once
				s.wantJournal(row.bytes)
				s.losePower()
			})
		})
	}
}

func TestJournalGrowsOnlyIfCheckpointsAreCostly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small = 1 << 18
		s := simulate(t, 20, growingJournal(small))
		writeTo := func(logs []*logdir.Log) {
			for i := range 400 {
				mustAdd(t, logs[i%len(logs)], strings.Repeat("v", 1000))
				synctest.Wait()
			}
		}
		writeTo(s.logs[:2])
		s.wantJournal(small)
		writeTo(s.logs)
		s.wantJournal(small * journal.FileBytesMax / journal.FileBytes)
		s.losePower()
	})
}

func TestFailedGrowthIsRetriedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small = 1 << 18
		options := growingJournal(small)
		options.Mark = failAtGrowth(syscall.EIO)
		s := simulate(t, 1, options)
		s.fillHalf(small)
		<-time.After(logdir.GrowthRetryAfter)
		s.fillHalf(small)
		s.wantJournal(small * journal.FileBytesMax / journal.FileBytes)
		s.losePower()
	})
}

// Earlier versions cannot read a grown journal, so they must keep refusing the directory.
func TestGrownJournalStaysMarkedIfItCannotBeTruncated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small = 1 << 18
		var marked atomic.Bool
		options := growingJournal(small)
		options.Mark = func(inUse bool) error {
			marked.Store(inUse)
			return nil
		}
		s := simulate(t, 1, options)
		s.fillHalf(small)
		truncations := faultfs.On(faultfs.Truncate, journal.Name)
		s.fs.Inject(faultfs.Fault{Match: truncations, Err: syscall.EIO})
		<-time.After(2 * time.Minute) // the journal is idle
		s.wantCalls("truncations", truncations, 1)
		if !marked.Load() {
			t.Error("the mark was removed")
		}
		s.losePower()
	})
}

func TestCheckpointsAreRareWhileWritesContinue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t, 1, logdir.JournalOptions{Bytes: 1 << 16})
		s.write(logdir.CreateAfter, 1)
		s.fs.Forget()
		<-time.After(time.Second / 2) // a write at the instant of a checkpoint may cause a second sync
		for range logdir.CheckpointAfter/time.Second + 10 {
			<-time.After(time.Second)
			s.write(1, 1)
		}
		s.wantCalls("syncs of the segment during the writes", segmentSyncs, 1)
		<-time.After(7 * time.Second)
		s.wantCalls("syncs of the segment after a pause", segmentSyncs, 2)
	})
}

func TestRetentionCountsFromTheWriteAndNotFromTheCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t, 1, logdir.JournalOptions{Bytes: 1 << 16})
		l := s.logs[0]
		s.write(2*logdir.CreateAfter, 1)
		<-time.After(10 * time.Second)
		noError(t, l.Roll(t.Context()))
		if start, err := l.Expire(t.Context(), 11*time.Second, -1, l.End()); err != nil || start != 0 {
			t.Errorf("within the retention, the log starts at %d: %v", start, err)
		}
		if start, err := l.Expire(t.Context(), 9*time.Second, -1, l.End()); err != nil || start != l.End() {
			t.Errorf("after the retention, the log starts at %d: %v", start, err)
		}
	})
}

func TestFullDiskGetsTheSpaceOfAGrownJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small = 1 << 18
		options := growingJournal(small)
		options.Mark = func(inUse bool) error {
			if !inUse {
				return syscall.ENOSPC
			}
			return nil
		}
		s := simulate(t, 1, options)
		s.fillHalf(small)
		s.disk.free.Store(0)
		<-time.After(5 * time.Second)
		if info, err := s.disk.Stat(simulatedJournal); err != nil || info.Size != journal.HeaderBytes {
			t.Errorf("the journal has %d bytes: %v", info.Size, err)
		}
		s.losePower()
	})
}

func TestGrownJournalStaysWithinItsShareOfTheFreeSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small = 2 << 20
		s := simulate(t, 1, growingJournal(small))
		s.disk.free.Store(200 << 20)
		s.fillHalf(small)
		s.wantJournal(8 << 20)

		s.disk.free.Store(40 << 20)
		<-time.After(logdir.CheckpointAfter + time.Second)
		s.fillHalf(small)
		s.wantJournal(small)
		s.losePower()
	})
}

// failAtGrowth returns a Mark whose second call returns err. The first call is for the small journal.
func failAtGrowth(err error) func(bool) error {
	var calls atomic.Int32
	return func(bool) error {
		if calls.Add(1) == 2 {
			return err
		}
		return nil
	}
}
