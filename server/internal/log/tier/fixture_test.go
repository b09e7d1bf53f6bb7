package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

const (
	testFolder Folder = "id/0/"
	testDelay         = time.Hour
)

var (
	errNotOwner = errors.New("the cluster is not the owner")
	errDeposed  = errors.New("the leadership has ended")
	noLimit     = logdir.Retention{Bytes: -1}
	oneMinute   = logdir.Retention{Time: time.Minute, Bytes: -1}
)

// fixture has a Log whose disk and bucket are in memory, and is its Leader and its Starts. The local log begins with the
// closed segments [0, 2), [2, 4) and [4, 6), and the open segment [6, 7). Each record has its own batch.
type fixture struct {
	*testing.T
	log    *Log
	bucket *Bucket
	store  *membucket.Bucket
	files  *logdir.Log
	wait   func(time.Duration) // advances the fake clock

	decided     record.Offset
	aborts      txnstate.Aborts
	hasSubjects bool
	isPaused    bool
	freeBytes   int64 // of 1,000
	storedStart record.Offset

	leaderErr, ownerErr, freshOwnerErr, startsErr error
}

func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, store: membucket.New(), decided: 7, freeBytes: 1000, wait: func(d time.Duration) { <-time.After(d) }}
		f.openFiles()
		f.bucket = NewBucket(Options{
			Store: f.store, DeleteDelay: testDelay, Owns: f.owns, Starts: f, Logger: slog.New(slog.DiscardHandler),
			KeepAll: func() bool { return f.isPaused }, Disk: func() (int64, int64) { return f.freeBytes, 1000 },
		})
		defer f.bucket.Close()
		_, err := f.bucket.WriteManifest(f.Context(), testFolder, manifest.New("us"), "")
		f.must(err)
		f.rewriteLocal(0, 7, "value")
		f.reopen(Identity{Owner: "us"})
		test(f)
	})
}

// runRow runs one row of a table with its own fixture.
func runRow(t *testing.T, name string, test func(f *fixture)) {
	t.Run(name, func(t *testing.T) { withFixture(t, test) })
}

// equal compares the printed forms of two values, so that a table can give a list or a struct as text.
func equal(t testing.TB, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// wantError checks the cause of an error. With nil, it checks that there is no error.
func (f *fixture) wantError(got, want error) {
	f.Helper()
	if !errors.Is(got, want) {
		f.Errorf("got the error %v, want %v", got, want)
	}
}

// step prepares the fixture for one row.
type step = func(f *fixture)

func unchanged(*fixture) {}

func (f *fixture) openFiles() {
	disk := crashfs.NewDisk(crashfs.DiskOptions{Bytes: 1 << 30}).Mount()
	quiet := slog.New(slog.DiscardHandler)
	f.must(disk.Mkdir("/data"))
	store, err := filelog.New(filelog.Options{Data: "/data", FS: disk, Logger: quiet})
	f.must(err)
	dir := logdir.NewDir(logdir.Options{Instance: "test", FS: disk, Logger: quiet})
	f.Cleanup(func() { _ = errors.Join(dir.Close(), store.Stop()) })
	f.must(dir.Attach(f.Context(), &logdir.Plugin{Store: store, Kill: func(error) {}}))
	name := storage.Partition{Topic: "t", TopicID: strings.Repeat("1", 32)}
	f.files, _, err = dir.Open(f.Context(), name, logdir.OpenOptions{Create: true, Settings: logdir.Settings{SegmentBytes: 1 << 20}})
	f.must(err)
}

// batchAt returns a transactional batch of epoch 3, whose record has the timestamp 100 + off.
func batchAt(off record.Offset, value string) record.Batch {
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{Timestamp: 100 + int64(off), Value: []byte(value)})
	b := builder.Finish(off, 3)
	b.SetProducer(1, 0, int32(off))
	b.SetTransactional(true)
	return b
}

// rewriteLocal replaces the local log by the records [start, end).
func (f *fixture) rewriteLocal(start, end record.Offset, value string) {
	f.must(f.files.Restart(f.Context(), start))
	f.must(f.files.BeginEpoch(f.Context(), 3))
	for off := start; off < end; off++ {
		b := batchAt(off, value)
		f.must(f.files.Append(f.Context(), logio.WriteGroup{Bytes: b, Base: off, Next: off + 1, MaxTimestamp: b.MaxTimestamp()}))
		if off%2 == 1 {
			f.must(f.files.Roll(f.Context()))
		}
	}
}

// reopen begins a new leadership.
func (f *fixture) reopen(id Identity) {
	id.ID = "id"
	f.log = f.bucket.Open(storage.Partition{Topic: "t"}, id, f.files, f)
}

func (f *fixture) claim() {
	f.must(f.log.Reload(f.Context()))
	f.must(f.log.claim(f.Context()))
}

func (f *fixture) upload() {
	f.claim()
	_, err := f.log.uploadBacklog(f.Context())
	f.must(err)
}

