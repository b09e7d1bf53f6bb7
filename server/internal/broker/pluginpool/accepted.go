package pluginpool

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// acceptedName is the file of the data directory with the configurations that topics use. They may hold secrets.
const acceptedName = "partitioners.json"

// acceptedFormat is the version of that file.
const acceptedFormat = 1

type acceptedFile struct {
	Format  int        `json:"format"`
	Configs []accepted `json:"configurations"`
}

// ConfigID names a configuration of a partitioner, as a topic does.
type ConfigID struct {
	Partitioner string `json:"partitioner"`
	Digest      string `json:"digest"`
}

// accepted is a configuration under one digest. A new cluster secret gives it another.
type accepted struct {
	ConfigID
	Config json.RawMessage `json:"config"`
}

// acceptedConfigs holds the content of acceptedName.
type acceptedConfigs struct {
	data *datadir.Dir
	log  *slog.Logger
	all  atomic.Pointer[[]accepted] // replaced as a whole

	saving    iolock.Mutex // guards isUnsaved, and orders the changes
	isUnsaved bool
}

func (a *acceptedConfigs) load(data *datadir.Dir, log *slog.Logger) error {
	a.data = data
	a.log = log
	stored := acceptedFile{Format: acceptedFormat}
	path := filepath.Join(data.Path, acceptedName)
	text, err := vfs.ReadFile(data.FS, path)
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if err == nil && stored.Format != acceptedFormat {
		err = fmt.Errorf("it has format %d", stored.Format)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w; if the broker's file has the configurations of the partitioners in use, delete it", path, err)
	}
	a.all.Store(&stored.Configs)
	return nil
}

// of returns the configurations of a partitioner, the oldest first.
func (a *acceptedConfigs) of(partitioner string) []accepted {
	return slices.DeleteFunc(slices.Clone(*a.all.Load()), func(one accepted) bool { return one.Partitioner != partitioner })
}

// add stores a configuration unless it is empty or stored.
func (a *acceptedConfigs) add(one accepted) {
	a.change(func(all []accepted) []accepted {
		if one.Digest == "" || slices.ContainsFunc(all, func(other accepted) bool { return other.ConfigID == one.ConfigID }) {
			return all
		}
		return append(slices.Clip(all), one)
	})
}

// remove deletes the configurations that match.
func (a *acceptedConfigs) remove(matches func(accepted) bool) {
	a.change(func(all []accepted) []accepted { return slices.DeleteFunc(slices.Clone(all), matches) })
}

// change saves the result of f, which either adds or removes elements. After a failure, the next call saves it.
func (a *acceptedConfigs) change(f func([]accepted) []accepted) {
	a.saving.Lock()
	defer a.saving.Unlock()
	before := *a.all.Load()
	next := f(before)
	if len(next) == len(before) && !a.isUnsaved {
		return
	}
	a.all.Store(&next)
	text, err := json.Marshal(acceptedFile{acceptedFormat, next})
	if err == nil {
		err = a.data.WritePrivate(acceptedName, string(text))
	}
	if err != nil && !a.isUnsaved {
		a.log.Warn("the configuration of a partitioner was not saved; will retry", "err", err)
	}
	a.isUnsaved = err != nil
}
