package balance

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// votesBeside counts the other voters. The plugin notices a failure later than this broker may have.
func (s *snapshot) votesBeside(id int32) metadata.Votes {
	voters := slices.Clone(s.voters)
	for i, v := range voters {
		m := s.member(v.Broker)
		voters[i].Running = v.Running && m != nil && m.Down == nil
	}
	return metadata.CountVotes(voters, id)
}

// seatsBeside counts the other brokers that have a vote, or are about to get one.
func (s *snapshot) seatsBeside(id int32) int {
	brokers := make(map[int32]bool) // a broker with a replaced disk can have two entries
	for _, v := range s.voters {
		brokers[v.Broker] = true
	}
	delete(brokers, id)
	return len(brokers)
}

// checkVotesForRestart marks a restart as unsafe if the metadata store would lose its majority.
func (s *snapshot) checkVotesForRestart(r request.RestartCheck, check *answer.RestartCheck) {
	votes := s.votesBeside(r.Broker)
	hasNoSpare := s.seatsBeside(r.Broker) < 2
	if !votes.IsVoter || votes.KeepsMajority() || hasNoSpare && r.AllowOffline {
		return
	}
	reason := fmt.Sprintf("the metadata would lose its majority, with %d of %d voters running", votes.Running, votes.Others+1)
	if s.seatsBeside(r.Broker) > votes.Others {
		reason += " while another is still joining"
	}
	if !check.Safe {
		reason += ", and " + check.Reason
	}
	check.Safe = false
	check.Reason = reason
	check.Lasting = check.Lasting || hasNoSpare
}

func (s *snapshot) checkVotesForRemoval(id int32) error {
	votes := s.votesBeside(id)
	if !votes.IsVoter || votes.AllowsRemoval() {
		return nil
	}
	return errcode.New(errcode.BadArgs,
		fmt.Sprintf("without broker %d, the metadata would lose its majority, with %d of %d voters running", id, votes.Running, votes.Others),
		"nothing was changed; first start or remove the voters that are down, or add a voter, as docs/guides/voters.md shows")
}
