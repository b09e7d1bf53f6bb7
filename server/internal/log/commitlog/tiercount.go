package commitlog

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// NthLast works like removal.Set.Last for the records that readers get. It counts evicted ones in the bucket, because
// Removed may lack their markers and aborted batches.
func (p *Partition) NthLast(ctx context.Context, start, end record.Offset, n int64) (record.Offset, *errcode.Error) {
	off := p.Removed().Last(start, end, n)
	if !p.UsesTransactions() || off == start || off >= min(p.EvictedBelow(), end) {
		return off, nil
	}
	reply, fault := p.Ask(ctx, Question{Action: AskNthLast, Offsets: []record.Offset{end}, Count: n})
	return min(max(reply.Offset, start), end), fault
}

func (p *Partition) answerNthLast(ctx context.Context, end record.Offset, n int64) (Reply, error) {
	t := p.tiered()
	if t == nil {
		return Reply{}, notLeader(p.Address())
	}
	evicted := min(t.LocalStart(), end)
	local := p.Removed().Live(evicted, end)
	if local >= n {
		return Reply{Offset: p.Removed().Last(evicted, end, n)}, nil
	}
	off, err := t.cold.NthLast(ctx, evicted, n-local)
	return Reply{Offset: off}, err
}

// Count returns the number of records that readers get in [from, end). Like NthLast, it counts evicted ones in the bucket.
func (p *Partition) Count(ctx context.Context, from, end record.Offset) (int64, *errcode.Error) {
	if !p.UsesTransactions() || from >= min(p.EvictedBelow(), end) {
		return p.Removed().Live(from, end), nil
	}
	reply, fault := p.Ask(ctx, Question{Action: AskCount, Offsets: []record.Offset{from, end}})
	return reply.Count, fault
}

func (p *Partition) answerCount(ctx context.Context, from, end record.Offset) (Reply, error) {
	t := p.tiered()
	if t == nil {
		return Reply{}, notLeader(p.Address())
	}
	evicted := min(max(t.LocalStart(), from), end)
	local := p.Removed().Live(evicted, end)
	cold, err := t.cold.Count(ctx, from, evicted)
	return Reply{Count: cold + local}, err
}
