package commitlog

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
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
	return errcode.New(errcode.ProducerFenced,
		fmt.Sprintf("producer %d is none of your imports into topic %s", producer, topic), "BRIDGE STATE shows the present one")
}

func (dd *Deduplicator) initialPosition(byPartition []sequence.Position) sequence.Position {
	if int(dd.cfg.name.ID) >= len(byPartition) {
		return sequence.Position{}
	}
	return byPartition[dd.cfg.name.ID]
}

// answerPositions returns the end of the log with the positions of all imports there, when that end is committed.
func (dd *Deduplicator) answerPositions(ctx context.Context) (Reply, error) {
	before := dd.route.Load()
	truncations := dd.watermark.truncations.Load()
	if before.role != roleLeading {
		return Reply{}, ErrNotLeader
	}
	reply, err := dd.positions(ctx, before.log)
	if err != nil {
		return Reply{}, dd.idsUnknown(before.log, err)
	}
	return reply, dd.watchers.await(ctx, func() (bool, error) {
		committed := dd.watermark.load() >= reply.Offset // first, because the next leader has another high watermark
		now := dd.route.Load()
		if now.role != roleLeading || now.since != before.since || dd.watermark.truncations.Load() != truncations {
			return false, errOutdated
		}
		return committed, nil
	})
}

func (dd *Deduplicator) positions(ctx context.Context, l Log) (Reply, error) {
	err := dd.derived.producers.Await(scanner{l}, ctx.Done()) // first, so that the writer does not wait for it
	if err != nil {
		return Reply{}, err
	}
	dd.writeMu.Lock()
	defer dd.writeMu.Unlock()
	state, err := dd.derived.producers.Current(scanner{l})
	if err != nil {
		return Reply{}, err
	}
	reply := Reply{Offset: l.End(), Positions: make(map[int64]sequence.Position)}
	for id, initial := range dd.cfg.settings().Imports {
		reply.Positions[id] = state.Producers.Position(id, dd.initialPosition(initial))
	}
	return reply, nil
}
