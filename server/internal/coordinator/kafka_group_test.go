package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// The Kafka members in these tests have the id m and the instance i, and belong to the user ann.

func classicJoin(user string) classicgroup.Join {
	return classicgroup.Join{Type: classicgroup.Consumer, FreshID: "m", Member: classicgroup.Member{
		Identity: classicgroup.Identity{Instance: "i"}, User: user, Topics: []string{"t"}, SessionMS: 60_000, RebalanceMS: 60_000,
		Protocols: []classicgroup.Protocol{{Name: "range", Metadata: classicgroup.EncodeSubscription([]string{"t"})}},
	}}
}

func (f *fixture) joinClassic() (generation int32) {
	joined, fault := f.c.JoinKafka(f.Context(), groupName, classicJoin("ann"))
	f.must(fault)
	assignments := map[string][]byte{"m": classicgroup.EncodeAssignment([]group.Partition{onlyPartition})}
	synced, fault := f.c.SyncKafka(f.Context(), groupName,
		classicgroup.Sync{Identity: classicgroup.Identity{ID: joined.MemberID}, Generation: joined.Generation, Assignments: assignments})
	f.must(fault)
	f.expect("SyncGroup succeeds", synced.Code == classicgroup.OK, f.entries.failure == nil)
	return joined.Generation
}

func (f *fixture) heartbeat(member, user string, epoch group.Generation) (HeartbeatAnswer, *errcode.Error) {
	r := Heartbeat{Member: member, User: user, Epoch: epoch, Profile: group.KafkaProfile{Instance: "i"}}
	if epoch == group.JoinEpoch {
		r.Profile.Names = []string{"t"}
		r.Profile.ReleaseMS = 60_000
	}
	return f.c.ConsumerHeartbeat(f.Context(), groupName, r, namedTopics{})
}

func (f *fixture) joinConsumer() (epoch int32) {
	got, fault := f.heartbeat("m", "ann", group.JoinEpoch)
	f.must(fault)
	f.settle()
	got, fault = f.heartbeat("m", "ann", got.Epoch)
	f.must(fault)
	f.expect("assigned topics", len(got.Assignment), 1)
	return int32(got.Epoch)
}

func addClassicMember(f *fixture)  { f.joinClassic() }
func addConsumerMember(f *fixture) { f.joinConsumer() }

func stopConsumerMember(f *fixture) {
	_, fault := f.heartbeat("m", "ann", group.AwayEpoch)
	f.must(fault)
}

func TestSyncKafkaFailsUnlessAssignmentIsStored(t *testing.T) {
	withFixture(t, func(f *fixture) { f.apply(fillDisk, addClassicMember) })
}

func TestJoinKafkaReplacesOnlyStoppedMemberOfTheSameUser(t *testing.T) {
	type row struct {
		before func(*fixture)
		user   string
		want   errcode.Code
	}
	runRows(t, map[string]row{
		"running":      {nothing, "ann", errcode.GroupActive},
		"stopped":      {stopConsumerMember, "ann", ""},
		"another user": {stopConsumerMember, "bob", errcode.GroupActive},
		"silent":       {func(f *fixture) { f.pass(missedHeartbeatsMax*f.group().set.Kafka.InEffect().Heartbeat + 1) }, "ann", ""},
	}, func(f *fixture, row row) {
		f.apply(addConsumerMember, row.before)
		_, fault := f.c.JoinKafka(f.Context(), groupName, classicJoin(row.user))
		f.expect("response", codeOf(fault), row.want)
	})
}

func TestListKafkaAppendsTheGroupsThatAreNoOrphans(t *testing.T) {
	type row struct {
		before func(*fixture)
		want   []string
	}
	addConsumer := func(f *fixture) { f.create(sharing, "{}") }
	runRows(t, map[string]row{
		"no members":     {commitAt(1), []string{"earlier ", "t:g Empty"}},
		"classic member": {addClassicMember, []string{"earlier ", "t:g Stable"}},
		"consumer":       {addConsumer, []string{"earlier ", "t:g Empty"}},
		"orphan":         {func(f *fixture) { f.apply(addConsumer, recreateTopic) }, []string{"earlier "}},
	}, func(f *fixture, row row) {
		f.apply(row.before)
		list, fault := f.c.ListKafka(f.Context(), []KafkaGroup{{Name: "earlier"}})
		f.must(fault)
		var got []string
		for _, g := range list {
			got = append(got, g.Name+" "+string(g.State))
		}
		f.expect("groups", got, row.want)
	})
}
