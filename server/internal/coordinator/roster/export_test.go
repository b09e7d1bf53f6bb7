package roster

import "github.com/trunkline-mq/trunkline/server/internal/broker"

// Broker returns the broker of the roster.
func (r *Roster) Broker() *broker.Broker { return r.broker }

// TransactionalTopics returns the topics that the check for unended transactions visits.
func (r *Roster) TransactionalTopics() []*broker.Topic {
	return r.transactional.list(r.broker.Topics())
}

// LearnOfSecondPartition does what the announcement of partition 1 does.
func (r *Roster) LearnOfSecondPartition() { r.slots.widen(1) }

// Supersede makes the readers those of another term.
func (r *Readers) Supersede() { r.replies[0].Term++ }

// SeeUncleanElection makes the sender one that has seen an unclean election, unlike the coordinator.
func (r *Readers) SeeUncleanElection() { r.first.Trim.Unclean++ }
