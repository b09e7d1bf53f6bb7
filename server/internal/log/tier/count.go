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

// Count returns the number of uploaded records in [from, end) that are not hidden. It needs at most two trailers.
func (l *Log) Count(ctx context.Context, from, end record.Offset) (n int64, _ error) {
	v, err := l.loaded()
	if err != nil {
		return 0, err
	}
	from = max(from, v.Start)
	for _, o := range v.From(from) {
		base, next := max(o.Base, from), min(o.Next, end)
		if base >= next {
			break
		}
		n += int64(next - base)
		if isWhole := base == o.Base && next == o.Next; isWhole || o.Hidden == 0 {
			n -= o.Hidden
			continue
		}
		hidden, err := l.HiddenAt(ctx, next-1)
		if err != nil {
			return 0, err
		}
		for _, r := range hidden {
			n -= int64(max(min(r.To, next)-max(r.From, base), 0))
		}
	}
	return n, nil
}
