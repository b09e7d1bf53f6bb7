package logdir_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

func TestJournalTakesEntriesDuringACheckpoint(t *testing.T) {
	b := journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true, Bytes: 1 << 16}, nil)
	b.restartStore()
	l := b.open(true, 1<<20)
	eventually(t, "the journal has entries", func() bool {
		mustAdd(t, l, "v")
		return len(b.journalEntries()) > 0
	})
	b.end() // no other checkpoint
	mustAdd(t, l, "older")
	before := len(b.journalEntries())
	b.dir.CheckpointWith(func() {
		err := add(l, "newer")
		if got := len(b.journalEntries()); err != nil || got != before+1 {
			t.Errorf("%d entries after %d; %v", got, before, err)
		}
	})
	if left := b.journalEntries(); len(left) != 1 || !bytes.Contains(left[0].Batches, []byte("newer")) {
		t.Errorf("the checkpoint has left %+v", left)
	}
}

func TestFailedCheckpointKeepsBothHalvesForTheReplay(t *testing.T) {
	b := journalBench(t, t.TempDir(), logdir.JournalOptions{Eager: true, Bytes: 1 << 16}, nil)
	b.restartStore()
	l := b.open(true, 1<<20)
	var values []string
	more := func() bool {
		values = append(values, fmt.Sprint("value ", len(values)))
		if err := add(l, values[len(values)-1]); err != nil {
			t.Error(err)
		}
		return len(b.journalEntries()) > 0
	}
	eventually(t, "the journal has entries", more)
	b.end()
	b.stopStore()
	more()
	first := b.journalEntries()[0]
	b.dir.CheckpointWith(func() {
		more()
		b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, journal.Name), Err: syscall.EIO})
	})
	if b.dir.Healthy() == nil || b.dir.JournalAccepts() {
		t.Error("the directory still takes records")
	}
	_ = b.dir.Close()
	if err := os.Truncate(filepath.Join(b.data, "logs", first.Path()), first.Position); err != nil {
		t.Fatal(err)
	}
	next := journalBench(t, b.data, logdir.JournalOptions{Marked: true}, nil)
	next.restartStore()
	if got := read(t, next.open(false, 1<<20), 0); !slices.Equal(got, values) {
		t.Errorf("read %q, want %q", got, values)
	}
}

func TestStopRemovesOrReportsAJournalThatAFullDiskHasKept(t *testing.T) {
	for _, staysFull := range []bool{false, true} {
		data, _, _ := crashedCopy(t)
		path := filepath.Join(data, "logs", journal.Name)
		if err := os.WriteFile(path+vfs.TmpSuffix, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		var failure error = syscall.ENOSPC
		var logged bytes.Buffer
		options := logdir.JournalOptions{Marked: true, Mark: func(bool) error { return failure }}
		b := journalBench(t, data, options, slog.New(slog.NewTextHandler(&logged, nil)))
		b.end()
		b.restartStore()
		if !staysFull {
			failure = nil
		}
		_ = b.dir.Close()
		left, _ := filepath.Glob(path + "*")
		warned := strings.Contains(logged.String(), "the journal remains")
		if warned != staysFull || (len(left) > 0) != staysFull {
			t.Errorf("full: %t; files %q; log:\n%s", staysFull, left, &logged)
		}
	}
}
