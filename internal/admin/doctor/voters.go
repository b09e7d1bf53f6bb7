package doctor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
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

// lacksVotingBrokers reports whether no majority of the brokers with a vote runs.
func lacksVotingBrokers(c *answer.Cluster) bool {
	running, all := countVoters(c)
	return (all > 0 || c.MetadataStore == quorumStore) && 2*running <= all
}

// lacksMajority reports whether too few voters run, so that no command that changes the metadata can help. A voter is a
// process of its own, so it may vote while its broker is frozen.
func lacksMajority(c *answer.Cluster) bool {
	_, all := countVoters(c)
	voting := 0
	for _, b := range c.Brokers {
		if b.Voter == answer.StateRunning {
			voting++
		}
	}
	return lacksVotingBrokers(c) && (c.MetadataError != "" || 2*voting <= all)
}

const (
	// watchEvery is the pause between requests for the state of the voters.
	watchEvery = 500 * time.Millisecond
	// watchersMax limits these requests. They overlap, because each waits a second for a frozen broker.
	watchersMax = 3
)

// watchVoters runs checks. If a later state of the cluster c isLost meanwhile, it interrupts them and returns
// that state, and otherwise nil. A broker needs seconds to notice a frozen voter. c may be nil.
func (d *Report) watchVoters(ctx context.Context, c *answer.Cluster, isLost func(*answer.Cluster) bool, checks func(context.Context)) (lost *answer.Cluster) {
	if c == nil || !slices.ContainsFunc(c.Brokers, hasVote) {
		checks(ctx)
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var found sync.Once
	var watchers sync.WaitGroup
	slots := make(chan struct{}, watchersMax)
	watchers.Go(func() {
		for backoff.Sleep(ctx, watchEvery) == nil {
			slots <- struct{}{}
			watchers.Go(func() {
				defer func() { <-slots }()
				if now := d.askAgain(ctx, c); now != nil && isLost(now) {
					found.Do(func() { lost = now })
					cancel()
				}
			})
		}
	})
	checks(ctx)
	cancel()
	watchers.Wait()
	return lost
}

// askAgain returns the present state of the cluster c, or nil. It prefers a new connection to the examined broker,
// because a waiting request of a check delays later requests on its connection.
func (d *Report) askAgain(ctx context.Context, c *answer.Cluster) *answer.Cluster {
	var sources []Source
	for _, b := range c.Brokers {
		if d.network != nil && b.Port != 0 && d.network.IsSource(b.ID) {
			sources = append(sources, d.network.At(BrokerAddress(b.Broker)))
		}
	}
	for _, source := range append(sources, d.source) {
		short, cancel := context.WithTimeout(ctx, Patience)
		now, err := ask(short, source, request.ClusterInfo{})
		cancel()
		if err == nil && now.ID == c.ID {
			return now
		}
	}
	return nil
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
			"rack %s has %d of the %d voters (brokers %s), so if it fails, no leader can be elected and publishing stops",
			rack, len(together), all, words.Brokers(together))
	case all == 0, running < all, c.MetadataError != "":
	case all == 1:
		d.OK("voters", "1 voter stores the metadata")
	default:
		d.OK("voters", "%d voters store the metadata, and %d of them must be running", all, all/2+1)
	}
}
