package logdir_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestTrimToTheEndFreesTheActiveSegment(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a")
	mustAdd(t, l, "b")
	if start, err := l.Trim(context.Background(), 1); err != nil || start != 1 || l.Stats().Bytes == 0 {
		t.Errorf("trimmed to %d, %v: %+v", start, err, l.Stats())
	}
	if start, err := l.Trim(context.Background(), l.End()); err != nil || start != 2 {
		t.Fatalf("trimmed to %d, %v", start, err)
	}
	if s := l.Stats(); s.Bytes != 0 || s.Segments != 1 {
		t.Errorf("%+v, nothing is wanted of it", s)
	}
	if _, err := os.Stat(filepath.Join(b.data, "logs", "t-0", "00000000000000000000.log")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the file is still there: %v", err)
	}
	mustAdd(t, l, "c")
	want(t, read(t, l, 2), "c")
}

func TestAgedByRetention(t *testing.T) {
	for name, c := range map[string]struct {
		keep  logdir.Retention
		value int // bytes
		want  bool
	}{
		"for ever":                         {logdir.Retention{Bytes: -1}, 1 << 20, false},
		"all of it is too old":             {logdir.Retention{Time: time.Nanosecond, Bytes: -1}, 1, true},
		"young":                            {logdir.Retention{Time: time.Hour, Bytes: -1}, 1, false},
		"larger than a partition may be":   {logdir.Retention{Bytes: 64 << 10}, 100 << 10, true},
		"as large as a partition may be":   {logdir.Retention{Bytes: 100 << 10}, 100 << 10, false},
		"64 KiB may stay whatever is said": {logdir.Retention{Bytes: 0}, 50 << 10, false},
	} {
		b := newBench(t)
		l := b.open(true, 1<<30)
		mustAdd(t, l, strings.Repeat("x", c.value))
		if err := l.Alter(logdir.Settings{SegmentBytes: 1 << 30, Retention: &c.keep}); err != nil {
			t.Fatal(err)
		}
		if got := l.Aged(); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// TestLogStaysWithinRetentionBytes never calls Expire, so the append path alone has to enforce the limit.
func TestLogStaysWithinRetentionBytes(t *testing.T) {
	b := newBench(t)
	keep := logdir.Retention{Bytes: 200_000}
	l := b.openMany(1, true, logdir.Settings{SegmentBytes: 1 << 30, Sync: logdir.Sync{Mode: logdir.SyncNever}, Retention: &keep})[0]
	for l.End() < 1000 {
		mustAdd(t, l, strings.Repeat("x", 1000))
		if s := l.Stats(); s.Bytes > 250_000 || l.End() > 300 && s.Bytes < 200_000 {
			t.Fatalf("at offset %d: %+v", l.End(), s)
		}
	}
}

// A log can be deleted while a retention pass still holds a reference to it.
func TestRetentionOfDeletedLogDoesNothing(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a")
	if err := b.dir.Delete(t.Context(), part); err != nil {
		t.Fatal(err)
	}
	if l.Aged() {
		t.Error("a deleted log is aged")
	}
	if err := l.RollAged(t.Context()); err != nil {
		t.Errorf("roll: %v", err)
	}
	if _, err := l.Trim(t.Context(), 1); err == nil {
		t.Error("a deleted log is trimmed")
	}
	if _, err := l.Expire(t.Context(), 1, 0, 1); err == nil {
		t.Error("a deleted log expires")
	}
	if got := l.FirstSince(t.Context(), 1); got != 1 {
		t.Errorf("first offset %d", got)
	}
	if _, err := l.NewReader(t.Context(), 0); err == nil {
		t.Error("a deleted log is read")
	}
}

// The first segment was written before the limit was set, and exceeds it. Its oldest records are deleted at once.
func TestLoweredRetentionKeepsTheNewestRecords(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<30)
	for range 300 {
		mustAdd(t, l, strings.Repeat("x", 1000))
	}
	keep := logdir.Retention{Bytes: 200_000}
	if err := l.Alter(logdir.Settings{SegmentBytes: 1 << 30, Retention: &keep}); err != nil {
		t.Fatal(err)
	}
	if err := l.RollAged(t.Context()); err != nil {
		t.Fatal(err)
	}
	for l.End() < 700 {
		start, err := l.Expire(t.Context(), 0, keep.Bytes, l.End())
		if err != nil {
			t.Fatal(err)
		}
		if left := l.End() - start; left < 180 || left > 260 { // the store does not know the size of the active segment yet
			t.Fatalf("records [%d, %d) are left", start, l.End())
		}
		mustAdd(t, l, strings.Repeat("x", 1000))
	}
	if s := l.Stats(); s.LogStart < 300 || s.Bytes > 250_000 {
		t.Errorf("in the end %+v", s)
	}
}

func TestLoweredRetentionFreesTheSpaceOfALongSegment(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<30)
	for range 999 {
		mustAdd(t, l, strings.Repeat("x", 1000))
	}
	mustAdd(t, l, "newest")
	keep := logdir.Retention{Bytes: 100 << 10}
	if err := errors.Join(l.Alter(logdir.Settings{SegmentBytes: 1 << 30, Retention: &keep}), l.RollAged(t.Context())); err != nil {
		t.Fatal(err)
	}
	start, err := l.Expire(t.Context(), 0, keep.Bytes, l.End())
	if s := l.Stats(); err != nil || s.Bytes < keep.Bytes || s.Bytes > keep.BytesMax() {
		t.Fatalf("%+v, %v", s, err)
	}
	b.restartStore()
	if got := read(t, l, start); len(got) != int(l.End()-start) || got[len(got)-1] != "newest" {
		t.Errorf("read %d records from offset %d", len(got), start)
	}
}

