package metacopy

import (
	"cmp"
	"maps"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Copy has the keys of a store that belong to no session.
type Copy struct {
	V       int    `json:"v"`
	Cluster string `json:"cluster"`
	Position
	Mark metadata.Version  `json:"mark"` // of the directory; the store had all these keys before the mark reached it
	Keys map[string]string `json:"keys"`

	provisional bool // it has a change that Position does not show yet, so the next update replaces it
	objected    bool // it has objections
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
	return cmp.Or(cmp.Compare(p.Generation, q.Generation), cmp.Compare(q.lacks(all), p.lacks(all)),
		cmp.Compare(sum(p), sum(q)), cmp.Compare(p.Revision, q.Revision))
}

func newCopy(c catalog.Cluster, snap metadata.Snapshot) *Copy {
	made := &Copy{
		V: formatVersion, Cluster: c.ID, Position: Position{Generation: c.Generation, Versions: make(map[string]metadata.Version), Revision: snap.Revision},
		Keys: make(map[string]string, len(snap.Entries)),
	}
	for _, e := range snap.Entries {
		if e.Session == metadata.NoSession {
			made.Keys[e.Key] = string(e.Value)
		}
		made.objected = made.objected || catalog.IsObjection(e.Key)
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

// delta leads from one copy to the next.
type delta struct {
	Position
	Mark    metadata.Version  `json:"mark"`
	Puts    map[string]string `json:"puts"`
	Deletes []string          `json:"deletes,omitempty"`
}

// deltaOf returns the delta for the newest events of some keys. The last of them has advanced the mark with the key own.
// It returns nil if c has them all.
func (c *Copy) deltaOf(events map[string]metadata.Event, own string) *delta {
	mark := events[own]
	if mark.Revision <= c.Revision {
		return nil
	}
	d := &delta{Position: Position{c.Generation, maps.Clone(c.Versions), mark.Revision}, Mark: max(c.Mark, mark.Version), Puts: make(map[string]string)}
	for key, e := range events {
		switch {
		case e.Revision <= c.Revision:
		case e.Deleted || e.Session != metadata.NoSession:
			d.Deletes = append(d.Deletes, key)
			delete(d.Versions, key)
		default:
			d.Puts[key] = string(e.Value)
			if catalog.IsMark(key) {
				d.Versions[key] = e.Version
			}
		}
	}
	return d
}

// apply returns the next copy, which takes over c.Keys.
func (c *Copy) apply(d *delta) *Copy {
	next := *c
	next.Position = d.Position
	next.Mark = d.Mark
	next.provisional = false
	maps.Copy(next.Keys, d.Puts)
	for _, key := range d.Deletes {
		delete(next.Keys, key)
	}
	return &next
}
