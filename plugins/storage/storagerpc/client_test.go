package storagerpc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/plugins/storage"
)

func TestErrorsKeepTheirIdentity(t *testing.T) {
	f := &fake{dir: t.TempDir()}
	c, _ := connect(t, f)
	for _, k := range contract.Sentinels {
		if !storage.IsAnswer(k.Err) {
			t.Errorf("%v is not taken for an answer", k.Err)
		}
		f.err = fmt.Errorf("open orders-2: %w: it is like that", k.Err)
		_, err := c.Open(context.Background(), recoverRequest())
		if !errors.Is(err, k.Err) || !strings.Contains(err.Error(), "it is like that") {
			t.Errorf("%v came as %v", f.err, err)
		}
		for _, other := range contract.Sentinels {
			if other.Err != k.Err && errors.Is(err, other.Err) {
				t.Errorf("%v is also %v", err, other.Err)
			}
		}
	}
	f.err = errors.New("something else")
	err := c.Delete(context.Background(), part())
	var plugin *PluginError
	if !errors.As(err, &plugin) || plugin.Method != "delete" || plugin.Err != nil || !strings.Contains(err.Error(), "something else") {
		t.Errorf("came as %v", err)
	}
	f.err = context.DeadlineExceeded // the plugin's own deadline: what it did is not known
	if err := c.Delete(context.Background(), part()); !errors.Is(err, ErrDeadline) {
		t.Errorf("came as %v", err)
	}
}

func TestEveryFieldRoundTrips(t *testing.T) {
	f := &fake{
		dir: t.TempDir(), lends: true,
		opened: storage.Opened{
			Lease:    storage.Lease{Epoch: 1 << 40, Base: 3, Next: 5, Position: 77, MaxTimestamp: 99, Dev: 1 << 33, Ino: 1 << 50},
			LogStart: 1,
			Ages:     []time.Duration{3, 2, 1},
			Sealed:   []storage.Segment{{Base: 0, Next: 2, Size: 8, MaxTimestamp: -1}, {Base: 2, Next: 3, Size: 9, MaxTimestamp: 6}},
			Cut:      &storage.Cut{Offset: 5, Bytes: 12, Reason: "torn", SavedAs: "x.cut-1", Dirty: true},
		},
	}
	c, _ := connect(t, f)
	r := storage.OpenRequest{
		Partition: part(), Instance: "nonce", Create: true, Epoch: 4, SegmentBytes: 1 << 33, Ceiling: 5, Lazy: true, Adopt: true,
	}
	o, err := c.Open(context.Background(), r)
	if err != nil {
		t.Fatal(err)
	}
	file := o.Lease.File
	o.Lease.File = nil
	if got, want := fmt.Sprintf("%+v %+v", o, *o.Cut), fmt.Sprintf("%+v %+v", f.opened, *f.opened.Cut); dropPointers(got) != dropPointers(want) {
		t.Errorf("answer came as\n%s, want\n%s", got, want)
	}
	if got, want := fmt.Sprintf("%+v", f.asked), fmt.Sprintf("%+v", r); got != want {
		t.Errorf("request came as\n%s, want\n%s", got, want)
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &st); err != nil {
		t.Errorf("lent file: %v", err)
	}
	if err := file.Close(); err != nil {
		t.Error(err)
	}
	if err := file.Close(); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("second close: %v", err)
	}
	n := storage.Note{
		Partition: part(), Instance: "nonce", Lease: 7, Position: 9, Next: 11, Age: storage.Age{First: 2, Last: 1},
		Entries: []storage.Entry{{Last: 1, Position: 2, MaxTimestamp: 3, MaxOffset: 1}, {Last: 4, Position: 5, MaxTimestamp: -6, MaxOffset: 3}},
	}
	if err := c.Note(context.Background(), n); err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprintf("%+v", f.noted), fmt.Sprintf("%+v", n); got != want {
		t.Errorf("note came as\n%s, want\n%s", got, want)
	}
}