func TestTrimMovesLogStartAndDeletesOldSegments(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 200)
	for i := range 20 {
		mustAdd(t, l, fmt.Sprintf("v%d", i))
	}
	ctx := context.Background()
	old, err := l.NewReader(ctx, 0)
	if err != nil {
		t.Fatal(err)
	}
	before := l.Stats().Segments
	start, err := l.Trim(ctx, 7)
	if err != nil || start != 7 {
		t.Fatalf("start %d, %v", start, err)
	}
	if s := l.Stats(); s.LogStart != 7 || s.Segments >= before {
		t.Errorf("%+v, before %d segments", s, before)
	}
	if _, err := l.NewReader(ctx, 6); !errors.Is(err, storage.ErrOffsetOutOfRange) {
		t.Errorf("below the start: %v", err)
	}
	if got := read(t, l, 7); len(got) != 13 || got[0] != "v7" {
		t.Errorf("read %q", got)
	}
	if _, err := old.Next(ctx, l.End()); err == nil {
		t.Error("a reader below the start goes on")
	}
	if _, err := l.Trim(ctx, l.End()+1); !errors.Is(err, storage.ErrOffsetOutOfRange) {
		t.Errorf("beyond the end: %v", err)
	}
	if start, err = l.Trim(ctx, l.End()); err != nil || start != l.End() {
		t.Errorf("to the end: %d, %v", start, err)
	}
	mustAdd(t, l, "more")
	want(t, read(t, l, 20), "more")
	b.restartStore()
	want(t, read(t, l, 20), "more")
}

// lostTrimAnswer is a store that trims, but whose answer does not arrive.
type lostTrimAnswer struct{ *filelog.Store }

func (s lostTrimAnswer) Trim(ctx context.Context, r storage.TrimRequest) (storage.Trimmed, error) {
	_, err := s.Store.Trim(ctx, r)
	return storage.Trimmed{}, errors.Join(err, storage.ErrNoAnswer)
}

func TestTrimWithoutAnswerTakesEffectAtTheNextPlugin(t *testing.T) {
	for name, tt := range map[string]struct {
		segmentBytes int64
		isParked     bool
	}{
		"one segment":      {segmentBytes: 1 << 20},
		"several segments": {segmentBytes: 200},
		"parked":           {segmentBytes: 1 << 20, isParked: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t) // two descriptors
			logs := b.openMany(3, true, logdir.Settings{SegmentBytes: tt.segmentBytes})
			l := logs[0]
			plugin := &logdir.Plugin{Store: lostTrimAnswer{b.freshStore()}, Kill: func(error) {}}
			if err := b.dir.Attach(t.Context(), plugin); err != nil {
				t.Fatal(err)
			}
			for i := range 10 {
				mustAdd(t, l, fmt.Sprintf("v%d", i))
			}
			if tt.isParked {
				mustAdd(t, logs[1], "other")
				mustAdd(t, logs[2], "other")
			}
			if _, err := l.Trim(t.Context(), 7); !errors.Is(err, storage.ErrNoAnswer) {
				t.Fatalf("trim: %v", err)
			}
			b.restartStore()
			mustAdd(t, l, "v10")
			files, _ := filepath.Glob(filepath.Join(b.data, "logs", "t-0", "*.log"))
			if s := l.Stats(); s.LogStart != 7 || s.Segments != len(files) {
				t.Errorf("%+v, with %d files", s, len(files))
			}
			want(t, read(t, l, 7), "v7", "v8", "v9", "v10")
		})
	}
}

func TestRetentionByBytesDeletesWholeSegments(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1000)
	const n = 100
	for i := range n {
		mustAdd(t, l, fmt.Sprintf("v%d", i))
	}
	ctx := context.Background()
	start, err := l.Expire(ctx, 0, -1, l.End())
	if err != nil || start != 0 {
		t.Fatalf("without limits: %d, %v", start, err)
	}
	start, err = l.Expire(ctx, 0, 2000, l.End())
	if err != nil || start == 0 {
		t.Fatalf("start %d, %v", start, err)
	}
	// A segment goes when enough lies behind it, and the plugin learns of the active one's size a second late.
	if s := l.Stats(); s.Bytes < 2000 || s.Bytes > 4100 {
		t.Errorf("%d bytes are left", s.Bytes)
	}
	if got := read(t, l, start); len(got) != n-int(start) {
		t.Errorf("read %q", got)
	}
}

