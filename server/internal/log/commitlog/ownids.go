package commitlog

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Producers returns the batches that the log remembers of each idempotent producer, and its end at that moment.
func (o *LocalReplica) Producers(ctx context.Context) (map[int64]sequence.Remembered, record.Offset, error) {
	p := o.part
	if err := p.ids.Await(scanner{o.log}, ctx.Done()); err != nil { // first, so that the writer does not wait for it
		return nil, 0, err
	}
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	if err := o.check(); err != nil {
		return nil, 0, err
	}
	state, err := p.ids.Current(scanner{o.log})
	if err != nil {
		return nil, 0, err
	}
	p.ids.Expire()
	return state.Producers.Remembered(), o.log.End(), nil
}

// HoldsIDs reports whether the log remembers message ids. Before the first call of Producers, it may miss them.
func (o *LocalReplica) HoldsIDs() bool { return o.part.ids.HoldsIDs() }

// Continues reports whether the log has only grown since an earlier LocalReplica.
func (o *LocalReplica) Continues(earlier *LocalReplica) bool {
	return o.era == earlier.era && o.log == earlier.log
}