// dropPointers takes addresses out of a printed value.
func dropPointers(s string) string {
	before, after, found := strings.Cut(s, "Cut:0x")
	if !found {
		return s
	}
	return before + after[strings.IndexByte(after, '}'):]
}

func TestDescriptorsAreNotLeaked(t *testing.T) {
	f := &fake{dir: t.TempDir(), lends: true, desc: storage.Description{Name: "x", Durability: "disk"}}
	c, _ := connect(t, f)
	use := func() {
		d, err := c.Describe(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		_ = d.Canary.Close()
		f.desc.Durability = "hope" // an answer that is refused: its descriptor must go too
		if _, err := c.Describe(context.Background()); !errors.Is(err, ErrBadAnswer) {
			t.Fatalf("durability %q: %v", f.desc.Durability, err)
		}
		f.desc.Durability = "disk"
		f.err = storage.ErrFull
		if _, err := c.Describe(context.Background()); !errors.Is(err, storage.ErrFull) {
			t.Fatal(err)
		}
		f.err = nil
	}
	f.lends = true
	use()
	before := openDescriptors(t)
	for range 20 {
		use()
	}
	// The fake itself leaves the file open that it made for a failing call.
	if after := openDescriptors(t); after > before+20 {
		t.Errorf("%d descriptors, %d before", after, before)
	}
}

func TestInvalidResponsesAreRejected(t *testing.T) {
	f := &fake{dir: t.TempDir(), lends: true}
	c, _ := connect(t, f)
	good := storage.Opened{
		Lease:  storage.Lease{Epoch: 9, Base: 3, Next: 5, Position: 77},
		Sealed: []storage.Segment{{Base: 0, Next: 2, Size: 8}, {Base: 2, Next: 3, Size: 9}},
	}
	held := &storage.Held{Lease: 8, Base: 3, Next: 5, Position: 77}
	for name, spoil := range map[string]func(r *storage.OpenRequest, o *storage.Opened){
		"no lease epoch":         func(_ *storage.OpenRequest, o *storage.Opened) { o.Lease.Epoch = 0 },
		"negative position":      func(_ *storage.OpenRequest, o *storage.Opened) { o.Lease.Position = -1 },
		"next below base":        func(_ *storage.OpenRequest, o *storage.Opened) { o.Lease.Next = 2 },
		"records without bytes":  func(_ *storage.OpenRequest, o *storage.Opened) { o.Lease.Position = 0 },
		"bytes without records":  func(_ *storage.OpenRequest, o *storage.Opened) { o.Lease.Next = 3 },
		"too few ages":           func(_ *storage.OpenRequest, o *storage.Opened) { o.Ages = []time.Duration{1} },
		"a negative age":         func(_ *storage.OpenRequest, o *storage.Opened) { o.Ages = []time.Duration{1, -1, 0} },
		"a gap":                  func(_ *storage.OpenRequest, o *storage.Opened) { o.Sealed[0].Next = 1 },
		"an overlap":             func(_ *storage.OpenRequest, o *storage.Opened) { o.Sealed[1].Base = 1 },
		"descending segments":    func(_ *storage.OpenRequest, o *storage.Opened) { o.Sealed[0], o.Sealed[1] = o.Sealed[1], o.Sealed[0] },
		"a segment without size": func(_ *storage.OpenRequest, o *storage.Opened) { o.Sealed[1].Size = 0 },
		"a gap before active":    func(_ *storage.OpenRequest, o *storage.Opened) { o.Sealed = o.Sealed[:1] },
		"log start above end":    func(_ *storage.OpenRequest, o *storage.Opened) { o.LogStart = 6 },
		"an offset too high":     func(_ *storage.OpenRequest, o *storage.Opened) { o.Lease.Next = math.MaxInt64 },
		"a position too high":    func(_ *storage.OpenRequest, o *storage.Opened) { o.Lease.Position = math.MaxInt64 },
		"a segment too large":    func(_ *storage.OpenRequest, o *storage.Opened) { o.Sealed[0].Size = math.MaxInt64 },
		"log start below":        func(_ *storage.OpenRequest, o *storage.Opened) { o.LogStart = -1 },
		"above the ceiling":      func(r *storage.OpenRequest, _ *storage.Opened) { r.Ceiling = 4 },
		"a cut elsewhere":        func(_ *storage.OpenRequest, o *storage.Opened) { o.Cut = &storage.Cut{Offset: 4} },
		"held, same epoch":       func(r *storage.OpenRequest, _ *storage.Opened) { r.Held.Lease = 9 },
		"held, another position": func(r *storage.OpenRequest, _ *storage.Opened) { r.Held.Position = 78 },
		"held, another end":      func(r *storage.OpenRequest, _ *storage.Opened) { r.Held.Next = 6 },
		"held, another inode":    func(r *storage.OpenRequest, _ *storage.Opened) { r.Held.Ino = 1 },
		"held, and cut":          func(_ *storage.OpenRequest, o *storage.Opened) { o.Cut = &storage.Cut{Offset: 5} },
	} {
		r := recoverRequest()
		if strings.HasPrefix(name, "held") {
			h := *held
			r.Held = &h
		}
		f.opened = good
		f.opened.Sealed = append([]storage.Segment(nil), good.Sealed...)
		if o, err := c.Open(context.Background(), r); err != nil {
			t.Fatalf("%s: the good answer: %v", name, err)
		} else {
			_ = o.Lease.File.Close()
		}
		spoil(&r, &f.opened)
		if _, err := c.Open(context.Background(), r); !errors.Is(err, ErrBadAnswer) {
			t.Errorf("open with %s: %v", name, err)
		}
	}
	f.lends, f.opened = false, good
	if _, err := c.Open(context.Background(), recoverRequest()); !errors.Is(err, ErrBadAnswer) {
		t.Errorf("open without a file: %v", err)
	}
	r := recoverRequest()
	r.Held = held
	if o, err := c.Open(context.Background(), r); err != nil || o.Lease.File != nil {
		t.Errorf("re-adoption needs no file: %v", err)
	}
}

func TestInvalidRollsAndExtentsAreRejected(t *testing.T) {
	f := &fake{dir: t.TempDir(), lends: true}
	c, _ := connect(t, f)
	ctx := context.Background()
	roll := storage.RollRequest{Partition: part(), Instance: "a", Lease: 4, Position: 9, Next: 7}
	for _, l := range []storage.Lease{
		{}, {Epoch: 4, Base: 7, Next: 7}, {Epoch: 5, Base: 6, Next: 6}, {Epoch: 5, Base: 7, Next: 8, Position: 70}, {Epoch: 5, Base: -7, Next: -7},
	} {
		f.lease = l
		if _, err := c.Roll(ctx, roll); !errors.Is(err, ErrBadAnswer) {
			t.Errorf("roll to %+v: %v", l, err)
		}
	}
	f.lease = storage.Lease{Epoch: 5, Base: 7, Next: 7, MaxTimestamp: -1}
	l, err := c.Roll(ctx, roll)
	if err != nil {
		t.Fatalf("a good roll: %v", err)
	}
	_ = l.File.Close()

	locate := storage.LocateRequest{Partition: part(), Offset: 5}
	segment := storage.Segment{Base: 3, Next: 9, Size: 100}
	for _, e := range []storage.Extent{
		{Segment: segment, Offset: 6}, {Segment: segment, Offset: 2}, {Segment: segment, Offset: 4, Position: -1},
		{Segment: segment, Offset: 4, Position: 101}, {Segment: storage.Segment{Base: 3, Next: 2}, Offset: 3},
		{Segment: storage.Segment{Base: 1, Next: 3, Size: 100}, Offset: 4}, {Segment: storage.Segment{Base: -1, Next: 9, Size: 100}},
		{Segment: storage.Segment{Base: 3, Next: 9, Size: math.MaxInt64}, Offset: 4},
		{Segment: storage.Segment{Base: 3, Next: math.MaxInt64, Size: 100}, Offset: 4},
	} {
		f.extent = e
		if _, err := c.Locate(ctx, locate); !errors.Is(err, ErrBadAnswer) {
			t.Errorf("extent %+v: %v", e, err)
		}
	}
	f.extent = storage.Extent{Segment: segment, Offset: 4, Position: 50}
	e, err := c.Locate(ctx, locate)
	if err != nil {
		t.Fatalf("a good extent: %v", err)
	}
	_ = e.File.Close()
	f.lends = false
	_, rollErr := c.Roll(ctx, roll)
	_, locateErr := c.Locate(ctx, locate)
	if !errors.Is(rollErr, ErrBadAnswer) || !errors.Is(locateErr, ErrBadAnswer) {
		t.Errorf("answers without a file: %v, %v", rollErr, locateErr)
	}
}

func TestCallsEndAtTheirOwnDeadline(t *testing.T) {
	f := &fake{dir: t.TempDir(), hang: make(chan struct{})}
	c, _ := connect(t, f)
	defer close(f.hang)
	c.deadlineOf = func(string) time.Duration { return 50 * time.Millisecond }
	ctx := context.Background()
	_, openErr := c.Open(ctx, recoverRequest())
	for what, err := range map[string]error{
		"open": openErr, "note": c.Note(ctx, storage.Note{Partition: part()}),
		"close": c.Close(ctx, storage.CloseRequest{Partition: part()}), "delete": c.Delete(ctx, part()),
	} {
		if !errors.Is(err, ErrDeadline) { // either end may see first that the time is over
			t.Errorf("%s by a hanging store: %v", what, err)
		}
	}
	c.deadlineOf = deadlineOf
	given, cancel := context.WithCancelCause(ctx)
	up := errors.New("given up")
	cancel(up)
	if err := c.Delete(given, part()); !errors.Is(err, ErrDeadline) || !errors.Is(err, up) {
		t.Errorf("delete that was given up: %v", err)
	}
}

func TestPacedClientUsesTheGivenLimit(t *testing.T) {
	c := NewPacedClient(nil, nil, Pace{Limit: func(usual time.Duration) time.Duration { return 3 * usual }}).(*client)
	if got := c.deadlineOf(methodDescribe); got != 3*deadlineOf(methodDescribe) {
		t.Errorf("the limit is %v", got)
	}
}

func TestDeadlinesAreFinite(t *testing.T) {
	for _, m := range []string{methodDescribe, methodRoll, methodLocate, methodNote, methodClose, methodDelete, methodExpire, methodTrim} {
		if d := deadlineOf(m); d <= 0 || d > 10*time.Second {
			t.Errorf("%s may take %v", m, d)
		}
	}
	for _, m := range []string{methodOpen, methodTruncate, methodAdoptable, methodRoom} {
		if d := deadlineOf(m); d < 30*time.Second || d > time.Minute {
			t.Errorf("%s may take %v", m, d)
		}
	}
}

func TestLateCallWaitsOnlyForASlowDisk(t *testing.T) {
	for name, row := range map[string]struct {
		sync, call time.Duration
		isLate     bool
	}{
		"hanging plugin": {time.Millisecond, 6 * time.Second, true},
		"slow disk":      {3 * time.Second, time.Minute, false},
		"hanging disk":   {time.Hour, 3 * time.Minute, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			syncDisk := func() error {
				select {
				case <-time.After(row.sync):
				case <-t.Context().Done():
				}
				return nil
			}
			c := &client{pid: func() int { return -1 }, deadlineOf: deadlineOf, disk: diskClock{sync: syncDisk}}
			ctx, cancel := c.withDeadline(t.Context(), methodTrim)
			defer cancel()
			<-time.After(row.call)
			if isLate := errors.Is(context.Cause(ctx), context.DeadlineExceeded); isLate != row.isLate {
				t.Errorf("%s: late: %v", name, isLate)
			}
		})
	}
}
