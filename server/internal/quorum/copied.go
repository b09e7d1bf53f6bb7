package quorum

import (
	"errors"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

// A copy of a member's files may lack changes that the member has confirmed since. Together with a lagging member, the copy
// could elect a leader without these changes. So a copy is replaced if the other members have a majority, and runs only if
// no majority is possible without it. Snapshots of a whole file system cannot be recognised as copies.

var errCopied = errors.New("its data directory is a copy that may be outdated, so it waits for all other voters")

// birthTime returns when a directory was created, in Unix nanoseconds, or 0 if that is unknown. Unlike an inode number, this
// time is neither reused nor changed by a new mount.
func birthTime(dir string) int64 { return sys.BirthTime(dir) }

// needsCopies reports whether all voters are connected, and those with their original files are no majority.
func (v view) needsCopies() bool {
	for _, l := range v.listed {
		if s, _ := v.process(l.process); s.Target != v.self.Target { // it may have the newest files
			return false
		}
	}
	members := 1 // this broker's copy
	originals := 0
	for _, s := range v.all[1:] {
		if !v.hasMember(s) {
			continue
		}
		members++
		if !s.Copied {
			originals++
		}
	}
	return 2*originals <= members && !v.hasMajority()
}
