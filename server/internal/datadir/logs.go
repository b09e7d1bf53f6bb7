package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Log is the directory of a partition in one of the included stores.
type Log struct {
	Topic     string
	Partition partition.ID
	Path      string // below the data directory
}

// Logs returns the logs that the included stores have on disk.
func (d *Dir) Logs() (all []Log, _ error) {
	for _, store := range []string{"logs", "archive"} {
		entries, err := d.FS.ReadDir(filepath.Join(d.Path, store))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, e := range entries {
			if topic, id, ok := kafkalog.ParsePartitionDir(e.Name()); ok && e.IsDir() {
				all = append(all, Log{topic, id, filepath.Join(store, e.Name())})
			}
		}
	}
	return all, nil
}

// IsEmpty reports whether a log certainly has no records: its only segment is the first, and has no bytes.
func (d *Dir) IsEmpty(l Log) bool {
	segments, _ := d.FS.ReadDir(filepath.Join(d.Path, l.Path)) // after an error, the log does not count as empty
	segments = slices.DeleteFunc(segments, func(e fs.DirEntry) bool { return filepath.Ext(e.Name()) != ".log" })
	info, err := d.FS.Stat(filepath.Join(d.Path, l.Path, kafkalog.SegmentName(0)))
	return len(segments) == 1 && err == nil && info.Size == 0
}

// Quarantined returns the paths of the logs that were set aside, below the data directory.
func (d *Dir) Quarantined() []string { return d.directoriesIn("quarantine") }

// Adoptable returns the paths of the logs that wait to be adopted, below the data directory.
func (d *Dir) Adoptable() []string { return d.directoriesIn("adopt") }

func (d *Dir) directoriesIn(parent string) (paths []string) {
	entries, _ := d.FS.ReadDir(filepath.Join(d.Path, parent)) // the store reports why it cannot use the directory
	for _, e := range entries {
		if e.IsDir() && e.Name() != "lost+found" {
			paths = append(paths, filepath.Join(parent, e.Name()))
		}
	}
	return paths
}

// MetadataPath returns the file in which a server without a cluster keeps its topics.
func (d *Dir) MetadataPath() string { return filepath.Join(d.Path, "meta", "embedded.db") }

// HasMetadata reports whether that file may exist.
func (d *Dir) HasMetadata() bool { return vfs.MayExist(d.FS, d.MetadataPath()) }
