package publish

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// WithoutProducers returns the batches, or a copy without producer ids if they have any. The server reports malformed
// batches.
func WithoutProducers(batches []byte) []byte {
	for at, copied := 0, false; ; {
		size, err := record.SizeOf(batches[at:])
		if err != nil || size > len(batches)-at {
			return batches
		}
		if record.Batch(batches[at:]).ProducerID() >= 0 {
			if !copied {
				batches, copied = slices.Clone(batches), true
			}
			record.Batch(batches[at:at+size]).SetProducer(-1, -1, -1)
		}
		at += size
	}
}
