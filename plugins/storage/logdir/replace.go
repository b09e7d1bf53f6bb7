package logdir

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// SegmentInfo describes a segment with the offsets [Base, Next).
type SegmentInfo struct {
	Base, Next  record.Offset
	Bytes       int64
	First, Last time.Time // when its first and its last record were written, or later
}