// A trim to the end seals the active segment, which must not happen during an append.
func TestConcurrentTrimsAndAppendsSucceed(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				ended <- nil
				return
			default:
			}
			if err := add(l, "a record"); err != nil {
				ended <- err
				return
			}
		}
	}()
	for range 300 {
		if _, err := l.Trim(context.Background(), l.End()); err != nil {
			t.Errorf("trim: %v", err)
			break
		}
	}
	close(stop)
	if err := <-ended; err != nil {
		t.Errorf("append: %v", err)
	}
	mustAdd(t, l, "more")
	want(t, read(t, l, l.End()-1), "more")
}

func TestCopiedRecordsKeepTheirAge(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	copyIn := func(hours time.Duration) {
		g := group(l, "old")
		g.Age = logdir.Age{First: (hours + 1) * time.Hour, Last: hours * time.Hour}
		noError(t, l.Append(t.Context(), g))
	}
	want := func(hours ...time.Duration) {
		t.Helper()
		for off, h := range hours {
			if got := l.AgeOf(record.Offset(off)).Last.Round(time.Hour); got != h*time.Hour {
				t.Fatalf("offset %d has the age %v, want %d hours", off, got, h)
			}
		}
	}
	reopen := func() {
		noError(t, l.Close(t.Context()))
		b.restartStore()
		l = b.open(false, 1<<20)
	}
	copyIn(9)
	noError(t, l.Roll(t.Context()))
	copyIn(5)
	reopen()
	want(9, 5)
	if first := l.AgeOf(1).First.Round(time.Hour); first != 6*time.Hour {
		t.Errorf("the first record of the active segment has the age %v", first)
	}
	if start, err := l.Expire(t.Context(), 10*time.Hour, -1, l.End()); start != 0 || err != nil {
		t.Errorf("after 10 hours the log starts at %d: %v", start, err)
	}
	mustAdd(t, l, "new")
	noError(t, l.Roll(t.Context()))
	reopen()
	want(9, 0, 0)
	if start, err := l.Expire(t.Context(), time.Hour, -1, l.End()); start != 1 || err != nil {
		t.Errorf("after an hour the log starts at %d: %v", start, err)
	}
}

// slowExpiry is a store whose Expire takes a while.
type slowExpiry struct{ *filelog.Store }

func (s slowExpiry) Expire(ctx context.Context, r storage.ExpireRequest) (record.Offset, error) {
	<-time.After(10 * time.Millisecond)
	return s.Store.Expire(ctx, r)
}

func TestRollAgedWaitsForAConcurrentExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.dir.Detach()
		if err := b.dir.Attach(t.Context(), &logdir.Plugin{Store: slowExpiry{b.store}, Kill: func(error) {}}); err != nil {
			t.Fatal(err)
		}
		l := b.open(true, 1<<30)
		mustAdd(t, l, strings.Repeat("x", 100_000))
		keep := logdir.Retention{Bytes: 1000}
		if err := l.Alter(logdir.Settings{SegmentBytes: 1 << 30, Retention: &keep}); err != nil {
			t.Fatal(err)
		}
		var expiry sync.WaitGroup
		defer expiry.Wait()
		expiry.Go(func() { _, _ = l.Expire(t.Context(), 0, keep.Bytes, l.End()) })
		synctest.Wait()
		if err := l.RollAged(t.Context()); err != nil || l.Stats().Segments != 2 {
			t.Errorf("%d segments, %v", l.Stats().Segments, err)
		}
	})
}

// slowStore is a store whose rolls and trims outlast the context of their caller.
type slowStore struct {
	*filelog.Store
	giveUp context.CancelFunc
}

func (s slowStore) Roll(ctx context.Context, r storage.RollRequest) (storage.Lease, error) {
	s.giveUp()
	if ctx.Err() != nil {
		return storage.Lease{}, storage.ErrNoAnswer
	}
	return s.Store.Roll(ctx, r)
}

func (s slowStore) Trim(ctx context.Context, r storage.TrimRequest) (storage.Trimmed, error) {
	s.giveUp()
	if ctx.Err() != nil {
		return storage.Trimmed{}, storage.ErrNoAnswer
	}
	return s.Store.Trim(ctx, r)
}

func TestCallerThatGivesUpDoesNotEndThePlugin(t *testing.T) {
	for name, to := range map[string]record.Offset{"trim": 1, "roll": 2} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			l := b.open(true, 1<<20)
			mustAdd(t, l, "v0")
			mustAdd(t, l, "v1")
			ctx, giveUp := context.WithCancel(t.Context())
			defer giveUp()
			plugin := &logdir.Plugin{Store: slowStore{b.freshStore(), giveUp}, Kill: func(why error) { t.Errorf("killed: %v", why) }}
			if err := b.dir.Attach(t.Context(), plugin); err != nil {
				t.Fatal(err)
			}
			if start, err := l.Trim(ctx, to); err != nil || start != to {
				t.Errorf("trim: %d, %v", start, err)
			}
		})
	}
}
