package streams

import (
	"context"
	"hash/maphash"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// lastMessagesMax is the number of subjects that a republisher remembers, in about 2 MiB. It searches the subject index for
// any other subject.
const lastMessagesMax = 1 << 16

var subjectSeed = maphash.MakeSeed()

// lastMessages finds the values of Nats-Last-Sequence.
type lastMessages struct {
	partition *commitlog.Partition
	subjects  *subjectindex.Set
	known     map[uint64]record.Offset // by the hash of the subject
}

// clear must be called when records were skipped.
func (l *lastMessages) clear() { l.known = nil }

// replace makes a record the last message of its subject. It returns the previous message, or -1.
func (l *lastMessages) replace(ctx context.Context, backlog *commitlog.Backlog, subject []byte, off record.Offset) (record.Offset, error) {
	hash := maphash.Bytes(subjectSeed, subject)
	last, isKnown := backlog.Predecessor(off)
	if isKnown {
		delete(l.known, hash)
		return last, nil
	}
	last, isKnown = l.known[hash]
	switch {
	case isKnown && last < l.partition.Log().LogStart():
		last = -1
	case !isKnown || l.partition.Removed().Has(last):
		var err error
		last, err = l.subjects.Of(l.partition).LastBelow(ctx, subject, off)
		if err != nil {
			return -1, err
		}
	}
	if l.known == nil || !isKnown && len(l.known) >= lastMessagesMax {
		l.known = make(map[uint64]record.Offset)
	}
	l.known[hash] = off
	return last, nil
}
