package backupcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// roundsMax limits the rounds of copyCleaned in one attempt.
	roundsMax = 20
	// A log is copied again when its files have more than staleFactor times its size, plus staleBytes.
	staleFactor, staleBytes = 3, 1 << 20
)

// copyCleaned copies a log from which records may vanish meanwhile. It works in rounds, each up to the end that the log
// has at its beginning. Two things make another round necessary:
//
//   - A record has gone because of a later one beyond that end. The next round copies the later one.
//   - A tombstone has gone before it was copied, while the files may have an older record of its key. The next round
//     starts over.
func (b *backingUp) copyCleaned(ctx context.Context, c *copying, syncs *errgroup.Group) error {
	defer b.closeFile(c, syncs)
	state, err := b.describe(ctx, c)
	if err != nil {
		return err
	}
	for c.reach = state.Reach; c.probing; {
		if err := b.probe(ctx, c, syncs); err != nil {
			return err
		}
	}
	if c.next > state.Start && len(c.files) == 0 { // probe has found a later start
		if state, err = b.describe(ctx, c); err != nil {
			return err
		}
	}
	safe, stored := record.Offset(0), int64(0) // the files have or do not need the tombstones below safe
	for _, f := range c.files {
		if n, _ := parseFileName(f.Name); n.run != c.run.Number { // those of an interrupted attempt were not checked
			safe = f.Next
			stored += f.Bytes
		}
	}
	key := logKey(c.topic.ID, c.id)
	safe = max(safe, min(b.safe[key], c.next))
	delete(b.safe, key)
	again := state.Purged > safe || stored > staleFactor*state.Bytes+staleBytes
	for range roundsMax {
		c.miss(c.next, state.Start)
		b.total, *c.log = b.total+int64(state.End-c.log.End), state.Log
		if again || len(c.files) == 0 || c.next < state.Start {
			b.closeFile(c, syncs)
			c.rewind(0)
			safe = max(state.Compacted, state.Purged)
			state.Unsure = 0
		}
		if err := b.awaitStable(ctx, c); err != nil {
			return err
		}
		err := b.copyRound(ctx, c, syncs)
		if err != nil && !errors.Is(err, trunkline.ErrOffsetOutOfRange) { // otherwise the start has moved
			return readFailed(err)
		}
		now, failed := b.describe(ctx, c)
		if failed != nil {
			return failed
		}
		again = now.Purged > safe || now.LeaderEpoch != state.LeaderEpoch || state.Unsure > safe && c.holes[1] > safe
		if err == nil && !again && !c.mayLack(&now) {
			b.safe[key] = max(safe, c.next)
			return nil
		}
		state, safe = now, max(safe, c.next)
	}
	return fmt.Errorf("records leave %s faster than they are copied: %w", c.address(), errChanged)
}

func (b *backingUp) describe(ctx context.Context, c *copying) (l backup.CleanedLog, _ error) {
	if err := b.ask(ctx, b.client, fmt.Sprintf("BACKUP LOG %s %d", c.topic.ID, c.id), nil, &l); err != nil {
		return l, readFailed(err)
	}
	if l.Epoch != c.log.Epoch || l.End < c.log.End {
		return l, fmt.Errorf("%s may have lost records: %w", c.address(), errChanged)
	}
	stream := setting.ParseStream(c.topic.Stream)
	// A later end would need a wait for later transactions. A stream with limits has none, and needs the later records,
	// because they may have replaced earlier ones.
	keepsEnd := l.Transactions && !stream.HasLimits()
	if keepsEnd && b.isAtCut {
		err := c.keepCut(&l)
		return l, err
	}
	l.Undecided = c.log.Undecided
	if keepsEnd && max(l.Start, l.Reach) <= c.log.End {
		l.End = c.log.End
		l.Imports = c.log.Imports
	}
	return l, nil
}

func (b *backingUp) read(ctx context.Context, c *copying, from record.Offset) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, b.wait)
	defer cancel()
	return b.client.Command(ctx, fmt.Sprintf("BACKUP READ %s %d %d", c.topic.ID, c.id, from), nil)
}

// probe compares the last file with the server's log, and gives it up if it differs.
func (b *backingUp) probe(ctx context.Context, c *copying, syncs *errgroup.Group) error {
	batches, err := b.read(ctx, c, c.next-1)
	switch {
	case errors.Is(err, trunkline.ErrOffsetOutOfRange): // the start has passed the files
		c.log.Start = c.next
		c.rewind(0)
		return nil
	case err != nil:
		return readFailed(err)
	}
	n, err := record.SizeOf(batches)
	if err != nil {
		return fmt.Errorf("%s has no batch at offset %d: %w", c.address(), c.next-1, errChanged)
	}
	return b.store(c, batches[:min(n, len(batches))], syncs)
}

// endsWith reports whether the last file ends with a batch of the server. If the cleaner may have changed the batch,
// only its leader epoch can be compared.
func (c *copying) endsWith(batch record.Batch) bool {
	last := c.files[len(c.files)-1]
	changed := c.log.Cleaned && (batch.Count() <= batch.LastDelta() || batch.BaseOffset() < c.reach)
	return identify(batch) == last.Last || changed && last.Epoch != nil && *last.Epoch == batch.Epoch()
}

// copyRound copies the log up to its known end.
func (b *backingUp) copyRound(ctx context.Context, c *copying, syncs *errgroup.Group) error {
	c.holes = [2]record.Offset{}
	for !c.isDone() {
		from := c.next
		batches, err := b.read(ctx, c, from)
		if err == nil {
			err = b.store(c, batches, syncs)
		}
		if err != nil {
			return err
		}
		if c.next == from { // an adopted log ends with a gap
			c.next = c.log.End
		}
	}
	return nil
}

// noteHoles notes the offsets of a batch that lacks records, or their contents.
func (c *copying) noteHoles(batch record.Batch) {
	if batch.Count() <= batch.LastDelta() || bytes.Contains(batch, []byte(backup.ErasedHeader)) {
		if c.holes[1] == 0 {
			c.holes[0] = max(batch.BaseOffset(), c.log.Start)
		}
		c.holes[1] = min(batch.NextOffset(), c.log.End)
	}
}

// mayLack reports whether the last round may have missed a record that the log had at its beginning.
func (c *copying) mayLack(now *backup.CleanedLog) bool {
	lo, hi := c.holes[0], c.holes[1]
	return lo < hi && (now.Reach > c.log.End || now.Start > max(lo, c.log.Start) || now.Removed.Count(lo, hi) != c.log.Removed.Count(lo, hi))
}
