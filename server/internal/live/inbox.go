package live

import (
	"bytes"
	"hash/maphash"
	"sync"
)

// inboxesMax is the least number of reply subjects that a router stores. It stores up to twice as many, in about 2 MiB.
const inboxesMax = 1 << 16

var inboxSeed = maphash.MakeSeed()

// inboxes has the hashes of recent reply subjects. Clients may choose any prefix for their inboxes, so only the use of
// a subject shows that it is one.
type inboxes struct {
	mu           sync.Mutex
	newer, older map[uint64]struct{}
}

// add stores a reply subject, unless its prefix already keeps it from being a topic.
func (x *inboxes) add(reply []byte) {
	if reply[0] == '$' || bytes.HasPrefix(reply, []byte("_INBOX.")) {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.addLocked(maphash.Bytes(inboxSeed, reply))
}

func (x *inboxes) addLocked(hash uint64) {
	if x.newer == nil || len(x.newer) == inboxesMax {
		x.older, x.newer = x.newer, make(map[uint64]struct{})
	}
	x.newer[hash] = struct{}{}
}

// IsInbox reports whether a subject was the reply subject of a recent request to a subscription of this broker. An
// inbox that is asked for counts as recent again.
func (r *Router) IsInbox(subject []byte) bool {
	x, hash := &r.inboxes, maphash.Bytes(inboxSeed, subject)
	x.mu.Lock()
	defer x.mu.Unlock()
	_, found := x.newer[hash]
	if _, old := x.older[hash]; old && !found {
		x.addLocked(hash)
		return true
	}
	return found
}
