package doctor

import (
	"github.com/trunkline-mq/trunkline/internal/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// quorumStore is answer.Cluster.MetadataStore in a cluster with voters. A broker that reaches no voter cannot list them.
const quorumStore = "the metadata quorum"

const fixMajority = "start the voters that are down, or look for a firewall between the brokers; " +
	"if a majority of the voters is gone permanently, follow docs/guides/recovery.md"

func hasVote(b answer.ClusterBroker) bool { return b.Voter != "" && b.Voter != answer.StateJoining }

// countVoters leaves out the voters that are still joining.
func countVoters(c *answer.Cluster) (running, all int) {
	for _, b := range c.Brokers {
		if !hasVote(b) {
			continue
		}
		all++
		if b.Voter == answer.StateRunning && b.State == answer.StateRunning {
			running++
		}
	}
	return running, all
}

// lacksMajority reports whether too few voters run, so that no command that changes the metadata can help.
func lacksMajority(c *answer.Cluster) bool {
	running, all := countVoters(c)
	return (all > 0 || c.MetadataStore == quorumStore) && 2*running <= all
}

// fixStore returns the advice for an unavailable metadata store. further ends the advice for a separate service.
func fixStore(c *answer.Cluster, further string) string {
	switch {
	case lacksMajority(c):
		return fixMajority
	case c.MetadataStore == quorumStore:
		return "check the disks and logs of the voters; see docs/guides/voters.md"
	}
	return "start " + storeOf(c) + ", " + further
}

// fullestRack returns the rack with the most voters, and these voters.
func fullestRack(c *answer.Cluster) (rack string, voters []int32) {
	racks := make(map[string][]int32)
	for _, b := range c.Brokers {
		if !hasVote(b) || b.Rack == "" {
			continue
		}
		racks[b.Rack] = append(racks[b.Rack], b.ID)
		if len(racks[b.Rack]) > len(racks[rack]) {
			rack = b.Rack
		}
	}
	return rack, racks[rack]
}

// voters reports healthy voters, and voters that fail together. The brokers report other problems themselves.
func (d *Report) voters(c *answer.Cluster) {
	running, all := countVoters(c)
	rack, together := fullestRack(c)
	switch {
	case len(together) > 1 && 2*len(together) >= all:
		d.Warn("voters", "spread the voters over three or more racks; see docs/guides/voters.md",
			"rack %s has %d of the %d voters (brokers %s), so if it fails, no leader can be elected and publishing stops", rack, len(together), all, words.Brokers(together))
	case all == 0, running < all, c.MetadataError != "":
	case all == 1:
		d.OK("voters", "1 voter stores the metadata")
	default:
		d.OK("voters", "%d voters store the metadata, and %d of them must be running", all, all/2+1)
	}
}
