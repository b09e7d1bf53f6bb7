package logdir_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// tardy is a store whose next answer to Locate is on its way while something else happens.
type tardy struct {
	storage.Plugin
	meanwhile *func()
}

func (s tardy) Locate(ctx context.Context, r storage.LocateRequest) (storage.Extent, error) {
	e, err := s.Plugin.Locate(ctx, r)
	if f := *s.meanwhile; f != nil {
		*s.meanwhile = nil
		f()
	}
	return e, err
}

// lookedUpLast is a store that ends when it is asked where an offset lies.
type lookedUpLast struct {
	storage.Plugin
	ends func()
}

func (s lookedUpLast) Locate(context.Context, storage.LocateRequest) (storage.Extent, error) {
	s.ends()
	return storage.Extent{}, fmt.Errorf("%w: locate", storage.ErrGone)
}

func TestReaderSurvivesPluginExitDuringLookup(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a")
	mustAdd(t, l, "b")
	if err := l.Close(context.Background()); err != nil {
		t.Fatal(err)
	}
	l = b.open(false, 1<<20) // where its batches lie is not known any more
	restarted := make(chan struct{})
	ends := func() {
		b.dir.Detach()
		go func() {
			defer close(restarted)
			b.restartStore()
		}()
	}
	if err := b.dir.Attach(context.Background(), &logdir.Plugin{Store: lookedUpLast{b.freshStore(), ends}, Kill: func(error) {}}); err != nil {
		t.Fatal(err)
	}
	want(t, read(t, l, 1), "b")
	<-restarted
}

// TestParkingDuringLookupLeaksNoDescriptor appends to another log while a reader's Locate call is in flight. The file
// that the reader receives must not take the place of the writer's file.
func TestParkingDuringLookupLeaksNoDescriptor(t *testing.T) {
	b := newBench(t) // two descriptors
	var meanwhile func()
	if err := b.dir.Attach(context.Background(), &logdir.Plugin{Store: tardy{b.freshStore(), &meanwhile}, Kill: func(error) { b.killed++ }}); err != nil {
		t.Fatal(err)
	}
	for _, l := range b.openMany(2, true, logdir.Settings{SegmentBytes: 1 << 20}) {
		mustAdd(t, l, "a")
		mustAdd(t, l, "b")
		if err := l.Close(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	logs := b.openMany(2, false, logdir.Settings{SegmentBytes: 1 << 20}) // where their batches lie is not known any more
	for off := range record.Offset(4) {
		mustAdd(t, logs[0], "x") // the one that is not used
		meanwhile = func() { mustAdd(t, logs[1], "y") }
		r, err := logs[0].NewReader(context.Background(), 1)
		if err != nil {
			t.Fatal(err)
		}
		if batch, err := r.Next(context.Background(), logs[0].End()); err != nil || batch.BaseOffset() != 1 {
			t.Fatalf("round %d: %v", off, err)
		}
		r.Idle()
	}
	for _, l := range logs {
		mustAdd(t, l, "z")
	}
	eventually(t, "two segments are open at most", func() bool { return b.descriptors() <= 2 })
}

// delayed is a store that calls a function between its work and its answer.
type delayed struct {
	storage.Plugin
	rolled, opened func()
}

func (s delayed) Roll(ctx context.Context, r storage.RollRequest) (storage.Lease, error) {
	defer s.rolled()
	return s.Plugin.Roll(ctx, r)
}

func (s delayed) Open(ctx context.Context, r storage.OpenRequest) (storage.Opened, error) {
	defer s.opened()
	return s.Plugin.Open(ctx, r)
}

func TestRollOfADeadPluginIsIgnoredWhileItsSuccessorTakesOver(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a")
	attach := func(rolled, opened func()) error {
		return b.dir.Attach(context.Background(), &logdir.Plugin{Store: delayed{b.freshStore(), rolled, opened}, Kill: func(error) {}})
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	rollEnded, attached := make(chan struct{}), make(chan error, 1)
	err := attach(func() {
		go func() { attached <- attach(func() {}, func() { cancel(); <-rollEnded }) }()
		<-ctx.Done()
	}, func() {})
	if err != nil {
		t.Fatal(err)
	}
	_ = l.Roll(ctx) // it may end without a plugin
	close(rollEnded)
	if err := <-attached; err != nil {
		t.Fatal(err)
	}
	mustAdd(t, l, "b")
	if err := l.Close(context.Background()); err != nil {
		t.Fatal(err)
	}
	want(t, read(t, b.open(false, 1<<20), 0), "a", "b")
}
