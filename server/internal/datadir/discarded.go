package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// DiscardedName is the folder with the logs that takeovers have replaced. Only operators delete them.
const DiscardedName = "discarded"

// Discard moves a directory of the default store to DiscardedName, unless it is missing or belongs to another topic id.
func (d *Dir) Discard(p storage.Partition) error {
	stored, err := d.StoredName(LogsName, p)
	if err != nil {
		return err
	}
	name, topicID := stored.String(), p.TopicID
	from := filepath.Join(d.Path, "logs", name)
	identity, err := vfs.ReadFile(d.FS, filepath.Join(from, kafkalog.PartitionMetadataName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if id, _ := kafkalog.ParsePartitionMetadata(identity); id != topicID { // the store does not delete such a directory either
		return nil
	}
	folder := filepath.Join(d.Path, DiscardedName, topicID)
	if err := vfs.MakeDirs(d.FS, folder); err != nil {
		return err
	}
	if err := d.FS.Rename(from, filepath.Join(folder, p.String())); err != nil {
		return err
	}
	return errors.Join(d.FS.SyncDir(folder), d.FS.SyncDir(filepath.Dir(from)))
}

// Discarded returns the folders of the discarded topics, relative to the data directory.
func (d *Dir) Discarded() (all []string) {
	entries, _ := d.FS.ReadDir(filepath.Join(d.Path, DiscardedName)) // it rarely exists
	for _, e := range entries {
		all = append(all, filepath.Join(DiscardedName, e.Name()))
	}
	return all
}
