package commitlog

import (
	"fmt"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ProgressStore keeps the Progress of this broker's replicas. Calls for one partition are made one at a time.
type ProgressStore interface {
	// Load returns the zero value if nothing is stored.
	Load(p storage.Partition) (Progress, error)
	// Save is durable when it returns nil. Saving the zero value must succeed on a full disk.
	Save(p storage.Partition, progress Progress) error
}

// cleaning stores the Progress of this broker's replica, and changes it by the rules of progress.go. It is safe for
// concurrent use.
type cleaning struct {
	cfg  *config
	disk *diskWatch

	saveMu     iolock.Mutex             // held while the progress is loaded or changed
	progress   atomic.Pointer[Progress] // nil: not loaded yet
	era        atomic.Uint64            // grows when the log may get other records at its offsets
	purgeLimit atomic.Int64             // see Replica.PurgeLimit
}

// Progress returns how far this broker's replica is cleaned. Only the first call reads a file.
func (p *Partition) Progress() (Progress, error) { return p.cleaning.load() }

func (c *cleaning) load() (Progress, error) {
	if c.progress.Load() == nil {
		if err := c.change(func(*Progress) (bool, error) { return false, nil }); err != nil {
			return Progress{}, err
		}
	}
	return *c.progress.Load(), nil
}

// change calls change with the progress, and saves the result if change returns true.
func (c *cleaning) change(change func(*Progress) (bool, error)) (err error) {
	store := c.cfg.Progress
	c.saveMu.Lock()
	defer c.saveMu.Unlock()
	if c.progress.Load() == nil {
		var loaded Progress
		if store != nil {
			loaded, err = store.Load(c.cfg.name)
			if err != nil {
				return fmt.Errorf("load the progress of cleaning: %w", err)
			}
		}
		c.progress.Store(&loaded)
	}
	next := *c.progress.Load()
	if changed, err := change(&next); !changed || err != nil {
		return err
	}
	if store != nil {
		err = c.disk.write(func() error { return store.Save(c.cfg.name, next) })
		if err != nil {
			return fmt.Errorf("save the progress of cleaning: %w", err)
		}
	}
	c.progress.Store(&next)
	return nil
}

func spanOf(l Log) Span { return Span{l.LogStart(), l.End()} }

// applyRule stores the result of a rule. If Cleaned falls, it ends the cleaner's pass.
func (c *cleaning) applyRule(rule func(Progress) (Progress, error)) error {
	return c.change(func(progress *Progress) (changed bool, _ error) {
		next, err := rule(*progress)
		if err != nil {
			return false, err
		}
		if next.Cleaned < progress.Cleaned {
			c.era.Add(1)
		}
		changed = !next.hasOffsetsOf(*progress)
		*progress = next
		return changed, nil
	})
}

// fit ends the cleaner's pass, and corrects the progress of a log that was opened or cut.
func (c *cleaning) fit(l ReplicaLog, leads bool) error {
	c.era.Add(1)
	c.purgeLimit.Store(0)
	return c.applyRule(func(progress Progress) (Progress, error) { return progress.fitted(spanOf(l), leads), nil })
}

// ForgetProgress removes the progress and the derived state of a log that was deleted.
func (p *Partition) ForgetProgress() error {
	p.derived.reset(nil)
	p.cleaning.era.Add(1)
	p.cleaning.progress.Store(&Progress{})
	return p.cleaning.change(func(*Progress) (bool, error) { return true, nil })
}

// Progress returns how far the log is cleaned. It does not block.
func (r *Replica) Progress() Progress { return *r.part.cleaning.progress.Load() }

// PrepareLead must succeed before the replica becomes the leader.
func (r *Replica) PrepareLead() error {
	if r.Progress().Reach <= r.log.End() {
		return nil
	}
	return r.part.cleaning.fit(r.files, true)
}

// PrepareCopy must succeed before a follower receives batches. After ErrTombstones, the log must be fetched again.
func (r *Replica) PrepareCopy(from Origin, epoch record.Epoch) error {
	if from == (Origin{}) && r.Progress().Copied == 0 {
		return nil
	}
	return r.part.cleaning.applyRule(func(p Progress) (Progress, error) { return p.copying(from, spanOf(r.log), epoch) })
}

// PurgeLimit returns the lowest Progress.Cleaned of all replicas, as SetPurgeLimit has reported it.
func (r *Replica) PurgeLimit() record.Offset { return record.Offset(r.part.cleaning.purgeLimit.Load()) }

// SetPurgeLimit reports that every replica has cleaned its log up to an offset.
func (r *Replica) SetPurgeLimit(cleaned record.Offset) {
	r.part.cleaning.purgeLimit.Store(int64(cleaned))
}