func (f *fixture) evictBelow(off record.Offset) {
	f.upload()
	f.must(f.log.trimLocal(f.Context(), off))
}

// abort makes the records [from, end) those of an aborted transaction.
func (f *fixture) abort(from, end record.Offset) {
	f.aborts.Records = txnstate.Ranges{{From: from, To: end}}
	f.aborts.Transactions = []txnstate.Aborted{{ProducerID: 1, First: from, Marker: end}}
}

// stored returns the manifest in the bucket.
func (f *fixture) stored() *manifest.Manifest {
	text, _ := f.store.Read(testFolder.ManifestKey())
	m, err := manifest.Decode(text)
	f.must(err)
	return &m
}

// editManifest changes the manifest in the bucket, as another broker would.
func (f *fixture) editManifest(edit func(m *manifest.Manifest)) {
	m := f.stored()
	edit(m)
	f.store.Write(testFolder.ManifestKey(), m.Encode())
}

func (f *fixture) objectKey(i int) string { return testFolder.Key(f.stored().Objects[i].Name) }
func (f *fixture) objectCount() int       { return len(f.store.Keys(testFolder.Key("0"))) }

// refuse fails the requests of one kind whose key has a prefix.
func (f *fixture) refuse(op membucket.Op, prefix string, err error) {
	f.store.Intercept(func(_ context.Context, c membucket.Call, apply func() error) error {
		if c.Op == op && strings.HasPrefix(c.Key, prefix) {
			return err
		}
		return apply()
	})
}

// corrupt inverts one byte of an object.
func (f *fixture) corrupt(i int, position int64) {
	content, _ := f.store.Read(f.objectKey(i))
	content[position] ^= 0xff
	f.store.Write(f.objectKey(i), content)
}

func loseOwner(f *fixture)        { f.ownerErr = errNotOwner }
func justLoseOwner(f *fixture)    { f.freshOwnerErr = errNotOwner }
func depose(f *fixture)           { f.leaderErr = errDeposed }
func pauseRetention(f *fixture)   { f.isPaused = true }
func fillStore(f *fixture)        { f.refuse(membucket.Put, "", objects.ErrFull) }
func loseSecondObject(f *fixture) { f.store.Remove(f.objectKey(1)) }
func giveAway(f *fixture)         { f.editManifest(func(m *manifest.Manifest) { m.Owner = "them" }) }
func electLaterLeader(f *fixture) { f.editManifest(func(m *manifest.Manifest) { m.Epoch = 4 }) }
func resetManifest(f *fixture) {
	f.editManifest(func(m *manifest.Manifest) { *m = manifest.New("us") })
}
func deleteHistory(f *fixture) { f.editManifest(func(m *manifest.Manifest) { *m, _ = m.Delete("us") }) }

func (f *fixture) owns(_ context.Context, _ string, fresh bool) error {
	if fresh {
		return cmp.Or(f.ownerErr, f.freshOwnerErr)
	}
	return f.ownerErr
}

func (f *fixture) Confirm(context.Context) (record.Epoch, error)      { return 3, f.leaderErr }
func (f *fixture) Decided() record.Offset                             { return f.decided }
func (f *fixture) Aborts(_, _ record.Offset) (txnstate.Aborts, error) { return f.aborts, nil }
func (f *fixture) ReadFailed(error)                                   {}
func (f *fixture) RecordsSubjects() bool                              { return f.hasSubjects }
func (f *fixture) Wake()                                              {}
func (f *fixture) Load(context.Context) error                         { return f.startsErr }
func (f *fixture) Of(Folder, string) record.Offset                    { return f.storedStart }

func (f *fixture) Raise(_ context.Context, _ Folder, _ string, start record.Offset) error {
	if f.startsErr == nil {
		f.storedStart = start
	}
	return f.startsErr
}

func (f *fixture) TrimLocal(ctx context.Context, to record.Offset) error {
	_, err := f.files.Trim(ctx, to)
	return err
}

func (f *fixture) RestartLocal(ctx context.Context, end, start record.Offset) error {
	equal(f, "expected end of the restarted log", end, f.files.End())
	return f.files.Restart(ctx, start)
}

// read returns the offsets of the records that a reader gets from an offset on.
func (f *fixture) read(ctx context.Context, from record.Offset) (offsets []record.Offset, _ error) {
	r, err := f.log.NewReader(ctx, from)
	if err != nil {
		return nil, err
	}
	return f.readRest(ctx, r)
}

func (f *fixture) readRest(ctx context.Context, r *Reader) (offsets []record.Offset, _ error) {
	defer r.Idle()
	for {
		b, err := r.Next(ctx, f.files.End())
		if errors.Is(err, logio.ErrEnd) {
			return offsets, nil
		}
		if err != nil {
			return offsets, err
		}
		if b.Count() > 0 {
			offsets = append(offsets, b.BaseOffset())
		}
	}
}
