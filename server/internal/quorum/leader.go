package quorum

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	changeTimeout = 3 * time.Second
	shrinkTimeout = time.Minute
)

// shrinkPauses grow while shrinking does not help, because each attempt blocks the members for a moment.
var shrinkPauses = backoff.Backoff{Min: 2 * time.Second, Max: 10 * time.Minute}

// handoverPauses grow while a voter with a slow disk keeps leading, because each handover interrupts the commits.
var handoverPauses = backoff.Backoff{Min: time.Second, Max: 30 * time.Second}

// action is a kind of membership change.
type action string

const (
	add      action = "add"
	promote  action = "promote"
	remove   action = "remove"
	handOver action = "hand over to"
)

type change struct {
	action action
	member membership
}

// changes returns what the leader must do next. A change of the voting members ends the list, because each one needs a
// new count of the votes. Promotions are the exception: etcd promotes only a learner that has caught up.
func (v view) changes(members []membership, removed []int32) (all []change) {
	joining := make(map[int32]memberName)
	for _, s := range v.all {
		if v.hasMember(s) && s.Joining && !slices.Contains(removed, s.Broker) {
			joining[s.Broker] = s.Seat.Member
		}
	}
	isLearning := false
	for _, m := range members {
		broker := m.Name.broker()
		successor, isJoining := joining[broker]
		delete(joining, broker)
		isReplaced := isJoining && successor != m.Name && !v.runs(m.Name)
		isLeaving := slices.Contains(removed, broker) && metadata.CountVotes(v.voters(), broker).AllowsRemoval()
		host, isConnected := v.host(m.Name)
		isLearning = isLearning || m.Learner && isConnected && host.Problem == ""
		switch {
		case isLeaving && m.Name == v.self.Seat.Member:
			if at := slices.IndexFunc(members, func(other membership) bool { return other != m && v.runs(other.Name) }); at >= 0 {
				return []change{{handOver, members[at]}}
			}
		case isLeaving, isReplaced:
			return []change{{remove, m}}
		case m.Learner && host.Health.Learning:
			all = append(all, change{promote, m})
		}
	}
	if isLearning { // a member fails to start if the list changes meanwhile
		return all
	}
	for _, name := range joining {
		all = append(all, change{add, membership{Name: name}})
	}
	return all
}

// leaveSlowDisk returns a handover if the leader's disk is slow, because every commit waits for that disk. If the
// majority needs this voter, commits wait for it under any leader, and an election would only interrupt them.
func (v view) leaveSlowDisk(roster metadata.Roster) []change {
	if !slices.Contains(roster.Slow, v.self.Broker) || !metadata.CountVotes(v.voters(), v.self.Broker).KeepsMajority() {
		return nil
	}
	unfit := slices.Concat(roster.Slow, roster.Removed)
	for _, m := range v.self.Health.Members {
		if !m.Learner && v.runs(m.Name) && !slices.Contains(unfit, m.Name.broker()) {
			return []change{{handOver, m}}
		}
	}
	return nil
}

func (c change) apply(ctx context.Context, conn *grpc.ClientConn) (err error) {
	cluster := pb.NewClusterClient(conn)
	switch c.action {
	case add:
		_, err = cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{c.member.Name.url()}, IsLearner: true})
	case promote:
		_, err = cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: c.member.ID})
	case remove:
		_, err = cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: c.member.ID})
	case handOver:
		_, err = pb.NewMaintenanceClient(conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: c.member.ID})
	}
	return err
}

