package text

import (
	"cmp"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/claim"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// recordCommit is a COMMIT <group> [<address>…].
type recordCommit struct {
	records    []group.Position // the positions after the last records; also set if the commit is refused
	positions  claim.Commit
	membership *membership // the membership that stores the positions
}

var errRejoining = errcode.New(errcode.StaleGeneration, "the member has no partitions while the server looks for the group’s coordinator",
	"wait for the next ASSIGN, which the uncommitted records follow")

// prepareCommit finds out what a COMMIT means.
func (k *consumer) prepareCommit(cmd *line.Command, inTransaction bool) (r recordCommit, err *errcode.Error) {
	r.records, err = command.ParseCommitThrough(cmd)
	if err != nil {
		return r, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.membership == nil {
		return r, errRejoining
	}
	if len(r.records) == 0 {
		r.records = k.claims.Delivered(inTransaction)
	}
	r.membership = k.membership
	r.positions, err = k.claims.Through(r.records, inTransaction)
	return r, err
}

// note records a commit that is sent to the coordinator, or the outcome of its transaction. failure may be nil.
func (k *consumer) note(r recordCommit, failure *errcode.Error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if failure == nil {
		k.claims.NoteCommitted(r.positions)
		return
	}
	k.claims.NoteFailed(r.records, failure.Code.Outcome() == errcode.Unknown)
}

// commitRecords handles a consumer's COMMIT. The answer follows when the positions are stored.
func (c *conn) commitRecords(k *consumer, cmd *line.Command) {
	k.asking.Lock()
	defer k.asking.Unlock()
	r, err := k.prepareCommit(cmd, false)
	if err != nil || len(r.records) == 0 {
		c.reply(cmd, "", err)
		return
	}
	k.note(r, nil)
	done := relay.Gather(len(r.positions), c.answerCommit(len(r.records)))
	for generation, positions := range r.positions {
		r.membership.Commit(generation, positions, done)
	}
}

// stageRecords adds a consumer's COMMIT to the transaction.
func (c *conn) stageRecords(k *consumer, cmd *line.Command) *errcode.Error {
	t := c.pub.transaction
	r, err := k.prepareCommit(cmd, true)
	if err = cmp.Or(t.refusal(abortFirst), err); err != nil {
		k.note(r, err)
		return err
	}
	t.onOutcome = append(t.onOutcome, func(failure *errcode.Error) { k.note(r, failure) })
	for generation, positions := range r.positions {
		commit := service.MemberCommit{Group: k.request.Group, Member: r.membership.id, Generation: generation, Positions: positions}
		if err := t.staged.AddPositions(commit); err != nil {
			return err
		}
	}
	return c.countStaged(t.staged)
}
