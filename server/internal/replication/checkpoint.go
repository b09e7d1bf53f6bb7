package replication

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

const (
	// checkpointName is the file with the high watermarks of the replicas. See kafkalog.ParseOffsets for its format.
	checkpointName = "replication-offset-checkpoint"
	// cleanName is an empty file that exists between a stop that has synced all replicas and the next start.
	cleanName = "clean-stop"
	// saveEvery is the time between two checkpoints. It grows by as much for each savesPerPause partitions, because each
	// checkpoint has all of them.
	saveEvery     = 5 * time.Second
	savesPerPause = 2000
)

// watermarks are high watermarks by the names of the partitions' directories.
type watermarks map[string]record.Offset

func (w watermarks) String() string {
	lines := make([]string, 0, len(w))
	for name, offset := range w {
		dash := strings.LastIndexByte(name, '-')
		lines = append(lines, fmt.Sprintf("%s %s %d\n", name[:dash], name[dash+1:], offset))
	}
	slices.Sort(lines)
	return fmt.Sprintf("0\n%d\n%s", len(w), strings.Join(lines, ""))
}

// checkpoint stores the high watermarks. They are lower bounds. A log that ends below its own has lost records.
type checkpoint struct {
	data     *datadir.Dir
	wasClean bool                       // the last process has stopped with all replicas synced
	loaded   atomic.Pointer[watermarks] // of the last process; nil after the start

	writing iolock.Mutex // held while the file is written
	saved   watermarks
}

func loadCheckpoint(data *datadir.Dir, log *slog.Logger) (c *checkpoint, err error) {
	c = &checkpoint{data: data}
	if c.wasClean, err = data.RemoveFile(cleanName); err != nil {
		return nil, err
	}
	text, err := vfs.ReadFile(data.FS, filepath.Join(data.Path, checkpointName))
	if err == nil {
		c.saved, err = kafkalog.ParseOffsets(text)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("saved high watermarks cannot be read; the replicas will establish them again", "file", checkpointName, "err", err)
	}
	c.loaded.Store(new(c.saved))
	return c, nil
}

// loadedOf returns the high watermark that the last process has saved, or 0.
func (c *checkpoint) loadedOf(p storage.Partition) record.Offset {
	if w := c.loaded.Load(); w != nil {
		return (*w)[p.String()]
	}
	return 0
}

// forgetLoaded ends the start. A later topic is another one, even if it has the same name.
func (c *checkpoint) forgetLoaded() { c.loaded.Store(nil) }

func (c *checkpoint) saveLocked(parts []*part) error {
	w := make(watermarks, len(parts))
	for _, p := range parts {
		if p.hasReplica() {
			w[p.served.Name.String()] = record.Offset(p.committed.Load())
		}
	}
	if maps.Equal(w, c.saved) {
		return nil
	}
	err := c.data.WriteFile(checkpointName, w.String())
	if err == nil {
		c.saved = w
		return nil
	}
	// An old file is harmless, unless one of its entries is no lower bound any more. Removing it needs no space.
	for p, offset := range c.saved {
		if offset > w[p] {
			if _, err = c.data.RemoveFile(checkpointName); err == nil {
				c.saved = nil
			}
			break
		}
	}
	return err
}

// rewrite writes the file again without a change.
func (c *checkpoint) rewrite() error {
	c.writing.Lock()
	defer c.writing.Unlock()
	return c.data.WriteFile(checkpointName, c.saved.String())
}

// hasRecords reports whether the file may have a high watermark above 0 for a partition.
func (c *checkpoint) hasRecords(p *part) bool {
	c.writing.Lock()
	defer c.writing.Unlock()
	return p.committed.Load() > 0 || c.saved[p.served.Name.String()] > 0
}

// lower saves the high watermarks if the file has one above end for a partition.
func (c *checkpoint) lower(p storage.Partition, end record.Offset, parts func() []*part) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.saved[p.String()] <= end {
		return nil
	}
	return c.saveLocked(parts())
}

// close saves the state for the next start. See stopAll for intact.
func (c *checkpoint) close(parts []*part, intact bool) (err error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.loaded.Load() == nil {
		err = c.saveLocked(parts)
	} else { // the start was interrupted, before any replica was used
		intact = c.wasClean
	}
	if intact {
		err = errors.Join(err, c.data.WriteFile(cleanName, ""))
	}
	return err
}

func (m *Manager) save() {
	m.checkpoint.writing.Lock()
	defer m.checkpoint.writing.Unlock()
	if err := m.checkpoint.saveLocked(m.allParts()); err != nil {
		m.due.save.Store(true)
		m.log.Warn("high watermarks were not saved; will retry", "err", err)
	}
}

func (m *Manager) saveRegularly(ctx context.Context) {
	for sleep(ctx, saveEvery*time.Duration(1+len(m.allParts())/savesPerPause)) {
		if m.due.save.Swap(false) { // each change of a high watermark leads to a tick
			m.save()
		}
	}
}
