package logdir_test

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

const simulatedJournal = "/data/logs/" + journal.Name

var (
	journalWrites = faultfs.On(faultfs.Write, journal.Name)
	journalSyncs  = faultfs.On(faultfs.Sync, journal.Name)
	segmentSyncs  = faultfs.On(faultfs.Sync, "*.log")
)

// gatedDisk reports the free space that a test sets, and can delay a write of the journal.
type gatedDisk struct {
	*crashfs.FS
	free    atomic.Int64
	armed   atomic.Bool // the next write waits for its outcome
	outcome chan error
}

func (d *gatedDisk) Volume(string) (vfs.Volume, error) {
	return vfs.Volume{Size: 1 << 40, Free: d.free.Load()}, nil
}

func (d *gatedDisk) Open(path string, flag vfs.Flag) (vfs.File, error) {
	file, err := d.FS.Open(path, flag)
	if err == nil && path == simulatedJournal {
		file = gatedFile{file, d}
	}
	return file, err
}

type gatedFile struct {
	vfs.File
	disk *gatedDisk
}

func (f gatedFile) WriteAt(b []byte, position int64) (int, error) {
	if f.disk.armed.Swap(false) {
		if err := <-f.disk.outcome; err != nil {
			return 0, err
		}
	}
	return f.File.WriteAt(b, position)
}

// simulation is a bench with a journal on a simulated disk. It runs under synctest.
type simulation struct {
	*bench
	disk *gatedDisk
	logs []*logdir.Log
}

func simulateOn(t *testing.T, files *crashfs.FS, o logdir.JournalOptions) *simulation {
	disk := &gatedDisk{FS: files, outcome: make(chan error)}
	disk.free.Store(1 << 40)
	b := &bench{t: t, data: "/data", fs: faultfs.New(disk)}
	o.GroupMax = 1 << 20
	b.startWithJournal(o, nil)
	b.restartStore()
	return &simulation{bench: b, disk: disk}
}

// simulate creates logs with one record each, because the first write group of a segment never uses the journal.
func simulate(t *testing.T, logs int, o logdir.JournalOptions) *simulation {
	s := simulateOn(t, crashfs.New(crashfs.Options{}), o)
	s.logs = s.openMany(logs, true, logdir.Settings{SegmentBytes: roomy})
	for _, l := range s.logs {
		mustAdd(t, l, "first")
	}
	return s
}

// write appends write groups to the first log, and waits for the background work after each group.
func (s *simulation) write(groups, valueBytes int) {
	s.t.Helper()
	for range groups {
		mustAdd(s.t, s.logs[0], strings.Repeat("v", valueBytes))
		synctest.Wait()
	}
}

// writeDuringAFlush appends to each log while the flush of the first log waits for disk.outcome.
func (s *simulation) writeDuringAFlush(valueBytes int) <-chan error {
	s.write(logdir.CreateAfter, 1)
	s.fs.Forget()
	s.disk.armed.Store(true)
	results := make(chan error, len(s.logs))
	for _, l := range s.logs {
		go func() { results <- add(l, strings.Repeat("v", valueBytes)) }()
		synctest.Wait()
	}
	if len(results) > 0 {
		s.t.Error("an append has returned before its flush")
	}
	return results
}

func (s *simulation) wantCalls(what string, match func(faultfs.Call) bool, count int) {
	s.t.Helper()
	if calls := s.fs.Calls(match); len(calls) != count {
		s.t.Errorf("want %d %s, got %v", count, what, calls)
	}
}

// losePower discards the unsynced writes, checks that a restart finds all records, and returns the restarted bench.
func (s *simulation) losePower() *simulation {
	s.t.Helper()
	var before [][]string
	for _, l := range s.logs {
		before = append(before, read(s.t, l, 0))
	}
	next := simulateOn(s.t, s.disk.Crash(crashfs.Nothing), logdir.JournalOptions{Marked: true})
	for i, l := range next.openMany(len(s.logs), false, logdir.Settings{SegmentBytes: roomy}) {
		if !slices.Equal(read(s.t, l, 0), before[i]) {
			s.t.Errorf("log %d differs after a power loss, and has %d of %d records", i, l.End(), len(before[i]))
		}
	}
	return next
}

func TestWaitingLogsShareOneWriteAndOneSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t, 10, logdir.JournalOptions{Bytes: 1 << 16})
		results := s.writeDuringAFlush(1000)
		s.disk.outcome <- nil
		for range s.logs {
			noError(t, <-results)
		}
		s.wantCalls("writes of the journal", journalWrites, 2)
		s.wantCalls("syncs of the journal", journalSyncs, 2)
		s.wantCalls("syncs of segments", segmentSyncs, 0)
		s.losePower()
	})
}

func TestAppendsWaitWhileTheNextFlushIsFull(t *testing.T) {
	const valueBytes = logdir.FlushBytesMax / 6
	for name, failure := range map[string]error{"the flush succeeds": nil, "the flush fails": syscall.EIO} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulate(t, 10, logdir.JournalOptions{Bytes: 4 * logdir.FlushBytesMax})
				results := s.writeDuringAFlush(valueBytes)
				s.disk.outcome <- failure
				for range s.logs {
					if err := <-results; failure == nil {
						noError(t, err)
					} else if !errors.Is(err, logio.ErrUnknown) {
						t.Errorf("an append returns %v", err)
					}
				}
				if failure != nil {
					s.wantCalls("writes of the journal", journalWrites, 1)
					return
				}
				s.wantCalls("oversized flushes", func(c faultfs.Call) bool { return c.Len > logdir.FlushBytesMax+valueBytes }, 0)
				s.wantCalls("syncs of segments", segmentSyncs, 0)
				s.losePower()
			})
		})
	}
}

func TestHangingWriteOfTheJournalIsAFrozenDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t, 1, logdir.JournalOptions{Bytes: 1 << 16})
		results := s.writeDuringAFlush(1)
		<-time.After(15 * time.Second)
		if err := s.dir.Frozen(); !errors.Is(err, logdir.ErrFrozen) {
			t.Errorf("during the write: %v", err)
		}
		s.disk.outcome <- nil
		noError(t, <-results)
		<-time.After(2 * time.Second)
		noError(t, s.dir.Frozen())
	})
}

func TestFlushesWriteWholeBlocksWithoutEntriesOfEarlierFlushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t, 1, logdir.JournalOptions{Bytes: 1 << 16})
		s.write(logdir.CreateAfter, 1)
		for range 3 { // the first half is used twice
			for n := 1; n <= 50; n++ {
				s.write(1, n*37%300)
				content, err := vfs.ReadFile(s.disk, simulatedJournal)
				noError(t, err)
				if entries, err := journal.Parse(content); err != nil || len(entries) != n {
					t.Fatalf("%d entries after %d write groups; %v", len(entries), n, err)
				}
			}
			s.dir.CheckpointWith(func() {})
		}
		s.wantCalls("unaligned writes", func(c faultfs.Call) bool {
			return journalWrites(c) && (c.Off%vfs.BlockBytes != 0 || c.Len%vfs.BlockBytes != 0)
		}, 0)
	})
}
