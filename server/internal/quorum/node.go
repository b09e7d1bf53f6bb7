package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// stepEvery is the longest pause between two steps while something is pending, and idleEvery that at other times.
	stepEvery = 250 * time.Millisecond
	idleEvery = time.Second
	// meetTime lets the brokers that list this broker connect before it decides anything, in case its own list is wrong.
	meetTime = time.Second
	// electionTime is how long a recovery waits for the existing quorum to find a majority.
	electionTime = 5 * time.Second
)

// node decides which quorum this broker uses, and which member it runs.
type node struct {
	opt     Options
	log     *slog.Logger
	mesh    *mesh
	members *supervisor
	tunnels *tunnels
	began   time.Time

	// Only run uses these fields.
	state       state
	unfoundable time.Time // when this broker last had a reason not to found a quorum
	rival       quorumID  // that was logged last

	mu         sync.Mutex
	roster     metadata.Roster
	admittedTo quorumID                       // the quorum that was in use when the broker reported its admission
	warned     map[metadata.Warning]time.Time // when each current warning first appeared
}

func newNode(o Options) (*node, error) {
	k, err := deriveKeys(o.Secrets)
	if err != nil {
		return nil, err
	}
	stored, err := loadState(o.Dir)
	if err != nil {
		return nil, err
	}
	n := &node{opt: o, log: o.Logger, state: stored, began: time.Now()}
	n.mesh = newMesh(k, o.Voters, status{
		Process: randomID(), Address: o.Address, Broker: o.Broker, Cluster: cmp.Or(o.Cluster, stored.Cluster), Contents: o.Contents,
		Recovering: o.Recover, Seat: stored.seatFor(quorumID{}), Problem: errConnecting.Error(),
	})
	n.members = newSupervisor(o, n.mesh.changed)
	n.tunnels = newTunnels(o.SocketDir, n.mesh, n.members.current.Load)
	n.unfoundable = n.began
	return n, nil
}

func (n *node) setRoster(roster metadata.Roster) {
	target := n.mesh.status().Target
	n.mu.Lock()
	defer n.mu.Unlock()
	n.roster = roster
	if roster.Cluster != "" && n.admittedTo == (quorumID{}) {
		n.admittedTo = target
		n.mesh.changed.Raise()
	}
}

// admission returns the broker's roster, and whether the broker has been admitted through a quorum.
func (n *node) admission(q quorumID) (_ metadata.Roster, admitted bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.roster, n.roster.Cluster != "" && q.Generation > 0 && n.admittedTo == q
}

// run repeats step until ctx ends, and then stops the member.
func (n *node) run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer n.members.stop()
	tasks.Go(func() { n.members.keepReserve(ctx) })
	stepped := make(wake.Signal, 1)
	tasks.Go(func() { n.lead(ctx, stepped) })
	auditable := make(wake.Signal, 1)
	tasks.Go(func() { n.audit(ctx, auditable) })
	for pause := stepEvery; n.mesh.changed.Wait(ctx, backoff.NextTick(pause)); {
		v := n.mesh.view()
		v.self.Listed = v.listedProcesses()
		v.self.Problem = ""
		if err := n.step(&v); err != nil {
			v.self.Problem = err.Error()
		}
		v.self.Seat = n.state.seatFor(v.self.Target)
		v.self.Copied = n.state.isCopied
		v.self.Health = n.members.health(v.self.Seat.Member)
		v.self.Contacts = v.contacts()
		n.mesh.publish(v.self)
		stepped.Raise()
		auditable.Raise()
		pause = idleEvery
		if v.self.Problem != "" {
			pause = stepEvery
		}
	}
}

var errConnecting = errors.New("connecting to the voters")

// step acts on a view, and updates its own status. The error says what prevents progress.
func (n *node) step(v *view) error {
	isDialling := slices.ContainsFunc(v.listed, func(l listed) bool { return l.process == "" && l.failure == "" })
	if isDialling && time.Since(n.began) < meetTime {
		return errConnecting
	}
	chosen, err := v.chooseQuorum(n.state)
	if err != nil {
		return err
	}
	if n.isWaiting() {
		v.self.Target = chosen.Quorum
	}
	if other, found := v.rival(); found && other.Seat.Quorum != n.rival {
		n.rival = other.Seat.Quorum
		n.log.Warn("a broker uses a later metadata quorum of this cluster; these voters do not join it",
			"broker", other.Broker, "address", other.Address, "do", fixRival)
	}
	roster, admitted := n.admission(v.self.Target)
	if admitted {
		v.self.Cluster = roster.Cluster
		v.self.Broker = roster.Self
		v.self.Recovering = false
		err = n.confirm(*v, roster)
	} else if n.isWaiting() {
		err = n.found(*v, chosen)
	}
	own := n.state.seatFor(v.self.Target)
	v.self.Joining = admitted && own.Member != "" && n.members.current.Load() == nil && !hasLog(n.opt.Dir, own.Member)
	listenErr := n.tunnels.listenForMembers(*v)
	memberErr := n.runMember(*v, own)
	return cmp.Or(err, listenErr, memberErr)
}

