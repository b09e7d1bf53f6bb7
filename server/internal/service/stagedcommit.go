package service

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// Committer describes the connection that commits.
type Committer struct {
	// MemberID returns its present id in a group, or "".
	MemberID func(group string) string
	Own      OwnRecords // may be nil
	Routes   Resolver   // checks recorded subjects again after topics or permissions have changed
}

// Resolver finds the present route of a subject.
type Resolver interface {
	Resolve(subject []byte) (Route, *errcode.Error)
}

// FirstRecord is the first record of a committed transaction in one partition.
type FirstRecord struct {
	Topic      string
	Partition  partition.ID
	Offset     record.Offset
	Durability string
}

const (
	// settleTime is the time after a failure for the abort, or for the question about the outcome.
	settleTime = 5 * time.Second
	// participantsAtOnce limits the goroutines of one commit.
	participantsAtOnce = 128

	runAgain  = "run the transaction again"
	isAborted = "the transaction is aborted"
)

// Commit stores all changes or none. After STORAGE_UNKNOWN it may be either; any other error means none. ctx should
// outlive the client, because an interrupted commit delays readers until its timeout.
func (s *Staged) Commit(ctx context.Context, by Committer) ([]FirstRecord, *errcode.Error) {
	if s.bytes == 0 && !s.isNamed {
		return nil, nil
	}
	h := s.holder
	timed, cancel := context.WithTimeout(ctx, h.timeout)
	defer cancel()
	if err := s.prepare(timed, by.Routes); err != nil {
		return nil, definite(isAborted, err)
	}
	err := s.open(timed)
	h.confirmed = time.Time{}
	if err == nil {
		err = s.write(timed, by)
	}
	if err != nil {
		s.abort(ctx)
		return nil, definite(isAborted, err)
	}
	next, err := s.ask(timed, txnrun.Request{End: &txn.End{Producer: h.granted.Producer, Commit: true, NewEpoch: true}})
	if err == nil {
		h.confirm(next)
	} else if err := s.resolve(ctx, err); err != nil {
		return nil, err
	}
	all := make([]FirstRecord, len(s.partitions))
	for i, p := range s.partitions {
		all[i] = FirstRecord{p.topic.Meta.Name, p.id, p.first.Base, p.first.Durability}
	}
	return all, nil
}

// definite returns the error of a transaction that has no effect, although the step that has failed may have one.
func definite(result string, cause *errcode.Error) *errcode.Error {
	if cause.Code.Outcome() == errcode.Unknown {
		return errcode.Wrap(errcode.StorageUnavailable, cause, result+": "+cause.What, runAgain)
	}
	return errcode.Wrap(cause.Code, cause, result+": "+cause.What, cmp.Or(cause.Hint, runAgain))
}

// prepare has the steps that need no abort.
func (s *Staged) prepare(ctx context.Context, routes Resolver) *errcode.Error {
	c := s.caller
	for _, p := range s.partitions {
		p.finishBatch()
	}
	if err := cmp.Or(s.holder.authorize(c), s.recheck(routes)); err != nil {
		return err
	}
	for _, t := range s.topics {
		if err := retryFailover(ctx, func() *errcode.Error { return c.broker.UseTransactions(ctx, t.first.Current()) }); err != nil {
			return err
		}
	}
	if s.isNamed || s.holder.isReusable() {
		return nil
	}
	return s.acquire(ctx, 0)
}

// open stores all participants at the coordinator.
func (s *Staged) open(ctx context.Context) *errcode.Error {
	add := txn.Add{Producer: s.holder.granted.Producer}
	for _, p := range s.partitions {
		add.Participants.AddPartition(p.topic.Meta.ID, p.id)
	}
	for key := range s.positions {
		add.Participants.Groups = append(add.Participants.Groups, key.group)
	}
	for name := range s.acks {
		add.Participants.Groups = append(add.Participants.Groups, name)
	}
	opened, err := s.ask(ctx, txnrun.Request{Add: &add})
	if err == nil && opened != s.holder.granted {
		return errcode.New(errcode.ProducerFenced, "another client has used the transactional id", "give each client an id of its own")
	}
	return err
}

// write passes all changes to their participants. Acknowledgements follow the records: an abort delivers theirs again at
// once and without a limit, so a partition that refuses records would cause an endless loop.
func (s *Staged) write(ctx context.Context, by Committer) *errcode.Error {
	h := s.holder
	in := InTransaction{ID: h.id, Producer: h.granted.Producer, Serial: h.granted.Serial}
	var first, second []commitStep
	for _, p := range s.partitions {
		first = append(first, func(ctx context.Context) *errcode.Error { return p.write(ctx, in, by.Own) })
	}
	for key, positions := range s.positions {
		r := MemberCommit{Group: key.group, Member: by.MemberID(key.group), Generation: key.generation, Positions: positions}
		first = append(first, func(ctx context.Context) *errcode.Error {
			return retryFailover(ctx, func() *errcode.Error { return s.groups.StagePositions(ctx, in, r) })
		})
	}
	for name, deliveries := range s.acks {
		second = append(second, func(ctx context.Context) *errcode.Error {
			return retryFailover(ctx, func() *errcode.Error { return s.groups.StageAcks(ctx, in, name, deliveries) })
		})
	}
	if err := runSteps(ctx, first); err != nil {
		return err
	}
	return runSteps(ctx, second)
}

type commitStep func(context.Context) *errcode.Error

// runSteps runs steps concurrently. The first error cancels the others.
func runSteps(ctx context.Context, steps []commitStep) *errcode.Error {
	if len(steps) == 1 {
		return steps[0](ctx)
	}
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.SetLimit(participantsAtOnce)
	for _, step := range steps {
		tasks.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := step(ctx); err != nil {
				return err
			}
			return nil
		})
	}
	if err := tasks.Wait(); err != nil {
		return errcode.From(err, errcode.Timeout)
	}
	return nil
}

// abort ends a transaction whose commit was never requested. If that fails, its timeout or the next Init does it.
func (s *Staged) abort(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	if next, err := s.ask(ctx, txnrun.Request{End: &txn.End{Producer: s.holder.granted.Producer, NewEpoch: true}}); err == nil {
		s.holder.confirm(next)
	}
}

// resolve returns the result of a commit whose request has failed. A refusal proves nothing, because an earlier attempt
// may have succeeded.
func (s *Staged) resolve(ctx context.Context, cause *errcode.Error) *errcode.Error {
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	h := s.holder
	serial := h.granted.Serial
	_, _ = s.ask(ctx, txnrun.Request{Abort: &txn.Abort{Serial: serial}}) // makes the outcome final; Describe shows whether it has
	info, err := s.caller.transactions().Describe(ctx, h.id)
	isSameID := info.Producer.ID == h.granted.Producer.ID || info.RetiredID == h.granted.Producer.ID
	if err == nil && isSameID {
		switch info.Outcome(serial) {
		case txn.Committed:
			return nil
		case txn.Aborted:
			return definite(isAborted, cause)
		}
	}
	return errcode.Wrap(errcode.StorageUnknown, cause, "the transaction may be committed or not: "+cause.What,
		fmt.Sprintf("look it up with TXN INFO %s %d", h.id, serial))
}
