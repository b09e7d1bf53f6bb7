package doctor

import "github.com/trunkline-mq/trunkline/protocol/answer"

// quorumStore is answer.Cluster.MetadataStore in a cluster with voters. A broker that reaches no voter cannot list them.
const quorumStore = "the metadata quorum"

const fixMajority = "start the voters that are down, or look for a firewall between the brokers; " +
	"if a majority of the voters is gone permanently, follow docs/guides/recovery.md"

// countVoters leaves out the voters that are still joining.
func countVoters(c *answer.Cluster) (running, all int) {
	for _, b := range c.Brokers {
		if b.Voter == "" || b.Voter == answer.StateJoining {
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

// voters reports healthy voters. The brokers report the others as problems.
func (d *Report) voters(c *answer.Cluster) {
	running, all := countVoters(c)
	switch {
	case all == 0, running < all, c.MetadataError != "":
	case all == 1:
		d.OK("voters", "1 voter stores the metadata")
	default:
		d.OK("voters", "%d voters store the metadata, and %d of them must be running", all, all/2+1)
	}
}
