package commitlog

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// admitImport decides about the batch of an import.
func (dd *Deduplicator) admitImport(producers *sequence.Table, b record.Batch) sequence.Verdict {
	initial, ok := dd.cfg.settings().Imports[sequence.ProducerOf(b)]
	if !ok {
		return sequence.Verdict{Err: UnknownImport(dd.cfg.name.Topic, sequence.ProducerOf(b))}
	}
	return producers.AdmitImport(b, dd.initialPosition(initial))
}

// UnknownImport returns the error for a batch whose import was replaced, or belongs to another topic or user.
func UnknownImport(topic string, producer int64) *errcode.Error {
	return errcode.New(errcode.ProducerFenced, fmt.Sprintf("producer %d is none of your imports into topic %s", producer, topic), "BRIDGE STATE shows the present one")
}

func (dd *Deduplicator) initialPosition(byPartition []sequence.Position) sequence.Position {
	if int(dd.cfg.name.ID) >= len(byPartition) {
		return sequence.Position{}
	}
	return byPartition[dd.cfg.name.ID]
}

// answerPositions returns the end of the log with the positions of all imports there, when that end is committed.
func (p *Partition) answerPositions(ctx context.Context) (Reply, error) {
	before := p.route.Load()
	truncations := p.Truncations()
	if before.role != roleLeading {
		return Reply{}, ErrNotLeader
	}
	reply, err := p.positions(ctx, before.log)
	if err != nil {
		return Reply{}, p.dedup.idsUnknown(before.log, err)
	}
	return reply, p.watchers.await(ctx, func() (bool, error) {
		committed := p.HighWatermark() >= reply.Offset // first, because the next leader has another high watermark
		now := p.route.Load()
		if now.role != roleLeading || now.since != before.since || p.Truncations() != truncations {
			return false, errOutdated
		}
		return committed, nil
	})
}

func (p *Partition) positions(ctx context.Context, l Log) (Reply, error) {
	err := p.derived.producers.Await(scanner{l}, ctx.Done()) // first, so that the writer does not wait for it
	if err != nil {
		return Reply{}, err
	}
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	state, err := p.derived.producers.Current(scanner{l})
	if err != nil {
		return Reply{}, err
	}
	reply := Reply{Offset: l.End(), Positions: make(map[int64]sequence.Position)}
	for id, initial := range p.cfg.settings().Imports {
		reply.Positions[id] = state.Producers.Position(id, p.dedup.initialPosition(initial))
	}
	return reply, nil
}

// KeepPositions saves the import positions in the records of l below an offset. After an error, these must stay.
func (dd *Deduplicator) KeepPositions(ctx context.Context, l Log, to record.Offset) error {
	return dd.derived.producers.KeepPositions(ctx, scanner{l}, to)
}
