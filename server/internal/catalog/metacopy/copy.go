package metacopy

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// FileName is the copy's file in the data directory: a Copy as JSON, compressed by gzip, which adds a checksum.
const FileName = "metadata-copy.json.gz"

// formatVersion is the version of that JSON.
const formatVersion = 1

// Copy has the keys of a store that belong to no session.
type Copy struct {
	V       int    `json:"v"`
	Cluster string `json:"cluster"`
	Position
	Mark metadata.Version  `json:"mark"` // of the directory; the store had all these keys before the mark reached it
	Keys map[string]string `json:"keys"`

	provisional bool // it has a change that Position does not show yet, so the next update replaces it
}

// Position orders the copies of a cluster's brokers.
type Position struct {
	Generation int64                       `json:"generation"`    // see catalog.Cluster
	Versions   map[string]metadata.Version `json:"mark_versions"` // by the keys of all marks
	// Revision orders copies with the same Versions. No mark has advanced between their reads, and so no restore has
	// happened.
	Revision metadata.Revision `json:"revision"`
}

// lacks returns how many marks have a higher version in one of the other copies of the same generation. It is 0 for the
// newest copy, unless brokers have run on different states of the store.
func (p Position) lacks(others []report) int {
	behind := make(map[string]bool)
	for _, other := range others {
		if other.Copy == nil || other.Copy.Generation != p.Generation {
			continue
		}
		for key, version := range other.Copy.Versions {
			if version > p.Versions[key] {
				behind[key] = true
			}
		}
	}
	return len(behind)
}

// compare orders two of all copies. Of two histories, that of more brokers counts as the newer.
func (p Position) compare(q Position, all []report) int {
	sum := func(of Position) (n metadata.Version) {
		for _, version := range of.Versions {
			n += version
		}
		return n
	}
	return cmp.Or(cmp.Compare(p.Generation, q.Generation), cmp.Compare(q.lacks(all), p.lacks(all)), cmp.Compare(sum(p), sum(q)), cmp.Compare(p.Revision, q.Revision))
}

func newCopy(c catalog.Cluster, snap metadata.Snapshot) *Copy {
	made := &Copy{V: formatVersion, Cluster: c.ID, Position: Position{Generation: c.Generation, Versions: make(map[string]metadata.Version), Revision: snap.Revision}, Keys: make(map[string]string, len(snap.Entries))}
	for _, e := range snap.Entries {
		if e.Session == metadata.NoSession {
			made.Keys[e.Key] = string(e.Value)
		}
		if catalog.IsMark(e.Key) {
			made.Versions[e.Key] = e.Version
		}
	}
	return made
}

// differsFrom reports whether c has a change that makes it worth saving.
func (c *Copy) differsFrom(other *Copy) bool {
	decisions := func(of *Copy) map[string]string {
		keys := maps.Clone(of.Keys)
		maps.DeleteFunc(keys, func(key, _ string) bool { return !catalog.IsDecision(key) })
		return keys
	}
	return other == nil || other.provisional || !maps.Equal(decisions(c), decisions(other))
}

// load returns the copy in a directory, or nil if there is none.
func load(data *datadir.Dir) (*Copy, error) {
	path := filepath.Join(data.Path, FileName)
	packed, err := vfs.ReadFile(data.FS, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var c Copy
	var text []byte
	unpacker, err := gzip.NewReader(bytes.NewReader(packed))
	if err == nil {
		text, err = io.ReadAll(unpacker)
	}
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s is damaged (%w): remove it, and the directory counts as one from a backup: partitions with one replica then need trunkline cluster elect --unclean", path, err)
	case c.V > formatVersion:
		return nil, fmt.Errorf("%s has version %d, and this server reads up to %d: start a newer version", path, c.V, formatVersion)
	}
	return &c, nil
}

func (c *Copy) save(data *datadir.Dir) error {
	var packed bytes.Buffer
	packer, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed) // the level is valid
	if err := errors.Join(json.NewEncoder(packer).Encode(c), packer.Close()); err != nil {
		return err
	}
	return data.WritePrivate(FileName, packed.String()) // it has the cluster's secret
}
