// Package logio has the values and errors that all kinds of logs share: those in files (logdir), those of stores without
// files (stream), and those of other brokers. So readers and writers of a log do not depend on its engine.
package logio

import (
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// WriteGroup is the input of one append: whole batches in order, whose offsets continue the log.
type WriteGroup struct {
	Bytes        []byte
	More         [][]byte      // further whole batches, which are elsewhere in memory
	Base, Next   record.Offset // offsets [Base, Next)
	MaxTimestamp int64
	Age          storage.Age // of the segment from which the batches were copied; zero for new records
	// Urgent lets a small write group use the reserve of a full disk, because records cannot be deleted without it.
	Urgent bool
	// Written, if not nil, is called without locks after the bytes are written and before they are synced. From then on
	// Append either succeeds or fails with ErrUnknown.
	Written func()
}

// Parts yields Bytes, and then the elements of More.
func (g WriteGroup) Parts(yield func([]byte) bool) {
	for i, ok := 0, yield(g.Bytes); ok && i < len(g.More); i++ {
		ok = yield(g.More[i])
	}
}

// Size returns the bytes of all parts.
func (g WriteGroup) Size() (n int) {
	for part := range g.Parts {
		n += len(part)
	}
	return n
}

// Joined returns all parts as one, which is a copy if there are several.
func (g WriteGroup) Joined() []byte {
	if len(g.More) == 0 {
		return g.Bytes
	}
	return slices.Concat(slices.Collect(g.Parts)...)
}

// Stats describes the offsets and the size of a log at one moment.
type Stats struct {
	LogStart, Confirmed record.Offset
	Bytes               int64
	Segments            int
	Down                error // why the log refuses appends, or nil
}

// Batches yields the batches of all parts.
func (g *WriteGroup) Batches(yield func(record.Batch) bool) {
	for part := range g.Parts {
		for rest := record.Batch(part); len(rest) > 0; rest = rest[rest.Size():] {
			if !yield(rest[:rest.Size()]) {
				return
			}
		}
	}
}
