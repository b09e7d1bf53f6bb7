package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

func TestRemovePartitionKeepsTheFilesOfOtherPartitions(t *testing.T) {
	d := PartitionDir{FS: vfs.OS(), Path: t.TempDir()}
	removed := storage.Partition{TopicID: "id", ID: 1}
	kept := storage.Partition{TopicID: "id", ID: 10}
	err := d.RemovePartition(removed) // the topic has no folder yet
	for _, file := range []string{d.File(removed, "0"), d.File(removed, "transactions.1"), d.File(kept, "0")} {
		err = errors.Join(err, WritePartitionFile(d.FS, file, nil))
	}
	err = errors.Join(err, d.RemovePartition(removed))
	left, _ := os.ReadDir(filepath.Join(d.Path, "id"))
	if err != nil || len(left) != 1 || left[0].Name() != "10.0" {
		t.Errorf("got %v, %v; want only 10.0", left, err)
	}
}
