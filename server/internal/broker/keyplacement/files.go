package keyplacement

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// samplesDir is the folder of the data directory with one file per topic, named by its id.
const samplesDir = "samples"

// sampleFormat is the version of these files.
const sampleFormat = 1

// sampleFile is their JSON.
type sampleFile struct {
	Format int `json:"format"`
	Lineage
	Keys []Entry `json:"keys"`
}

// files saves the samples.
type files struct {
	data   *datadir.Dir
	log    *slog.Logger
	urgent chan struct{} // one slot

	mu      sync.Mutex
	pending map[string]*Topic // by id; nil: the file is to be removed
	saved   chan struct{}     // closed when they were tried
}

func (f *files) path(id string) string { return filepath.Join(f.data.Path, samplesDir, id) }

// load returns the stored sample of a topic, which may be empty or belong to an earlier lineage.
func (f *files) load(id string) (stored sampleFile, _ error) {
	text, err := vfs.ReadFile(f.data.FS, f.path(id))
	if errors.Is(err, fs.ErrNotExist) {
		return stored, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if err == nil && stored.Format != sampleFormat {
		err = fmt.Errorf("it has format %d", stored.Format)
	}
	if err != nil {
		return sampleFile{}, err
	}
	return stored, nil
}

// saveLater returns a channel that is closed after the next attempt to save a sample.
func (f *files) saveLater(t *Topic, urgent bool) <-chan struct{} {
	t.set.mu.Lock()
	defer t.set.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if t.set.topics[t.ID] == t { // otherwise the file is that of a later lineage
		f.pending[t.ID] = t
	}
	if urgent {
		raise(f.urgent)
	}
	return f.saved
}

func (f *files) removeLater(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pending[id] = nil
}

// run writes the pending changes until ctx ends, and once more then.
func (f *files) run(ctx context.Context) {
	for failing := false; ; {
		select {
		case <-backoff.NextTick(reviewEvery):
		case <-f.urgent:
		case <-ctx.Done():
		}
		over := ctx.Err() != nil
		err := f.flush()
		if err != nil && !failing {
			f.log.Warn("a sample of keys was not saved; will retry", "err", err)
		}
		if failing = err != nil; over {
			return
		}
	}
}

func (f *files) flush() (failure error) {
	f.mu.Lock()
	pending, saved := f.pending, f.saved
	f.pending, f.saved = make(map[string]*Topic), make(chan struct{})
	f.mu.Unlock()
	defer close(saved)
	for id, t := range pending {
		if t == nil {
			_ = f.data.FS.Remove(f.path(id)) // if this fails, Retain deletes the file later
		} else if err := f.save(t); err != nil {
			failure = err
			f.saveLater(t, false)
		}
	}
	return failure
}

func (f *files) save(t *Topic) error {
	text, err := json.Marshal(sampleFile{sampleFormat, t.Lineage, t.entries()})
	if err = errors.Join(err, vfs.MakeDirsVolatile(f.data.FS, f.path(""))); err != nil {
		return err
	}
	return f.data.WritePrivate(filepath.Join(samplesDir, t.ID), string(text))
}

func raise(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
