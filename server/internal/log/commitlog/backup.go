package commitlog

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

// DescribeForBackup returns what only the leader knows: the arrivals, from where on a Nats-TTL applies, and how far the
// cleaner has come in a compacted log.
func (p *Partition) DescribeForBackup(compacted bool) (l backup.CleanedLog, err error) {
	err = p.rules.describeNote(&l.Log)
	if err == nil {
		l.Schedules, err = p.rules.describeSchedules()
	}
	if err != nil {
		return l, err
	}
	var progress Progress
	if compacted {
		progress, err = p.Progress()
	}
	leadership := p.Leadership()
	if !leadership.Leads {
		return l, errcode.New(errcode.StorageUnavailable, "the leader of "+p.Address()+" has changed", "try again")
	}
	files, hasFiles := p.LocalLog().(ReplicaLog)
	l.HasLostStart = hasFiles && !p.IsTiered() && files.LostStart()
	if compacted {
		if progress.Reach == 0 {
			progress.First = p.HighWatermark()
		}
		l.LeaderEpoch = leadership.Since
		l.Compacted = progress.Cleaned
		l.Reach = progress.Reach
		l.Purged = progress.Purged
		l.Unsure = progress.First
	}
	return l, err
}

// describeNote sets the fields that come from the stored note of a stream.
func (sr *streamRules) describeNote(l *backup.Log) error {
	rules := sr.cfg.settings().Limits
	if rules == nil {
		return nil
	}
	end := sr.watermark.load() // first, because new rules are stored before the next record
	err := sr.removals.Check(sr.route.Load().log)
	var note limits.Note
	_ = json.Unmarshal(sr.removals.stored.Note(), &note) // there may be none yet
	l.Erasures = note.Erasures
	if inv := sr.currentInventory(); inv != nil { // a watcher sees the change before the note is stored
		inv.mu.RLock()
		l.Erasures = *inv.Erasures()
		inv.mu.RUnlock()
	}
	switch {
	case rules.TTLs && note.Rules.TTLs:
		l.TTLsFrom = note.TTLsFrom
	case rules.TTLs:
		l.TTLsFrom = end
	}
	if note.Noted.Time == 0 { // the arrivals are not complete yet
		return err
	}
	if len(note.Arrivals) == 0 {
		l.Arrivals = []backup.Arrival{{}} // all timestamps are right
	}
	for _, a := range note.Arrivals {
		l.Arrivals = append(l.Arrivals, backup.Arrival(a))
	}
	return err
}

// describeSchedules reads the inventory, because the stored note may be older than the removals that readers see.
func (sr *streamRules) describeSchedules() (state backup.Schedules, _ error) {
	if rules := sr.cfg.settings().Limits; rules == nil || !rules.Schedules {
		return state, nil
	}
	ctx, cancel := context.WithTimeout(sr.ctx, sr.cfg.PublishTimeout)
	defer cancel()
	_, err := sr.freshInventory(ctx, func(inv *inventory) { state = inv.ExportSchedules() })
	return state, err
}

// RestoreNote gives a stream that is being restored the state that its records do not show. It precedes them.
func (p *Partition) RestoreNote(ctx context.Context, all []backup.Arrival, schedules backup.Schedules) *errcode.Error {
	if p.Limits() == nil {
		return nil
	}
	q := Question{Action: AskRemove, Schedules: &schedules}
	for _, a := range all {
		q.Arrivals = append(q.Arrivals, limits.Arrival(a))
	}
	_, err := p.Ask(ctx, q)
	return err
}

// confirmFence answers AskFenced.
func (p *Partition) confirmFence(ctx context.Context) error {
	if set := p.cfg.settings(); !set.IsFenced && !set.IsForced {
		return unavailable(p.Address(), errOldSettings, "try again")
	}
	if _, err := p.rules.lockInventory(ctx, false); err != nil { // it waits for the writer, and ends the expiry of messages
		return err
	}
	end := p.LocalLog().End()
	p.writeMu.Unlock()
	if err := p.watchers.await(ctx, func() (bool, error) { return p.HighWatermark() >= end, nil }); err != nil {
		return err
	}
	if bound := p.ReadBound(); bound < end {
		return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("%s has an open transaction at offset %d", p.Address(), bound), "try again")
	}
	return nil
}
