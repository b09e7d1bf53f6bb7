package stream

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
)

// refusing is a plugin that does not open logs, for a reason, as long as it has one.
type refusing struct {
	storage.Plugin
	why   atomic.Pointer[error]
	asked atomic.Int64
}

func (r *refusing) Open(ctx context.Context, q storage.OpenRequest) (storage.Opened, error) {
	r.asked.Add(1)
	if why := r.why.Load(); why != nil {
		return storage.Opened{}, *why
	}
	return r.Plugin.Open(ctx, q)
}

// Delete has nothing to delete.
func (r *refusing) Delete(context.Context, storage.Partition) error { return nil }

// refuse has a plugin adopted that refuses for that reason, and looks after the directory until the test ends.
func (m *machine) refuse(why error) (*refusing, <-chan error) {
	m.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = m.dir.Run(ctx)
	}()
	m.t.Cleanup(func() { cancel(); <-done })
	m.dir.Detach()
	r := &refusing{Plugin: m.server}
	r.why.Store(&why)
	killed := make(chan error, 8)
	if err := m.dir.Attach(context.Background(), &logdir.Plugin{Store: r, Kill: func(err error) { killed <- err }}); err != nil {
		m.t.Fatal(err)
	}
	return r, killed
}

func soon(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.Tick(2 * time.Millisecond)
	for end := time.Now().Add(2 * time.Minute); !ok(); <-tick {
		if time.Now().After(end) {
			t.Fatalf("not in time: %s", what)
		}
	}
}

func TestRefusedAdoptionIsRetried(t *testing.T) {
	for name, why := range map[string]error{"an error": errors.New("the moon is full"), "missing": storage.ErrDataMissing} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t, newFakeStore())
			l := m.open(0)
			put(t, l, "one")
			r, killed := m.refuse(why)
			if err := l.Stats().Down; !errors.Is(err, why) {
				t.Fatalf("the log is down: %v", err)
			}
			asked := r.asked.Load()
			soon(t, "it is tried again", func() bool { return r.asked.Load() > asked })
			r.why.Store(nil)
			soon(t, "it is back", func() bool { return l.Stats().Down == nil })
			put(t, l, "two")
			wantContents(t, l, "one", "two")
			if len(killed) > 0 {
				t.Errorf("the plugin was ended: %v", <-killed)
			}
		})
	}
}

func TestUnresponsivePluginIsNotRetried(t *testing.T) {
	m := newMachine(t, newFakeStore())
	l := m.open(0)
	put(t, l, "one")
	r, killed := m.refuse(fmt.Errorf("%w: open", storage.ErrNoAnswer))
	if err := <-killed; !errors.Is(err, storage.ErrNoAnswer) || r.asked.Load() != 1 {
		t.Fatalf("ended for %v, asked %d times", err, r.asked.Load())
	}
	m.dir.Detach()
	if err := m.dir.Attach(context.Background(), &logdir.Plugin{Store: m.server, Kill: func(error) {}}); err != nil {
		t.Fatal(err)
	}
	soon(t, "it is back", func() bool { return l.Stats().Down == nil })
	put(t, l, "two")
	wantContents(t, l, "one", "two")
}

// An error response shows that the store is still running, so it is no reason to restart the store.
func TestStoreThatRefusesOpenIsNotKilled(t *testing.T) {
	m := newMachine(t, newFakeStore())
	_, killed := m.refuse(errors.New("the moon is full"))
	if _, _, err := m.dir.Open(t.Context(), part(7), logdir.OpenOptions{Create: true}); err == nil || len(killed) > 0 {
		t.Errorf("%v, ended %d times", err, len(killed))
	}
}

// The restarted store is not killed for the same partition again, so that it can serve the other partitions.
func TestStoreThatNeverOpensPartitionIsKilledOnce(t *testing.T) {
	m := newMachine(t, newFakeStore())
	never := fmt.Errorf("%w: open", storage.ErrNoAnswer)
	open := func() error {
		_, _, err := m.dir.Open(t.Context(), part(7), logdir.OpenOptions{Create: true, Wait: time.Millisecond})
		return err
	}
	_, killed := m.refuse(never)
	if err := open(); !errors.Is(err, logio.ErrNoStore) || len(killed) != 1 {
		t.Fatalf("%v, ended %d times", err, len(killed))
	}
	r, killed := m.refuse(never)
	for range 3 {
		if err := open(); !errors.Is(err, storage.ErrNoAnswer) {
			t.Fatal(err)
		}
	}
	if r.asked.Load() != 1 || len(killed) != 0 {
		t.Errorf("its successor was asked %d times, and ended %d times", r.asked.Load(), len(killed))
	}
	// A deletion waits for no open, and for no pause.
	deleted := make(chan error, 1)
	go func() { deleted <- m.dir.Delete(t.Context(), part(7)) }()
	<-killed
	m.refuse(never)
	if err := <-deleted; err != nil {
		t.Error(err)
	}
}

// slowTrims is a plugin whose trims outlast the context of their caller.
type slowTrims struct {
	storage.Plugin
	giveUp context.CancelFunc
}

func (s slowTrims) Trim(ctx context.Context, r storage.TrimRequest) (storage.Trimmed, error) {
	s.giveUp()
	if ctx.Err() != nil {
		return storage.Trimmed{}, storage.ErrNoAnswer
	}
	return s.Plugin.Trim(ctx, r)
}

func TestCallerThatGivesUpATrimDoesNotEndThePlugin(t *testing.T) {
	m := newMachine(t, newFakeStore())
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	m.dir.Detach()
	plugin := &logdir.Plugin{Store: slowTrims{m.server, giveUp}, Kill: func(why error) { t.Errorf("killed: %v", why) }}
	if err := m.dir.Attach(t.Context(), plugin); err != nil {
		t.Fatal(err)
	}
	l := m.open(0)
	put(t, l, "a")
	put(t, l, "b")
	if start, err := l.Trim(ctx, 1); err != nil || start != 1 {
		t.Errorf("trim: %d, %v", start, err)
	}
}
