package commitlog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// Deduplicator removes the requests from a write group that repeat stored records, or whose conditions do not hold. Only
// the holder of writeMu may check.
type Deduplicator struct {
	*core
	derived  *derivedState
	inFlight *inFlight // completes a duplicate when its original is committed
	wholeLog func() Log

	last lastRecord
}

// Deduplicator returns the part that has the partition's message ids and import positions.
func (p *Partition) Deduplicator() *Deduplicator { return &p.dedup }

// idsUnknown returns the error for a request that cannot be compared with the last records of l.
func (dd *Deduplicator) idsUnknown(l Log, cause error) *errcode.Error {
	if closed := dd.route.closedBy(); closed != nil {
		return closed
	}
	what := fmt.Sprintf("the ids of the last records in %s are not known yet: %v", dd.cfg.address, cause)
	if down := l.Stats().Down; down != nil {
		what = fmt.Sprintf("%s takes no records now: %v", dd.cfg.address, down)
	}
	return errcode.Wrap(errcode.StorageUnavailable, cause, what, "nothing was written; try again")
}

// repetition is a numbered batch that was removed from its write group, because the write group also has its original.
type repetition struct {
	duplicate
	link Link
}

// checkSequences removes the numbered batches from g that must not be written. g begins at base. The caller passes the
// result to resolveRepetitions after the write.
func (dd *Deduplicator) checkSequences(g *writeGroup, l Log, base record.Offset) (repeated []repetition) {
	state, err := dd.derived.producers.Current(scanner{l})
	if err == nil {
		state.Producers.BeginGroup()
	}
	var txns txnstate.Group
	if err == nil && g.checksTransactions {
		txns, err = dd.derived.txns.BeginGroup()
	}
	next := base
	isLeader := sync.OnceValue(dd.route.isCertainLeader)
	g.removeRequests(func(w *waiter, batch []byte) bool {
		var verdict sequence.Verdict
		switch {
		case !w.link.Holds():
			verdict.Err = Broken(dd.cfg.address)
		case err != nil:
			verdict.Err = dd.idsUnknown(l, err)
		case sequence.IsImport(record.Batch(batch).ProducerID()):
			verdict = dd.admitImport(&state.Producers, batch)
		default:
			admit := state.Producers.Admit
			if w.anySequence {
				admit = state.Producers.AdmitAny
			}
			verdict = txns.Check(batch, unendedOf(w))
			if verdict.Err == nil && !record.Batch(batch).Control() {
				verdict = admit(batch, next)
			}
			if verdict.Err != nil && !isLeader() {
				verdict.Err = inDoubt(dd.cfg.address, verdict.Err)
			}
		}
		d := duplicate{w.completion, Outcome{Base: verdict.Original, N: int(w.n), Duplicate: true}}
		switch {
		case verdict.Err != nil:
			w.link.Break()
			w.completion.Resolved(Outcome{N: int(w.n), Err: verdict.Err})
		case !verdict.Duplicate:
			txns.Admit(batch, next)
			next += record.Offset(w.n)
			return false
		case verdict.Original >= base:
			repeated = append(repeated, repetition{d, w.link})
		default:
			dd.inFlight.awaitOriginal(g, l, d)
		}
		return true
	})
	return repeated
}

// resolveRepetitions makes the repetitions wait for their originals in g, or fail with the error of its write. They
// wait for the high watermark even if g does not.
func (dd *Deduplicator) resolveRepetitions(g *writeGroup, l Log, repeated []repetition, err error) {
	for _, r := range repeated {
		if err == nil {
			dd.inFlight.awaitOriginal(g, l, r.duplicate)
			continue
		}
		r.link.Break()
		r.completion.Resolved(Outcome{N: r.N, Err: appendError(&dd.cfg, dd.route.Load(), err)})
	}
}

// scanner makes a Log a dedup.Log and a txnstate.Log.
type scanner struct{ Log }

func (l scanner) WrittenSince(at time.Time) record.Offset {
	files, ok := l.Log.(rewritable)
	if !ok { // such a store keeps no times
		return l.Stats().LogStart
	}
	for _, s := range files.Segments() {
		if !s.Last.Before(at) {
			return s.Base
		}
	}
	return l.End()
}

func (l scanner) Scan(ctx context.Context, from, end record.Offset, visit func(record.Batch)) error {
	return l.scan(ctx, from, end, true, visit)
}

func (l scanner) ScanAll(ctx context.Context, from, end record.Offset, visit func(record.Batch)) error {
	return l.scan(ctx, from, end, false, visit)
}

// scan continues after damaged and deleted batches if skips is true.
func (l scanner) scan(ctx context.Context, from, end record.Offset, skips bool, visit func(record.Batch)) error {
	for from < end {
		r, err := l.Reader(ctx, from)
		for err == nil {
			var b record.Batch
			b, err = r.Next(ctx, end)
			if err == nil {
				visit(b)
				err = ctx.Err()
			}
			from = max(from, r.Offset())
		}
		if r != nil {
			if _, damaged := errors.AsType[*logio.CorruptError](err); damaged && skips {
				from = r.Skip(ctx)
				err = nil
			}
			r.Idle()
		}
		switch {
		case errors.Is(err, logio.ErrEnd):
			return nil
		case skips && errors.Is(err, storage.ErrOffsetOutOfRange) && l.Stats().LogStart > from:
			from = l.Stats().LogStart // retention has deleted these records
		case err != nil && !errors.Is(err, logio.ErrMoved):
			return err
		}
	}
	return nil
}

// lastID reads the id of the record before end from the log. It returns the zero ID if there is none.
func lastID(ctx context.Context, l Log, end record.Offset) (msgid.ID, error) {
	if end <= l.Stats().LogStart {
		return msgid.ID{}, nil
	}
	r, err := l.Reader(ctx, end-1)
	if err != nil {
		return msgid.ID{}, err
	}
	defer r.Idle()
	b, err := r.Next(ctx, end)
	if err != nil {
		return msgid.ID{}, err
	}
	var rec record.Record
	var id msgid.ID
	for it := record.NewIterator(b); ; id = dedup.IDOf(&rec) {
		if _, ok := it.Next(&rec); !ok {
			return id, nil // also for a compressed batch, whose ids are ignored
		}
	}
}

// BeforeTrim saves what detects the retries of the records of l below an offset. After an error, the records must stay.
func (dd *Deduplicator) BeforeTrim(ctx context.Context, l Log, to record.Offset) error {
	return dd.derived.beforeTrim(ctx, l, to)
}

// Evicted returns the producers of deleted records, which a leader passes to a replica that has never had the records.
func (dd *Deduplicator) Evicted() *derived.Evicted { return &dd.derived.evicted }

// TrimmedIDs returns the saved ids of deleted records.
func (dd *Deduplicator) TrimmedIDs() TrimmedIDs { return dd.derived.producers }

// TrimmedIDs passes the ids and import positions of deleted records between replicas. Package dedup describes the methods.
type TrimmedIDs interface {
	Export(ctx context.Context, from, end record.Offset) (ids []byte, _ error)
	Import(ctx context.Context, ids []byte) (next record.Offset, _ error)
	ExportPositions() ([]byte, error)
	ImportPositions(positions []byte) error
}
