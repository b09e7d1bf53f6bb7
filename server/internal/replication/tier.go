package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

var errTierUnknown = errors.New("the follower has not seen yet that the topic is tiered")

// mayPassStart reports whether a follower may get the start of the local log. One that lacks the topic's setting would take
// an eviction for a deletion, and report that to readers when it leads.
func (d *driver) mayPassStart(f *fetch) bool { return f.isTiered || !d.part.served.IsTiered() }

// startFor returns the offset below which a follower deletes records.
func (d *driver) startFor(f *fetch) record.Offset {
	start := d.trimmedTo() // first, because the setting precedes an eviction
	if !d.mayPassStart(f) {
		return 0
	}
	return start
}

// LacksLastCopy reports whether this broker's replica is offline because it is the last in sync, and its files are missing.
func (m *Manager) LacksLastCopy(id catalog.PartID) bool {
	p := m.part(id)
	if p == nil {
		return false
	}
	err := p.failing.Load()
	return err != nil && errors.Is(*err, errLastInSync) && errors.Is(*err, storage.ErrDataMissing)
}

// bucketTime limits a look at the bucket during an election.
const bucketTime = 5 * time.Second

// matchBucket precedes the leadership of a replica that an unclean election has chosen. It calls restart if the log does
// not continue the uploaded records. A follower in sync, or a record since the election, shows that this was done.
func (p *part) matchBucket(a *assignment, restart func(start record.Offset) error) error {
	if a.Unclean == 0 || len(a.InSync) > 1 || !p.served.IsTiered() {
		return nil
	}
	l := p.local.log
	if l.LogStart() > a.stored.UncleanEnd { // such a record was evicted
		return nil
	}
	if epochs, _ := l.Epochs(p.work); len(epochs) > 0 && epochs[len(epochs)-1].Epoch >= a.Unclean {
		return nil
	}
	ctx, cancel := context.WithTimeout(p.ctx, bucketTime)
	defer cancel()
	end, continues, err := p.served.Tiering().ClaimUnclean(ctx, l, a.Epoch)
	if err != nil {
		return fmt.Errorf("compare the log with object storage after an unclean election: %w", err)
	}
	if continues {
		return nil
	}
	p.log.Warn("the log lacks uploaded records, and begins again after them", "log_end", int64(l.End()), "uploaded", int64(end))
	if err := p.lowerCommitted(end); err != nil {
		return err
	}
	p.local.end = min(p.local.end, end)
	return restart(end)
}

// matchBucket is part.matchBucket for an open replica.
func (d *driver) matchBucket(a *assignment) error {
	if d.part.served.Leadership().Leads {
		return nil
	}
	return d.part.matchBucket(a, func(start record.Offset) error {
		d.following.reset()
		return d.replica.Restart(d.part.work, d.log.End(), start)
	})
}

// withUploaded returns the log of an election's winner as matchBucket will leave it.
func (p *part) withUploaded(ctx context.Context, l description) (description, error) {
	ctx, cancel := context.WithTimeout(ctx, bucketTime)
	defer cancel()
	m, err := p.served.Tiering().PreviewUnclean(ctx)
	if m == nil {
		return l, err
	}
	if diverges := l.LastEpoch >= 0 && l.LastEpoch < m.LastEpoch(); diverges || l.End < m.End {
		l.End = m.End
		l.HighWatermark = m.End
	}
	return l, nil
}

// restartRequest is a call of Restart, which run carries out. Otherwise checkLog could see the log in between.
type restartRequest struct {
	end, start record.Offset
	result     chan error
}

// Restart implements commitlog.Driver.
func (d *driver) Restart(ctx context.Context, end, start record.Offset) error {
	r := restartRequest{end, start, make(chan error, 1)}
	select {
	case d.part.local.restarts <- r:
		return <-r.result // each call of the plugin has a deadline
	case <-d.ctx.Done():
		return commitlog.ErrNotLeader
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (d *driver) restart(r restartRequest) error {
	if !d.part.served.Leadership().Leads {
		return commitlog.ErrNotLeader
	}
	defer d.answerParked(false)
	return d.replica.Restart(d.part.work, r.end, r.start)
}
