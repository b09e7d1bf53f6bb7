package quorum

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// warnAfter hides the states that a start or an election passes through.
	warnAfter = 4 * time.Second

	guide      = "; see docs/guides/voters.md"
	quotaIsHit = "the metadata has reached cluster.metadata_quota"
	raiseQuota = "raise cluster.metadata_quota on all voters, and restart them"
	fixRival   = "if that broker belongs to a restored copy, stop it or correct its cluster.voters; " +
		"if it has recovered this cluster, stop the brokers that it has given up"
)

// explain returns why a call of the store may have failed, and what to do.
func (v view) explain() string {
	_, isFull := v.find(func(s status) bool { return v.hasMember(s) && s.Health.Full })
	switch {
	case isFull:
		return quotaIsHit + "; if this lasts, " + raiseQuota
	case v.hasMajority():
		return "the voters have not responded in time"
	case v.self.Problem != "" && (v.self.Target == quorumID{} || v.self.Recovering):
		return v.self.Problem
	}
	missing := v.unreachable()
	for _, s := range v.all {
		switch {
		case v.hasMember(s) && s.Problem != "":
			missing = append(missing, fmt.Sprintf("%s (%s)", s.Address, s.Problem))
		case v.hasMember(s) && !s.Seat.Confirmed:
			return "the voters are starting"
		case v.isListed(s) && s.Seat.Confirmed && s.Cluster == v.self.Cluster && s.Seat.Quorum != v.self.Target:
			missing = append(missing, s.Address+" (it uses another metadata quorum of this cluster)")
		case !v.hasMember(s) && v.isListed(s):
			missing = append(missing, s.Address+" (it has none of this cluster's metadata)")
		}
	}
	if slices.ContainsFunc(v.listed, func(l listed) bool { return l.process == "" && l.failure == errOtherSecret.Error() }) {
		return "give all brokers the same cluster.secret_file; this broker cannot use " + strings.Join(missing, ", ")
	}
	if len(missing) == 0 {
		return "no majority of the voters has elected a leader yet; if this lasts, check that cluster.voters lists all voters, and that they reach each other"
	}
	return "no majority of the voters is available; start the missing voters, or follow docs/guides/recovery.md if their data is lost; missing: " +
		strings.Join(missing, ", ")
}

// warnings returns what needs an operator, the most urgent first. The broker itself reports a lost majority.
func (v view) warnings() (all []metadata.Warning) {
	if !v.hasMajority() {
		return nil
	}
	warn := func(fix, what string, args ...any) {
		all = append(all, metadata.Warning{What: fmt.Sprintf(what, args...), Fix: fix + guide})
	}
	if v.self.Health.Full {
		all = append(all, metadata.Warning{
			What: quotaIsHit + ", so topics cannot be changed, and leaders are not replaced",
			Fix:  raiseQuota + guide, ReadOnly: true,
		})
	} else if v.self.Health.Crowded {
		warn(raiseQuota, "the metadata takes more than %d%% of cluster.metadata_quota, at which changes are rejected", crowdedPercent)
	}
	if other, found := v.rival(); found {
		warn(fixRival, "broker %d at %s uses a later metadata quorum of this cluster than the voters", other.Broker, other.Address)
	}
	members := v.members()
	var unlisted []string
	for _, m := range members {
		broker := m.Name.broker()
		host, isConnected := v.host(m.Name)
		switch {
		case !isConnected:
			warn(fmt.Sprintf("start the broker, and check its address in cluster.voters; if it is gone permanently, run trunkline cluster rm %d", broker),
				"the voter on broker %d is unreachable, so the metadata survives fewer failures", broker)
		case !host.Health.HasMajority:
			warn("check that broker's disk, network and log", "the voter on broker %d does not take part: %s", broker, cmp.Or(host.Problem, errStalled.Error()))
		case host.Health.Corrupt:
			warn("check that broker's disk; it fetches the metadata again when the other voters have a majority",
				"the voter on broker %d is corrupt: %s", broker, errCorrupt)
		case host.Health.Disputed:
			warn("start all voters, so that a majority can identify the corrupt voter",
				"the metadata of the voter on broker %d differs from that of another voter", broker)
		case v.isListed(host):
		case slices.ContainsFunc(v.listed, func(l listed) bool { return l.address == host.Address && l.process == "" }):
			warn("check whether that broker is frozen, and look for a firewall",
				"the voter on broker %d takes part, but accepts no connections at %s", broker, host.Address)
		default:
			unlisted = append(unlisted, host.Address)
		}
	}
	const correctList = "list the same voters on all brokers, and restart the brokers one at a time"
	if len(unlisted) > 0 {
		slices.Sort(unlisted)
		warn(correctList+"; only trunkline cluster rm removes a voter", "cluster.voters lacks the voter at %s", strings.Join(unlisted, " and "))
	}
	if strangers := v.listedStrangers(); len(all) == 0 && len(strangers) > 0 {
		warn("start the broker at that address; "+correctList, "cluster.voters lists an address without a voter: %s", strings.Join(strangers, ", "))
	}
	if len(members)%2 == 0 || len(members) == 1 && len(v.all) >= 3 {
		warn("use three or five voters", "the number of voters is %d, so the metadata becomes unavailable with the failure of %d",
			len(members), (len(members)+1)/2)
	}
	return all
}

// listedStrangers describes the entries of cluster.voters that lead to no member of the quorum.
func (v view) listedStrangers() []string {
	all := v.unreachable()
	for _, l := range v.listed {
		if s, responds := v.process(l.process); responds && !v.hasMember(s) {
			all = append(all, fmt.Sprintf("%s (%s)", l.address, cmp.Or(s.Problem, "it has not joined this cluster's voters")))
		}
	}
	return all
}

// lastingWarnings returns the warnings that all calls have found for warnAfter.
func (n *node) lastingWarnings(now time.Time) (lasting metadata.Warnings) {
	current := n.mesh.view().warnings()
	n.mu.Lock()
	defer n.mu.Unlock()
	since := make(map[metadata.Warning]time.Time, len(current))
	for _, w := range current {
		since[w] = cmp.Or(n.warned[w], now)
	}
	n.warned = since
	copy(lasting[:], slices.DeleteFunc(current, func(w metadata.Warning) bool { return now.Sub(since[w]) < warnAfter }))
	return lasting
}