// lead changes the members and shrinks their databases whenever this broker's member is the leader, until ctx ends.
func (n *node) lead(ctx context.Context, stepped wake.Signal) {
	var shrinks int // since the databases were last small enough
	var shrinkAt time.Time
	var handovers int // since this broker's disk was last fast
	var handoverAt time.Time
	for stepped.Wait(ctx, nil) {
		v := n.mesh.view()
		m := n.members.current.Load()
		leads := m != nil && v.self.Health.Leader && v.self.Health.HasMajority
		roster, _ := n.admission(v.self.Target)
		changes := v.changes(v.self.Health.Members, roster.Removed)
		if !slices.Contains(roster.Slow, v.self.Broker) {
			handovers = 0
		}
		if leads && len(changes) == 0 && time.Now().After(handoverAt) {
			changes = v.leaveSlowDisk(roster)
			if len(changes) > 0 {
				handovers++
				handoverAt = time.Now().Add(handoverPauses.Pause(handovers))
			}
		}
		if leads && len(changes) > 0 {
			n.changeMembers(ctx, v, changes)
			m.due.Raise()
			_ = backoff.Sleep(ctx, stepEvery) // the loop checks ctx
		}
		// Followers count the attempts too, so that a new leader does not begin without a pause.
		_, needsRoom := v.find(func(s status) bool { return v.hasMember(s) && (s.Health.Crowded || s.Health.Full) })
		if !needsRoom {
			shrinks = 0
		} else if time.Now().After(shrinkAt) {
			if leads {
				n.log.Warn("the metadata is near cluster.metadata_quota; its old versions are discarded")
				if err := n.shrink(ctx, v); err != nil {
					n.log.Warn("cannot shrink the metadata; will retry", "err", err)
				}
			}
			shrinks++
			shrinkAt = time.Now().Add(shrinkPauses.Pause(shrinks))
		}
	}
}

// call runs a function with a connection to a member.
func (n *node) call(name memberName, use func(*grpc.ClientConn) error) error {
	conn, err := connect(func(ctx context.Context) (net.Conn, error) { return n.tunnels.Dial(ctx, string(name)) })
	if err != nil {
		return err
	}
	return errors.Join(use(conn), conn.Close())
}

// changeMembers applies changes, unless the members differ from those in the view. The next round repeats failures.
func (n *node) changeMembers(ctx context.Context, v view, changes []change) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	err := n.call(v.self.Seat.Member, func(conn *grpc.ClientConn) (failures error) {
		members, err := listMembers(ctx, conn)
		if err != nil || !slices.Equal(members, v.self.Health.Members) {
			return err
		}
		for _, c := range changes {
			err := c.apply(ctx, conn)
			if err == nil {
				n.log.Info("the voters have changed", "change", string(c.action), "broker", c.member.Name.broker())
			}
			failures = errors.Join(failures, err)
		}
		return failures
	})
	if err != nil {
		n.log.Debug("the voters were not changed; will retry", "err", err)
	}
}

// shrink drops the history, defragments one member at a time, and then lets etcd accept changes again.
func (n *node) shrink(ctx context.Context, v view) error {
	ctx, cancel := context.WithTimeout(ctx, shrinkTimeout)
	defer cancel()
	return n.call(v.self.Seat.Member, func(conn *grpc.ClientConn) (failures error) {
		maintenance := pb.NewMaintenanceClient(conn)
		status, err := maintenance.Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return err
		}
		// This fails if nothing has changed since the last compaction.
		_, _ = pb.NewKVClient(conn).Compact(ctx, &pb.CompactionRequest{Revision: status.Header.GetRevision(), Physical: true})
		for _, name := range slices.Backward(n.tunnels.Servers()) { // the leader is last, because a long pause fences it
			failures = errors.Join(failures, n.call(memberName(name), func(conn *grpc.ClientConn) error {
				_, err := pb.NewMaintenanceClient(conn).Defragment(ctx, &pb.DefragmentRequest{})
				return err
			}))
		}
		return errors.Join(failures, disarm(ctx, maintenance))
	})
}

// disarm clears the alarms about the quota. etcd raises them again if the database is still too large.
func disarm(ctx context.Context, maintenance pb.MaintenanceClient) error {
	raised, failures := maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET, Alarm: pb.AlarmType_NOSPACE})
	for _, alarm := range raised.GetAlarms() {
		_, err := maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.MemberID, Alarm: alarm.Alarm})
		failures = errors.Join(failures, err)
	}
	return failures
}
