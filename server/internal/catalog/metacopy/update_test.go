package metacopy

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// fixture is a running saver, and its store.
type fixture struct {
	metadata.Store
	t           *testing.T
	saver       *Saver
	path        string
	wholeReads  atomic.Int64
	dropsEvents atomic.Bool
	failsWatch  atomic.Bool // once
}

func (f *fixture) List(ctx context.Context, prefix string) (metadata.Snapshot, error) {
	if prefix == "/" {
		f.wholeReads.Add(1)
	}
	return f.Store.List(ctx, prefix)
}

func (f *fixture) Watch(ctx context.Context, prefix string, after metadata.Revision) (metadata.Watcher, error) {
	w, err := f.Store.Watch(ctx, prefix, after)
	return faultyWatcher{w, f}, err
}

type faultyWatcher struct {
	metadata.Watcher
	faults *fixture
}

func (w faultyWatcher) Next(ctx context.Context) ([]metadata.Event, error) {
	for {
		events, err := w.Watcher.Next(ctx)
		if w.faults.failsWatch.Swap(false) {
			return nil, metadata.ErrCompacted
		}
		if err != nil || !w.faults.dropsEvents.Load() {
			return events, err
		}
	}
}

func withSaver(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		quiet := slog.New(slog.DiscardHandler)
		data := &datadir.Dir{FS: vfs.OS(), Path: t.TempDir(), ClusterID: "c", ID: "d"}
		store, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "meta"), Logger: quiet})
		f := &fixture{Store: store, t: t, path: filepath.Join(data.Path, FileName)}
		f.must(err)
		f.saver, err = Open(Options{Data: data, Logger: quiet})
		f.must(err)
		f.must(f.saver.Begin(t.Context(), f, catalog.Cluster{ID: "c"}))
		var running sync.WaitGroup
		running.Go(func() { f.saver.Run(t.Context()) })
		t.Cleanup(func() {
			running.Wait()
			f.must(store.Close())
		})
		synctest.Wait()
		f.put("/cluster/level", "11")
		test(f)
	})
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// put saves a change, compares the file with the store, and returns the file.
func (f *fixture) put(key, value string, deletes ...string) []byte {
	f.t.Helper()
	ctx := f.t.Context()
	before, err := catalog.ReadMark(ctx, f, f.saver.key)
	f.must(err)
	_, err = f.Commit(ctx, metadata.Txn{Puts: []metadata.Put{{Key: key, Value: []byte(value)}}, Deletes: deletes})
	f.must(err)
	f.must(f.saver.Save(ctx))
	synctest.Wait()
	snap, err := f.Store.List(ctx, "/")
	f.must(err)
	got, err := f.load()
	f.must(err)
	if got.differsFrom(newCopy(f.saver.cluster, snap)) || min(got.Mark, got.Versions[f.saver.key]) <= before.Version {
		f.t.Fatalf("after %s at mark %d, the copy is %+v", key, before.Version, got)
	}
	packed, err := os.ReadFile(f.path)
	f.must(err)
	return packed
}

func (f *fixture) load() (*Copy, error) { return load(f.saver.opt.Data, f.saver.opt.Logger) }

func TestSaveReadsAndWritesOnlyTheChange(t *testing.T) {
	withSaver(t, func(f *fixture) {
		before := f.put("/users/a", "1")
		f.wholeReads.Store(0)
		after := f.put("/users/b", "2", "/users/a")
		if f.wholeReads.Load() > 0 || !bytes.HasPrefix(after, before) {
			f.t.Errorf("%d reads of the whole store, or the file was rewritten", f.wholeReads.Load())
		}
	})
}

func TestSaveBoundsTheDeltas(t *testing.T) {
	withSaver(t, func(f *fixture) {
		var value strings.Builder
		for range 1000 {
			value.WriteString(datadir.RandomID())
		}
		for range 10 {
			if size := len(f.put("/users/a", value.String())); size > 2*deltaBytesMin {
				f.t.Fatalf("%d bytes", size)
			}
		}
	})
}

func TestSaveIsCompleteAfterAFault(t *testing.T) {
	for name, fault := range map[string]func(f *fixture){
		"silent watch":   func(f *fixture) { f.dropsEvents.Store(true) },
		"failed watch":   func(f *fixture) { f.failsWatch.Store(true) },
		"objection":      func(f *fixture) { f.must(catalog.Object(f.t.Context(), f, "other")) },
		"deleted file":   func(f *fixture) { f.must(os.Remove(f.path)) },
		"truncated file": func(f *fixture) { f.must(os.Truncate(f.path, 5)) },
	} {
		t.Run(name, func(t *testing.T) {
			withSaver(t, func(f *fixture) {
				fault(f)
				f.put("/users/a", "1")
				f.put("/users/b", "2", "/users/a")
			})
		})
	}
}

func TestSaveWaitsBrieflyAndOnceForASilentWatch(t *testing.T) {
	withSaver(t, func(f *fixture) {
		f.dropsEvents.Store(true)
		begin := time.Now()
		f.put("/users/a", "1")
		f.put("/users/a", "2")
		if waited := time.Since(begin); waited > time.Second {
			f.t.Errorf("waited for %v", waited)
		}
	})
}

func TestSaveHasTheChangesThatASilentWatchHasSkipped(t *testing.T) {
	withSaver(t, func(f *fixture) {
		f.dropsEvents.Store(true)
		f.put("/users/a", "1")
		_, err := f.Commit(f.t.Context(), metadata.Txn{Deletes: []string{"/users/a"}})
		f.must(err)
		synctest.Wait()
		f.dropsEvents.Store(false)
		f.put("/users/b", "2")
	})
}

func TestAbandonedFeedPassesNoDeletionsOfAnEmptiedStore(t *testing.T) {
	f := newFeed(catalog.MarkKey(0, "d"))
	f.abandon()
	for _, key := range []string{"/cluster/id", f.own} {
		f.add([]metadata.Event{{Entry: metadata.Entry{Key: key, Revision: 9}, Deleted: true}})
	}
	if events := f.dequeue(); len(events) > 0 {
		t.Errorf("the copy would get %v", events)
	}
}

func TestLoadAcceptsOnlyTheDamageOfACrash(t *testing.T) {
	withSaver(t, func(f *fixture) {
		first := len(f.put("/users/a", "1"))
		packed := f.put("/users/a", "2")
		rest, err := unpack(packed[first:], new(delta))
		f.must(err)
		for size := len(packed) - len(rest) - 1; size >= first; size-- {
			f.must(os.Truncate(f.path, int64(size)))
			if c, err := f.load(); err != nil || c.Keys["/users/a"] != "1" {
				f.t.Fatalf("cut at %d: %+v, %v", size, c, err)
			}
		}
		packed[first-5]++
		f.must(os.WriteFile(f.path, packed, 0o600))
		if _, err := f.load(); err == nil {
			f.t.Error("damage before a valid delta was accepted")
		}
	})
}
