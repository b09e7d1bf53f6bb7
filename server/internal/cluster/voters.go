package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

const (
	votersEvery = time.Second
	// voteTime is how long a start waits for this broker's vote. A broker also works without its vote,
	// for example on a full disk.
	voteTime = 15 * time.Second
)

// updateVoters passes the roster to a store whose backend runs inside the brokers, and reads its voters. It returns this
// broker's own voter, which is zero if there is none.
func (n *Node) updateVoters(ctx context.Context) (own metadata.Voter, _ error) {
	if n.opt.Voting == nil {
		return own, nil
	}
	roster := n.votingRoster()
	voters, err := n.opt.Voting.Voters(ctx, roster)
	if err != nil {
		return own, err
	}
	if slices.ContainsFunc(voters, func(v metadata.Voter) bool { return slices.Contains(roster.Slow, v.Broker) }) {
		n.broker.NoteSlowVoter()
	}
	if at := slices.IndexFunc(voters, func(v metadata.Voter) bool { return v.Local }); at >= 0 {
		own = voters[at]
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.voters = voters
	return own, nil
}

func (n *Node) votingRoster() (r metadata.Roster) {
	if !n.Joined() || n.copies.Away() != nil {
		return r
	}
	r.Cluster = n.opt.Data.ClusterID
	r.Self = n.Self().Broker
	if survey := n.opt.Disk.Survey(); survey != nil {
		r.Slow = survey.Slow
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	r.Removed = n.removed
	return r
}

func (n *Node) setRemoved(roster []catalog.Broker) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.removed = nil
	for _, b := range roster {
		if b.Removed {
			n.removed = append(n.removed, b.ID)
		}
	}
}

func (n *Node) followVoters(ctx context.Context) {
	for n.opt.Voting != nil && backoff.AwaitTick(ctx, votersEvery) {
		_, _ = n.updateVoters(ctx) // a plugin that is down is reported elsewhere
	}
}

const errNotFounded = catalog.WaitError("the first voter has not created or recovered the cluster yet")

// checkMayFound leaves the founding of a cluster to the first voter, because the voters have chosen the broker whose
// topics must be kept.
func (n *Node) checkMayFound(ctx context.Context) error {
	own, err := n.updateVoters(ctx)
	if err != nil || n.opt.Voting == nil || own.Running {
		return err
	}
	return errNotFounded
}

// checkVote returns an error if this broker should vote, and does not.
func (n *Node) checkVote(ctx context.Context) error {
	own, err := n.updateVoters(ctx)
	if own.Local && (own.Joining || !own.Running) {
		return errors.New("this broker's voter has not caught up with the metadata")
	}
	return err
}

// checkNoVote returns an error while the other voters may still need this broker's vote.
func (n *Node) checkNoVote(ctx context.Context) error {
	own, err := n.updateVoters(ctx)
	if own.Local && !own.Joining {
		return errors.New("this broker is still a voter")
	}
	return err
}

// AwaitVote waits a while for this broker's vote, if it should have one, so that a ready broker can stand in for another.
func (n *Node) AwaitVote(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.broker.Stretch(voteTime))
	defer cancel()
	n.awaitVoters(ctx, n.checkVote)
}

// awaitVoters waits for one of the checks above.
func (n *Node) awaitVoters(ctx context.Context, check func(context.Context) error) {
	n.await(ctx, "waiting for the voters", check, func(error) {})
}
