package quorum

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// status is what a plugin reports to the others. Its slices and maps are immutable.
type status struct {
	Process    string            `json:"process"` // random id of this run of the plugin
	Address    string            `json:"address"`
	Broker     int32             `json:"broker"`
	Cluster    string            `json:"cluster,omitempty"`
	Contents   Contents          `json:"contents,omitempty"`
	Recovering bool              `json:"recovering,omitempty"`
	Listed     []string          `json:"listed"`             // see view.listedProcesses
	Contacts   map[string]string `json:"contacts,omitempty"` // see view.contacts

	Seat   seat     `json:"seat,omitzero"`    // names a member only if that belongs to Target
	Target quorumID `json:"target,omitzero"`  // the quorum that this broker uses
	Copied bool     `json:"copied,omitempty"` // see state.isCopied
	// Joining asks the leader to add the seat's member, in place of any other member of this broker.
	Joining bool   `json:"joining,omitempty"`
	Health  health `json:"health,omitzero"`
	Problem string `json:"problem,omitempty"` // why there is no Target, or why the member does not run
}

// health is the result of the last probe of a member.
type health struct {
	Serving     bool         `json:"serving,omitempty"`      // it accepts clients
	Learning    bool         `json:"learning,omitempty"`     // it runs, but has no vote yet
	HasMajority bool         `json:"has_majority,omitempty"` // it has completed a linearizable read
	Leader      bool         `json:"leader,omitempty"`
	Term        uint64       `json:"term,omitempty"`
	Crowded     bool         `json:"crowded,omitempty"` // its database is near the quota
	Full        bool         `json:"full,omitempty"`    // etcd has raised the alarm NOSPACE, and rejects changes
	Members     []membership `json:"members,omitempty"` // as of its last linearizable read

	// These fields are the results of audits.
	Unaudited bool `json:"unaudited,omitempty"` // brokers must not read from it yet
	Disputed  bool `json:"disputed,omitempty"`  // it differs from another member, and neither has a majority
	Corrupt   bool `json:"corrupt,omitempty"`   // it differs from a majority
}

// membership is an entry in etcd's list of members.
type membership struct {
	ID      uint64     `json:"id"`
	Name    memberName `json:"name"`
	Learner bool       `json:"learner,omitempty"`
}

// memberName consists of a broker's ID and a random part, as in "2-k5mzq3ra7hfw".
type memberName string

func newMemberName(broker int32) memberName {
	return memberName(fmt.Sprintf("%d-%s", broker, randomID()))
}

func randomID() string { return strings.ToLower(rand.Text()[:12]) }

func (n memberName) broker() (id int32) {
	_, _ = fmt.Sscanf(string(n), "%d-", &id) // all names come from newMemberName
	return id
}

// socket has the form HOST:PORT, which etcd requires even for a Unix socket.
func (n memberName) socket() string { return string(n) + ":0" }
func (n memberName) url() string    { return "unix://" + n.socket() }

func memberAt(url string) memberName {
	return memberName(strings.TrimSuffix(strings.TrimPrefix(url, "unix://"), ":0"))
}

// listed is an entry of cluster.voters.
type listed struct {
	address string
	process string // of the plugin that responds there; empty if none does
	failure string // why the last dial or link has failed; empty before the first failure
}

// view is what one plugin knows about all plugins at one moment. Its methods are pure functions.
type view struct {
	self   status
	all    []status // self, and then the others in the order in which they have connected
	listed []listed
}

func (v view) find(matches func(status) bool) (status, bool) {
	if at := slices.IndexFunc(v.all, matches); at >= 0 {
		return v.all[at], true
	}
	return status{}, false
}

func (v view) process(id string) (status, bool) {
	return v.find(func(s status) bool { return s.Process == id })
}

// hasMember reports whether a plugin has a member of the quorum that this broker uses.
func (v view) hasMember(s status) bool { return s.Seat.Member != "" && s.Seat.Quorum == v.self.Target }

// host returns the plugin that runs a member. If a data directory was copied, the first to connect keeps the name.
func (v view) host(name memberName) (status, bool) {
	return v.find(func(s status) bool { return v.hasMember(s) && s.Seat.Member == name })
}

func (v view) runs(name memberName) bool {
	host, _ := v.host(name)
	return host.Health.HasMajority
}

func (v view) hasMajority() bool {
	_, found := v.find(func(s status) bool { return v.hasMember(s) && s.Health.HasMajority })
	return found
}

func (v view) isListed(s status) bool {
	return slices.ContainsFunc(v.listed, func(l listed) bool { return l.process == s.Process })
}

// listedProcesses returns the sorted process ids of the list, so that lists with different host names can be compared.
func (v view) listedProcesses() (ids []string) {
	for _, l := range v.listed {
		ids = append(ids, l.process)
	}
	slices.Sort(ids)
	return ids
}

// contacts returns the addresses of the connected plugins with a member, by process id.
func (v view) contacts() map[string]string {
	all := make(map[string]string)
	for _, s := range v.all[1:] {
		if v.hasMember(s) {
			all[s.Process] = s.Address
		}
	}
	return all
}

// unmet returns the addresses of members that only other plugins are connected to. While a voter is replaced, for
// example, the old and the new voter do not list each other.
func (v view) unmet() (addresses []string) {
	for _, s := range v.all[1:] {
		for process, address := range s.Contacts {
			if _, isConnected := v.process(process); !isConnected && s.Target == v.self.Target {
				addresses = append(addresses, address)
			}
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// unreachable describes the listed addresses at which no plugin responds.
func (v view) unreachable() (all []string) {
	for _, l := range v.listed {
		if l.process == "" {
			all = append(all, fmt.Sprintf("%s (%s)", l.address, cmp.Or(l.failure, noResponse)))
		}
	}
	return all
}

// members returns the leader's list of members, or else that of any member.
func (v view) members() (found []membership) {
	for _, s := range v.all {
		isLeader := s.Health.Leader && s.Health.HasMajority && s.Health.Term == v.leaderTerm()
		if v.hasMember(s) && (found == nil || isLeader) {
			found = s.Health.Members
		}
	}
	return found
}

// voters returns the members, and the brokers that are about to join.
func (v view) voters() (all []metadata.Voter) {
	members := v.members()
	for _, m := range members {
		all = append(all, metadata.Voter{Broker: m.Name.broker(), Local: m.Name == v.self.Seat.Member, Joining: m.Learner, Running: v.runs(m.Name)})
	}
	for _, s := range v.all {
		isLocal := s.Process == v.self.Process
		wantsVote := v.hasMember(s) || isLocal && v.isListed(s)
		if wantsVote && !slices.ContainsFunc(members, func(m membership) bool { return m.Name == s.Seat.Member }) {
			all = append(all, metadata.Voter{Broker: s.Broker, Local: isLocal, Joining: true})
		}
	}
	slices.SortStableFunc(all, func(a, b metadata.Voter) int { return cmp.Compare(a.Broker, b.Broker) })
	return all
}