// runMember keeps the member of a seat running, unless its files are a copy that must not vote.
func (n *node) runMember(v view, own seat) error {
	if n.isUnusedCopy(own) {
		if !v.needsCopies() {
			n.members.stop()
			return errCopied
		}
		n.log.Warn("this voter runs on a copy of its data directory, because too few voters have their original files; " +
			"metadata changes that are newer than the copy may be lost")
	}
	return n.members.supervise(v, own)
}

func (n *node) isUnusedCopy(own seat) bool {
	return n.state.isCopied && own == n.state.Confirmed && n.members.name != own.Member
}

// isWaiting reports whether the broker has not been admitted yet. An admitted broker keeps its quorum.
func (n *node) isWaiting() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.admittedTo == quorumID{}
}

// found founds a quorum if one is needed, and if the rules have permitted that for a while.
func (n *node) found(v view, chosen seat) error {
	var obstacle error
	delay := meetTime
	switch {
	case chosen == n.state.Provisional && n.members.isBroken(chosen.Member):
		next := n.state
		next.Provisional = seat{}
		return n.save(next)
	case chosen.Confirmed && v.self.Recovering && !v.hasMajority():
		obstacle = v.checkRecovery(n.opt.LostBrokers)
		delay = electionTime
	case chosen.exists():
		n.unfoundable = time.Now()
		return nil
	case v.self.Recovering:
		obstacle = v.checkRecovery(n.opt.LostBrokers)
	default:
		obstacle = v.checkFounding()
	}
	if obstacle != nil {
		n.unfoundable = time.Now()
	}
	if time.Since(n.unfoundable) < delay {
		return cmp.Or(obstacle, errConnecting)
	}
	next := n.state
	generation := max(chosen.Quorum.Generation+1, time.Now().Unix())
	next.Provisional = seat{Quorum: quorumID{generation, randomID()}, Member: newMemberName(v.self.Broker)}
	if err := n.save(next); err != nil {
		return err
	}
	n.log.Info("this broker starts a new metadata quorum")
	if n.opt.LostBrokers > 0 {
		n.log.Warn("empty the data directories of --lost-brokers before they start again; until they reach this broker, they could run as a second cluster")
	}
	return errConnecting
}

// confirm stores the seat of an admitted broker, with a new member if the broker needs one.
func (n *node) confirm(v view, roster metadata.Roster) error {
	own := seat{Quorum: v.self.Target, Confirmed: true, Member: n.state.seatFor(v.self.Target).Member}
	others := metadata.CountVotes(v.voters(), roster.Self)
	needsFiles := n.isUnusedCopy(own) || n.members.isBroken(own.Member)
	switch {
	case slices.Contains(roster.Removed, roster.Self):
	case own.Member == "" && v.isListed(v.self):
		own.Member = newMemberName(roster.Self)
	case needsFiles && others.KeepsMajority():
		n.log.Warn("this voter's metadata files are copied, outdated or corrupt; it will fetch them again from the other voters")
		own.Member = newMemberName(roster.Self)
	}
	next := n.state
	next.Cluster = roster.Cluster
	next.Confirmed = own
	next.Provisional = seat{}
	if own != n.state.Confirmed || n.members.health(own.Member).HasMajority {
		next.isCopied = false
	}
	if next == n.state {
		return nil
	}
	return n.save(next)
}

func (n *node) save(next state) error {
	if err := next.save(n.opt.Dir); err != nil {
		return fmt.Errorf("store the state of this voter: %w", err)
	}
	n.state = next
	n.mesh.changed.Raise()
	if next.isFormer(n.members.name) { // its process could create files during the deletion
		n.members.stop()
	}
	if err := next.removeFormerMembers(n.opt.Dir); err != nil {
		n.log.Warn("cannot delete the former metadata files of this voter", "err", err)
	}
	return nil
}
