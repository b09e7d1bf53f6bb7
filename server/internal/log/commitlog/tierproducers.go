package commitlog

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// KeepProducers calls trim, which deletes the records of this broker's replica below an offset. In a tiered partition, it
// first saves the last batches and markers of their producers.
func (p *Partition) KeepProducers(ctx context.Context, l Log, to record.Offset, trim func() error) error {
	if !p.IsTiered() {
		return trim()
	}
	short, cancel := context.WithTimeout(ctx, producersWait)
	defer cancel()
	evicted, err := p.producersBelow(short, l, to)
	if err == nil {
		err = p.dedup.tracker.ImportEvicted(evicted)
	}
	if err != nil {
		return fmt.Errorf("save the producers of the records below offset %d: %w", to, err)
	}
	defer p.dedup.tracker.SaveEvicted() // a full disk has room then
	return trim()
}

// producersWait limits the wait for trackers that still read the log. markersPause is the pause between two attempts.
const producersWait, markersPause = 5 * time.Second, 10 * time.Millisecond

func (p *Partition) producersBelow(ctx context.Context, l Log, end record.Offset) ([]byte, error) {
	markers, err := p.markersBelow(ctx, end)
	if err == nil {
		err = p.dedup.tracker.Await(scanner{l}, ctx.Done()) // first, so that the writer does not wait for it
	}
	if err != nil {
		return nil, err
	}
	select {
	case p.writeMu.held <- struct{}{}:
		defer p.writeMu.Unlock()
	case <-ctx.Done():
		return nil, errDiskBusy
	}
	state, err := p.dedup.tracker.Current(scanner{l})
	if err != nil {
		return nil, err
	}
	return state.Evicted(end, markers), nil
}

func (p *Partition) markersBelow(ctx context.Context, end record.Offset) ([]byte, error) {
	for p.UsesTransactions() && p.txns.tracker.Failure() == nil { // the eviction may remove the damage
		markers, err := p.txns.tracker.LastMarkers(end)
		if err == nil || backoff.Sleep(ctx, markersPause) != nil {
			return markers, err
		}
	}
	return p.dedup.tracker.EvictedMarkers()
}
