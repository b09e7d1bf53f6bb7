package commitlog

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// NthLast works like removal.Set.Last for the records that readers get. It counts evicted ones in the bucket, because
// Removed may lack their markers and aborted batches.
func (tr *Tiering) NthLast(ctx context.Context, leader Asker, start, end record.Offset, n int64) (record.Offset, *errcode.Error) {
	off := tr.txns.removed().Last(start, end, n)
	if !tr.txns.inUse() || off == start || off >= min(tr.EvictedBelow(), end) {
		return off, nil
	}
	reply, fault := leader.Ask(ctx, Question{Action: AskNthLast, Offsets: []record.Offset{end}, Count: n})
	return min(max(reply.Offset, start), end), fault
}

func (tr *Tiering) answerNthLast(ctx context.Context, end record.Offset, n int64) (Reply, error) {
	t := tr.leaderLog()
	if t == nil {
		return Reply{}, notLeader(tr.cfg.address)
	}
	evicted := min(t.LocalStart(), end)
	local := tr.txns.removed().Live(evicted, end)
	if local >= n {
		return Reply{Offset: tr.txns.removed().Last(evicted, end, n)}, nil
	}
	off, err := t.cold.NthLast(ctx, evicted, n-local)
	return Reply{Offset: off}, err
}

// Count returns the number of records that readers get in [from, end). Like NthLast, it counts evicted ones in the bucket.
func (tr *Tiering) Count(ctx context.Context, leader Asker, from, end record.Offset) (int64, *errcode.Error) {
	if !tr.txns.inUse() || from >= min(tr.EvictedBelow(), end) {
		return tr.txns.removed().Live(from, end), nil
	}
	reply, fault := leader.Ask(ctx, Question{Action: AskCount, Offsets: []record.Offset{from, end}})
	return reply.Count, fault
}

func (tr *Tiering) answerCount(ctx context.Context, from, end record.Offset) (Reply, error) {
	t := tr.leaderLog()
	if t == nil {
		return Reply{}, notLeader(tr.cfg.address)
	}
	evicted := min(max(t.LocalStart(), from), end)
	local := tr.txns.removed().Live(evicted, end)
	cold, err := t.cold.Count(ctx, from, evicted)
	return Reply{Count: cold + local}, err
}
