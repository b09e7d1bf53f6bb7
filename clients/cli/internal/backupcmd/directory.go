package backupcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/system/dirent"
)

// The versions of the files. Lower versions lack only newer fields, and are read in the same way.
const (
	format        = 5 // the previous release reads it
	formatLevel11 = 6
)

// Names in a backup directory.
const (
	indexName   = "backup.json"
	lockName    = "backup.lock"
	runsName    = "runs"
	recordsName = "records"
	newSuffix   = ".new"
)

// A backup has the verifiers of passwords, and all records.
const (
	fileMode = 0o600
	dirMode  = 0o700
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// index is the content of backup.json. Replacing it completes a run.
type index struct {
	Cluster string `json:"cluster"`
	Oldest  int    `json:"oldest"`
	Newest  int    `json:"newest"` // 0: no run is complete
}

// run is everything that one backup has, except for the content of the files.
type run struct {
	Number int               `json:"number"`
	Began  time.Time         `json:"began"`
	Topics []topic           `json:"topics"`
	Groups []backup.Group    `json:"groups"`
	Users  []json.RawMessage `json:"users"`
	Missed []missed          `json:"missed,omitempty"`
}

func (r *run) format() int {
	if slices.ContainsFunc(r.Topics, func(t topic) bool { return t.NeedsLevel11() || t.HasUndecided() }) ||
		slices.ContainsFunc(r.Groups, func(g backup.Group) bool { return g.NeedsLevel11() }) {
		return formatLevel11
	}
	return format
}

type topic struct {
	CopiedAt time.Time `json:"copied_at,omitzero"` // set if the run could not read the topic, and has it from an earlier run
	backup.Topic
	Files [][]file `json:"files"` // by partition, in the order of their offsets
}

// missed is the offsets [From, To), which the server deleted before a run copied them.
type missed struct {
	Topic     string `json:"topic"`
	Partition int    `json:"partition"`
	From      int64  `json:"from"`
	To        int64  `json:"to"`
}

// envelope is the form of every JSON file.
type envelope struct {
	Format  int             `json:"format"`
	CRC     uint32          `json:"crc32c"` // of Content, as it stands in the file
	Content json.RawMessage `json:"content"`
}

// directory is a backup directory.
type directory struct {
	path string
	lock *os.File // nil: there is no file to lock
	index
}

// withoutIndex is the advice for a backup without a sound index. No other file names the cluster.
const withoutIndex = "its runs can still be restored, but further ones need an empty directory"

// openForBackup locks a directory that is empty, or has backups of this cluster. It creates a missing one.
func openForBackup(path, cluster string) (_ *directory, err error) {
	d := &directory{path: path}
	if err := os.MkdirAll(path, dirMode); err != nil {
		return nil, err
	}
	names, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	has := func(name string) bool {
		return slices.ContainsFunc(names, func(e fs.DirEntry) bool { return e.Name() == name })
	}
	if !has(indexName) && d.findRuns() {
		return nil, fmt.Errorf("%s has lost its %s; %s", path, indexName, withoutIndex)
	}
	for _, e := range names {
		if !has(indexName) && !dirent.IsIncidental(e) && !slices.Contains([]string{lockName, indexName + newSuffix}, e.Name()) {
			return nil, fmt.Errorf("%s has other files, such as %s, and no %s; choose an empty directory", path, e.Name(), indexName)
		}
	}
	if err := d.acquireLock(os.O_RDWR | os.O_CREATE); err != nil {
		return nil, err
	}
	switch err = d.readIndex(); {
	case errors.Is(err, fs.ErrNotExist):
		d.index = index{Cluster: cluster, Oldest: 1}
		if err = writeJSON(filepath.Join(path, indexName), d.index); err == nil {
			err = platform.SyncDir(filepath.Dir(filepath.Clean(path)))
		}
	case errors.Is(err, errDamaged):
		err = fmt.Errorf("%w; %s", err, withoutIndex)
	case err == nil && d.Cluster != cluster:
		err = fmt.Errorf("%s has a backup of the cluster %s, and this server belongs to %s; choose another directory", path, d.Cluster, cluster)
	}
	if err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// openForRestore locks a directory with a complete run. It may be read-only, and lack a sound index.
func openForRestore(path string, note func(format string, args ...any)) (*directory, error) {
	if info, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
		return nil, fmt.Errorf("there is no directory %s; name one that trunkline backup has written", path)
	}
	d := &directory{path: path}
	if err := d.acquireLock(os.O_RDONLY); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err := d.loadRuns(note); err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// loadRuns finds the range of the complete runs, which must not be empty.
func (d *directory) loadRuns(note func(format string, args ...any)) error {
	err := d.readIndex()
	if (errors.Is(err, fs.ErrNotExist) || errors.Is(err, errDamaged)) && d.findRuns() {
		note("%v; the runs %d to %d were found without this file", err, d.Oldest, d.Newest)
		return nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s has no %s; name a directory that trunkline backup has written", d.path, indexName)
	}
	if err == nil && d.Newest == 0 {
		return fmt.Errorf("the first backup to %s was not completed; run trunkline backup again", d.path)
	}
	return err
}

func (d *directory) acquireLock(flag int) (err error) {
	if d.lock, err = os.OpenFile(filepath.Join(d.path, lockName), flag, fileMode); err != nil {
		return err
	}
	if err := platform.Lock(d.lock); err != nil {
		d.close()
		return fmt.Errorf("another backup or restore uses %s; wait for it to finish (%w)", d.path, err)
	}
	return nil
}

func (d *directory) close() {
	if d.lock != nil {
		_ = d.lock.Close() // nothing was written
	}
}

func (d *directory) readIndex() error { return readJSON(filepath.Join(d.path, indexName), &d.index) }

// findRuns takes the range of runs from the names of their files, and reports whether there is one. The file of a run
// is written after its records.
func (d *directory) findRuns() bool {
	files, _ := os.ReadDir(filepath.Join(d.path, runsName)) // what cannot be listed is not found
	d.index = index{}
	for _, e := range files {
		if n, err := strconv.Atoi(strings.TrimSuffix(e.Name(), ".json")); err == nil && n > 0 && filepath.Base(d.runPath(n)) == e.Name() {
			d.Oldest, d.Newest = min(cmp.Or(d.Oldest, n), n), max(d.Newest, n)
		}
	}
	return d.Newest > 0
}

func (d *directory) runPath(number int) string {
	return filepath.Join(d.path, runsName, fmt.Sprintf("%06d.json", number))
}

func (d *directory) topicPath(id string) string { return filepath.Join(d.path, recordsName, id) }

// plainName matches the ids of topics and the names of their files. It keeps paths inside the directory.
var plainName = regexp.MustCompile(`^[0-9A-Za-z_-]+(\.log)?$`)

func (d *directory) readRun(number int) (*run, error) {
	r := new(run)
	if err := readJSON(d.runPath(number), r); err != nil {
		return nil, err
	}
	for _, t := range r.Topics {
		foreign := func(f file) bool { return !plainName.MatchString(f.Name) }
		if !plainName.MatchString(t.ID) || len(t.Files) != len(t.Logs) || slices.ContainsFunc(slices.Concat(t.Files...), foreign) {
			return nil, fmt.Errorf("%s is damaged: the files of topic %s are wrong", d.runPath(number), t.Name)
		}
	}
	return r, nil
}

// commit completes a run whose files are durable. With keep above 0, it gives up all but that many runs.
func (d *directory) commit(r *run, keep int) error {
	if err := os.MkdirAll(filepath.Join(d.path, runsName), dirMode); err != nil {
		return err
	}
	for _, dir := range []string{filepath.Join(d.path, recordsName), d.path} {
		if err := platform.SyncDir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := writeJSON(d.runPath(r.Number), r); err != nil {
		return err
	}
	if d.Newest = r.Number; keep > 0 {
		d.Oldest = max(d.Oldest, r.Number-keep+1)
	}
	return writeJSON(filepath.Join(d.path, indexName), d.index)
}

// sweep deletes the files that no run needs. Without all, it looks only at those that the newest run has written.
func (d *directory) sweep(all bool) error {
	needed, first := make(map[string]bool), d.Newest
	if all {
		first = d.Oldest
	}
	for number := first; number <= d.Newest; number++ {
		r, err := d.readRun(number)
		if err != nil && number < d.Newest {
			return fmt.Errorf("%w; they are deleted once --keep no longer includes run %d", err, number)
		} else if err != nil {
			return err
		}
		for _, t := range r.Topics {
			for _, f := range slices.Concat(t.Files...) {
				needed[filepath.Join(d.topicPath(t.ID), f.Name)] = true
			}
		}
	}
	for number := d.Oldest - 1; number > 0 && all; number-- {
		if err := os.Remove(d.runPath(number)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	topics, err := os.ReadDir(filepath.Join(d.path, recordsName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, t := range topics {
		dir := d.topicPath(t.Name())
		files, _ := os.ReadDir(dir) // what cannot be listed stays
		for _, e := range files {
			if n, ok := parseFileName(e.Name()); ok && (all || n.run == d.Newest) && !needed[filepath.Join(dir, e.Name())] {
				err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
			}
		}
		if t.IsDir() {
			_ = os.Remove(dir) // fails unless it is empty
		}
	}
	return err
}

func readJSON(path string, into any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var e envelope
	switch err = json.Unmarshal(text, &e); {
	case e.Format > formatLevel11:
		return fmt.Errorf("%s has format %d, and this program reads %d; use a newer version", path, e.Format, formatLevel11)
	case err == nil && (e.Format < 1 || crc32.Checksum(e.Content, castagnoli) != e.CRC):
		err = errors.New("it fails its checksum")
	case err == nil:
		err = json.Unmarshal(e.Content, into)
	}
	if err != nil {
		return fmt.Errorf("%s %w: %w", path, errDamaged, err)
	}
	return nil
}

// writeJSON replaces a file atomically and durably.
func writeJSON(path string, content any) error {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(content); err != nil {
		return err
	}
	inner, version := strings.TrimSpace(text.String()), format
	if r, ok := content.(*run); ok {
		version = r.format()
	}
	f, err := os.OpenFile(path+newSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, fileMode)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "{\"format\":%d,\"crc32c\":%d,\"content\":%s}\n", version, crc32.Checksum([]byte(inner), castagnoli), inner)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return err
	}
	return platform.SyncDir(filepath.Dir(path))
}
