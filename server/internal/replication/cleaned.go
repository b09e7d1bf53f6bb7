package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Each replica cleans its own log, so their files differ. commitlog/progress.go has the rules for that.

var (
	errNewerValuesLost = errors.New("an unclean election has lost the records that replaced cleaned ones")
	errBatchesDiffer   = errors.New("the batches of cleaned or tiered logs differ")
)

// refetch ends the replica, whose log is then fetched again.
func (d *driver) refetch(why error) error {
	d.part.local.refetch = true
	return fmt.Errorf("%w, so the log is fetched again", why)
}

func (d *driver) prepareCopy(r reply, g logio.WriteGroup) error {
	if len(g.Bytes) == 0 {
		return nil
	}
	return d.replica.PrepareCopy(r.origin, d.following.fetch.Epoch)
}

// cleanedEvery is the time between two questions of a replica whose tombstones wait for the others.
const cleanedEvery = time.Second

// pollCleaned raises the purge limits until ctx ends. Each replica asks the others itself. A report in each fetch was
// rejected: idle followers send none, and a new leader would have to collect them all again.
func (m *Manager) pollCleaned(ctx context.Context) {
	for sleep(ctx, cleanedEvery*time.Duration(m.crowding())) {
		for _, p := range m.allParts() {
			if d := p.active.Load(); d != nil {
				d.pollCleaned()
			}
		}
	}
}

// pollCleaned asks all replicas, in sync or not, how far they have cleaned their logs.
func (d *driver) pollCleaned() {
	own, a, limit := d.replica.Progress(), d.part.assignment.Load(), d.replica.PurgeLimit()
	isAway := func(broker int32) bool { return broker != d.self.Broker && !d.part.m.reaches(broker) }
	if len(own.Passes) == 0 || own.Passes[len(own.Passes)-1].Cleaned <= limit || slices.ContainsFunc(a.Replicas, isAway) {
		return
	}
	var cleaned []record.Offset
	for l := range d.part.describe(d.ctx, a) {
		cleaned = append(cleaned, l.Cleaned)
	}
	if len(cleaned) == len(a.Replicas) {
		d.replica.SetPurgeLimit(max(limit, slices.Min(cleaned)))
	}
}

// rewrite repairs a segment of a cleaned or tiered log. It keeps the valid batches, because the leader may be damaged there.
func (d *driver) rewrite(damage *logio.CorruptError) error {
	own, err := d.part.served.LocalReplica()
	if err != nil {
		return err
	}
	if _, next := d.log.SegmentOf(damage.Segment); next > d.log.End() {
		ctx, cancel := context.WithTimeout(d.part.work, pluginTime)
		defer cancel()
		if err := own.Roll(ctx); err != nil {
			return err
		}
	}
	return own.Repair(d.part.work, damage.Segment, func(w io.Writer) (commitlog.Origin, error) {
		base, next := d.log.SegmentOf(damage.Segment)
		return d.readLeader(func(leader commitlog.Log, committed record.Offset) error {
			return d.copyValid(w, max(base, d.log.LogStart()), next, func(from, end record.Offset) error {
				if end > committed {
					return errors.New("the damaged records are not committed yet")
				}
				return copyBatches(tier.WithAborted(d.ctx), w, leader, from, end)
			})
		})
	})
}

// copyValid writes the valid batches of [from, end) in this broker's log, and calls missing for the offsets between them.
func (d *driver) copyValid(w io.Writer, from, end record.Offset, missing func(from, end record.Offset) error) error {
	r, err := d.log.Reader(d.part.work, from)
	if err != nil {
		return err
	}
	defer r.Idle()
	for ; from < end && err == nil; from = r.Offset() {
		var b record.Batch
		b, err = r.Next(d.part.work, end)
		switch _, damaged := errors.AsType[*logio.CorruptError](err); {
		case errors.Is(err, logio.ErrEnd):
			return nil
		case damaged:
			err = missing(from, min(r.Skip(d.part.work), end))
		case err != nil:
		case d.checkEpoch(b) != nil:
			err = missing(from, b.NextOffset())
		default:
			_, err = w.Write(b)
		}
	}
	return err
}

// copyBatches writes the batches of a log that have offsets in [from, end).
func copyBatches(ctx context.Context, w io.Writer, l commitlog.Log, from, end record.Offset) error {
	r, err := l.Reader(ctx, from)
	if err != nil {
		return err
	}
	defer r.Idle()
	for {
		b, err := r.Next(ctx, end)
		if errors.Is(err, logio.ErrEnd) || err == nil && b.BaseOffset() >= end {
			return nil
		}
		if err == nil {
			_, err = w.Write(b)
		}
		if err != nil {
			return err
		}
	}
}
