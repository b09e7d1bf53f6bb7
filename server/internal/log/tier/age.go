package tier

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/retention"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// ageWatch measures the elapsed time since the records below end were in the bucket. So retention continues while the
// wall clock is in doubt.
type ageWatch struct {
	end   record.Offset
	since time.Time
}

// retainedFrom returns the start that retention gives the whole log. The bucket's clock is not enough to protect it,
// because a directory has the clock of the broker.
func (l *Log) retainedFrom(m *manifest.Manifest, limit logdir.Retention) record.Offset {
	clock := l.clock.Load()
	now, _ := clock.now()
	early := clock.broker.Early()
	start := m.RetainedFrom(l.local(), limit, min(now, early.UnixMilli()))
	watch := &clock.watch
	if watch.end <= m.Start || watch.end > m.End {
		*watch = ageWatch{m.End, time.Now()}
	}
	isFromFuture := len(m.Objects) > 0 && m.Objects[0].Written > early.UnixMilli()
	isInDoubt := isFromFuture || clock.broker.Late().Sub(early) > retention.GapMax
	if isInDoubt && limit.Time > 0 && time.Since(watch.since) >= limit.Time {
		return max(start, watch.end)
	}
	return start
}

// redateExpired starts the delay of expired objects again if a clock that was ahead has dated them.
func (l *Log) redateExpired(ctx context.Context) error {
	_, now := l.clock.Load().now()
	now = max(now, l.bucket.opt.Clock.Late().UnixMilli())
	expired := l.Manifest().Expired
	if len(expired) == 0 || expired[0].Since <= now+l.bucket.opt.DeleteDelay.Milliseconds() {
		return nil
	}
	_, err := l.commit(ctx, func(m manifest.Manifest) (manifest.Manifest, error) {
		m.Expired = slices.Clone(m.Expired)
		for i := range m.Expired {
			m.Expired[i].Since = min(m.Expired[i].Since, now)
		}
		return m, nil
	})
	return err
}
