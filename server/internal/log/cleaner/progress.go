package cleaner

import (
	"encoding/json"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"path/filepath"
	"reflect"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// ProgressFiles is a commitlog.ProgressStore with a JSON file for each log. The zero value stores nothing.
type ProgressFiles struct {
	datadir.PartitionDir
	Logger *slog.Logger
}

// progressFile is the content of a file. CRC is the CRC-32 (IEEE) of the bytes of Progress.
type progressFile struct {
	Version  int             `json:"version"`
	CRC      uint32          `json:"crc32"`
	Progress json.RawMessage `json:"progress"`
}

const progressVersion = 1

func (d ProgressFiles) file(p storage.Partition) string { return d.File(p, "json") }

// Load implements commitlog.ProgressStore.
func (d ProgressFiles) Load(p storage.Partition) (progress commitlog.Progress, _ error) {
	if d.Path == "" {
		return progress, nil
	}
	text, err := vfs.ReadFile(d.FS, d.file(p))
	if errors.Is(err, fs.ErrNotExist) {
		return progress, nil
	} else if err != nil {
		return progress, err
	}
	var f progressFile
	if json.Unmarshal(text, &f) != nil || f.Version != progressVersion ||
		f.CRC != crc32.ChecksumIEEE(f.Progress) || json.Unmarshal(f.Progress, &progress) != nil {
		d.Logger.Error("progress of the cleaner is damaged; it starts over", "file", d.file(p))
		return commitlog.Progress{}, nil
	}
	return progress, nil
}

// Save implements commitlog.ProgressStore.
func (d ProgressFiles) Save(p storage.Partition, progress commitlog.Progress) error {
	switch {
	case d.Path == "":
		return nil
	case reflect.ValueOf(progress).IsZero():
		if err := d.FS.Remove(d.file(p)); errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		return d.FS.SyncDir(filepath.Dir(d.file(p)))
	}
	inner, err := json.Marshal(progress)
	if err != nil {
		return err
	}
	text, _ := json.Marshal(progressFile{progressVersion, crc32.ChecksumIEEE(inner), inner}) // inner is valid
	return datadir.WritePartitionFile(d.FS, d.file(p), text)
}
