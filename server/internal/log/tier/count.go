package tier

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// NthLast returns the nth last uploaded record below end that is not hidden, or the start of the log if there are fewer.
// It needs at most two trailers.
func (l *Log) NthLast(ctx context.Context, end record.Offset, n int64) (record.Offset, error) {
	for n > 0 && end > l.Start() {
		_, o, err := l.objectAt(end - 1)
		if err != nil {
			return 0, err
		}
		if records := int64(o.Next-o.Base) - o.Hidden; end == o.Next && records < n {
			n -= records
			end = o.Base
			continue
		}
		hidden, err := l.HiddenAt(ctx, end-1)
		if err != nil {
			return 0, err
		}
		off := countBack(hidden, end, n)
		n = int64(o.Base - off)
		end = max(off, o.Base)
	}
	return max(end, l.Start()), nil
}

// countBack returns the nth last offset below end that is not hidden.
func countBack(hidden txnstate.Ranges, end record.Offset, n int64) record.Offset {
	off := end - record.Offset(n)
	for _, r := range slices.Backward(hidden) {
		if r.From < end && r.To > off {
			off -= min(r.To, end) - r.From
		}
	}
	return off
}
