package datadir

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// PartitionDir is a directory with the files <topic id>/<partition>.<suffix>, which a broker keeps beside the logs of its
// replicas. With the zero value, nothing is saved.
type PartitionDir struct {
	FS   vfs.FS
	Path string
}

// File returns the path of a partition's file, or "" if nothing is saved.
func (d PartitionDir) File(p storage.Partition, suffix string) string {
	if d.Path == "" {
		return ""
	}
	return filepath.Join(d.Path, p.TopicID, fmt.Sprintf("%d.%s", p.ID, suffix))
}

// RemovePartition deletes all files of a partition whose log is closed.
func (d PartitionDir) RemovePartition(p storage.Partition) error {
	if d.Path == "" {
		return nil
	}
	folder, prefix := filepath.Split(d.File(p, ""))
	entries, err := d.FS.ReadDir(filepath.Clean(folder))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			err = errors.Join(err, d.FS.RemoveAll(filepath.Join(folder, e.Name())))
		}
	}
	return err
}

// Remove deletes the files of a topic whose partitions are closed.
func (d PartitionDir) Remove(topicID string) error {
	if d.Path == "" || topicID == "" {
		return nil
	}
	return d.FS.RemoveAll(filepath.Join(d.Path, topicID))
}

// Retain deletes the files of all topics except the given ones. It keeps names that are not topic ids.
func (d PartitionDir) Retain(topicIDs map[string]bool) error {
	if d.Path == "" {
		return nil
	}
	entries, err := d.FS.ReadDir(d.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if id, bad := hex.DecodeString(e.Name()); bad == nil && len(id) == 16 && !topicIDs[e.Name()] {
			err = errors.Join(err, d.Remove(e.Name()))
		}
	}
	return err
}

// WritePartitionFile durably replaces a file <data directory>/<kind>/<topic id>/<name>, and makes its directories.
func WritePartitionFile(fsys vfs.FS, path string, content []byte) error {
	if err := vfs.MakeDirsVolatile(fsys, filepath.Dir(path)); err != nil {
		return err
	}
	return vfs.ReplaceFile(fsys, path, content, vfs.ReplaceOptions{Mode: vfs.Synced, SyncDirs: 3, Incomplete: path + vfs.NewSuffix})
}
