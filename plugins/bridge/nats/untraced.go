package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"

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
	return permanentError{fmt.Errorf("it may have been stored and removed before the partitions or the key changed; if consumers lack it, produce it to topic %s", d.topic)}
}

// isWhole reports whether no record was removed among those of a search, or directly before them.
func (p *past) isWhole(ctx context.Context, topic string, end *topicEnd) (bool, error) {
	for id, t := range end.tails {
		if t.records != int64(t.end-t.first) {
			return false, nil
		}
		if t.first == 0 {
			continue
		}
		exists, err := p.hasRecord(ctx, topic, id, t.first-1)
		if err != nil && !errors.Is(err, trunkline.ErrOffsetOutOfRange) && !errors.Is(err, trunkline.ErrCorrupt) {
			return false, err
		}
		if !exists {
			return false, nil
		}
	}
	return true, nil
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
