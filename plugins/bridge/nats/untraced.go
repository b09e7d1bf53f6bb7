package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// checkUntraced returns a permanentError if neither a position nor a search can show whether a message was stored.
func (p *past) checkUntraced(ctx context.Context, d *destination, m *source) error {
	if m.sequence > max(d.Untraced, d.inherited.untraced) || m.sequence <= slices.Min(d.inherited.stored) {
		return nil
	}
	end, err := p.since(ctx, d, m.time)
	if err != nil {
		return err
	}
	if end.isWhole == nil {
		isWhole, err := p.isWhole(ctx, d.topic, end)
		if err != nil {
			return fmt.Errorf("look for removed records in topic %s: %w", d.topic, err)
		}
		end.isWhole = &isWhole
	}
	if *end.isWhole {
		return nil
	}
	return permanentError{
		fmt.Errorf("it may have been stored and removed before the partitions or the key changed; if consumers lack it, produce it to topic %s", d.topic),
	}
}

// isWhole reports whether no record was removed among those of a search, or directly before them.
func (p *past) isWhole(ctx context.Context, topic string, end *topicEnd) (bool, error) {
	for id, t := range end.tails {
		isWhole, err := p.isWholeTail(ctx, topic, id, t)
		if errors.Is(err, trunkline.ErrOffsetOutOfRange) || errors.Is(err, trunkline.ErrCorrupt) {
			return false, nil
		}
		if err != nil || !isWhole {
			return false, err
		}
	}
	return true, nil
}

func (p *past) isWholeTail(ctx context.Context, topic string, id trunkline.PartitionID, t tail) (bool, error) {
	var err error
	// rank counts the offsets below an offset, without markers and aborted records.
	rank := func(offset trunkline.Offset) int64 {
		var hidden int64
		if t.hasHidden && err == nil && offset > t.logStart {
			hidden, err = p.hiddenBelow(ctx, topic, id, offset)
		}
		return int64(offset) - hidden
	}
	before := rank(t.first)
	if t.records != rank(t.end)-before {
		return false, err
	}
	if before == 0 {
		return true, err
	}
	previous := sort.Search(int(t.first), func(offset int) bool { return rank(trunkline.Offset(offset+1)) == before })
	if err != nil {
		return false, err
	}
	return p.hasRecord(ctx, topic, id, trunkline.Offset(previous))
}

func (p *past) hiddenBelow(ctx context.Context, topic string, id trunkline.PartitionID, offset trunkline.Offset) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	found, err := p.client.Offsets(ctx, fmt.Sprintf("%s/%d@%d", topic, id, offset))
	if err != nil {
		return 0, err
	}
	if len(found) != 1 || found[0].Offset < 0 {
		return 0, fmt.Errorf("offset %d of partition %d is not available", offset, id)
	}
	return found[0].Hidden, nil
}

func (p *past) hasRecord(ctx context.Context, topic string, id trunkline.PartitionID, offset trunkline.Offset) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c, err := p.client.NewConsumer(ctx, []string{fmt.Sprintf("%s/%d@%d", topic, id, offset)}, trunkline.UntilLatest())
	if err != nil {
		return false, err
	}
	defer c.Close()
	for r, err := range c.Records(ctx) {
		return err == nil && r.Offset == offset, err
	}
	return false, ctx.Err()
}
