package coordinator

import (
	"errors"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

func TestGroupsStayWithinTheBudgetUnlessTheyAreRestored(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.c.env.budget = budget.New()
		f.c.env.budget.SetMax(3 * (groupBytes + partitionBytes))
		create := func(name string) *errcode.Error { return f.c.Create(f.Context(), name, "", group.QueueSettings()) }
		isRefused := func(err *errcode.Error) bool { return err != nil && errors.Is(err, ErrNoRoom) }
		f.must(create("t:a"))
		f.must(create("t:b"))
		f.expect("a third group is refused", isRefused(create("t:c")), true)
		f.expect("larger settings are refused", isRefused(f.c.Alter(f.Context(), "t:a", "", func(s *group.Settings) *errcode.Error {
			s.Records.Filter = strings.Repeat("t.a,", 2000) + "t.b"
			return nil
		})), true)

		_, err := f.c.Import(f.Context(), &backup.Group{Name: "t:restored", Settings: group.QueueSettings().Text()})
		f.must(err)
		f.must(f.c.Alter(f.Context(), "t:a", "", func(*group.Settings) *errcode.Error { return nil }))

		f.must(f.c.Delete(f.Context(), "t:restored", true))
		f.must(f.c.Delete(f.Context(), "t:b", true))
		f.must(create("t:c"))
	})
}

// setRoom sets the memory budget.
func (f *fixture) setRoom(bytes int64) {
	if f.c.env.budget == nil {
		f.c.env.budget = budget.New()
	}
	f.c.env.budget.SetMax(bytes)
}

// growTopic gives the topic more partitions, which all have the same log.
func (f *fixture) growTopic(partitions int32) {
	f.topic.Meta.Partitions = partitions
	f.group().topicsChanged(nil, true)
	f.settle()
}

func TestAddedPartitionsAreCountedAndWaitForRoom(t *testing.T) {
	type row struct {
		settings string
		each     int64
		join     func(*fixture) (notices *[]string)
	}
	runRows(t, map[string]row{
		"queue":  {sharing, partitionBytes, func(f *fixture) *[]string { return &f.subscribe().notices }},
		"member": {"", positionBytes, func(f *fixture) *[]string { return &f.join().notices }},
	}, func(f *fixture, r row) {
		f.setRoom(1 << 20)
		f.create(r.settings, "")
		notices := r.join(f)
		empty := fixedBytes(&f.group().meta)
		f.growTopic(4)
		f.expect("counted bytes", f.c.env.groupBytes.Load(), empty+4*r.each)

		f.setRoom(empty + 4*r.each)
		f.growTopic(5)
		f.expect("partitions with the reserve", len(f.committed()), 5)
		f.growTopic(50)
		f.pass(3 * roomRetry)
		f.expect("partitions without room", len(f.committed()), 5)
		f.expect("errors for the member", len(*notices), 1)
		f.group().mu.Lock()
		f.expect("partitions in the lag", len(f.group().reportedLocked()), 50)
		f.group().mu.Unlock()

		f.setRoom(1 << 20)
		f.pass(2 * roomRetry)
		f.expect("partitions with room", len(f.committed()), 50)
		f.expect("the start of the last partition", f.committed()[49], 0)
		f.must(f.c.Delete(f.Context(), groupName, true))
		f.expect("counted bytes without groups", f.c.env.groupBytes.Load(), 0)
	})
}

func TestOffsetsGrowOnlyWhileTheyFit(t *testing.T) {
	offset := func(id partition.ID, metadataBytes int) group.StoredPosition {
		at := group.Position{Partition: group.Partition{Topic: "t", ID: id}, Next: 2}
		return group.StoredPosition{Position: at, TopicID: "1", Note: group.Note{Metadata: strings.Repeat("m", metadataBytes)}}
	}
	commit := func(all ...group.StoredPosition) func(*fixture) *errcode.Error {
		return func(f *fixture) *errcode.Error {
			_, err := f.c.CommitKafka(f.Context(), groupName, KafkaCommit{Generation: -1, Positions: all})
			return err
		}
	}
	stage := func(all ...group.StoredPosition) func(*fixture) *errcode.Error {
		return func(f *fixture) *errcode.Error {
			_, err := f.c.StageKafka(f.Context(), groupName, inTransaction, KafkaCommit{Generation: -1, Positions: all})
			return err
		}
	}
	seek := func(text string) func(*fixture) *errcode.Error {
		return func(f *fixture) *errcode.Error {
			to, err := address.Parse([]byte(text))
			f.expect("error of the address", err == nil, true)
			_, fault := f.c.Seek(f.Context(), request.Seek{Name: groupName, To: []address.Address{to}}, 0)
			return fault
		}
	}
	type row struct {
		change func(*fixture) *errcode.Error
		code   errcode.Code
		want   offsets
	}
	runRows(t, map[string]row{
		"known partition":        {commit(offset(0, 0)), "", offsets{2}},
		"usual metadata":         {commit(offset(0, 100)), "", offsets{2}},
		"long metadata":          {commit(offset(0, 4096)), errcode.LimitExceeded, offsets{1}},
		"known and new":          {commit(offset(1, 0), offset(0, 0)), errcode.LimitExceeded, offsets{2}},
		"staged known partition": {stage(offset(0, 0)), "", offsets{1}},
		"staged new partition":   {stage(offset(1, 0)), errcode.LimitExceeded, offsets{1}},
		"seek known partition":   {seek("t/0@3"), "", offsets{3}},
		"seek new partition":     {seek("t/1@3"), errcode.LimitExceeded, offsets{1}},
	}, func(f *fixture, r row) {
		f.topic.Meta.Partitions = 2
		f.create("", "")
		commitAt(1)(f)
		f.restart()
		f.setRoom(1)
		f.expect("outcome", codeOf(r.change(f)), r.code)
		f.expect("offsets", f.committed(), r.want)
	})

	withFixture(t, func(f *fixture) {
		f.topic.Meta.Partitions = 8
		f.create("", "")
		empty := fixedBytes(&f.group().meta)
		long := offset(0, 4096)
		f.must(commit(long, offset(1, 0), offset(2, 0), offset(3, 0))(f))
		f.restart()
		f.expect("counted bytes", f.c.env.groupBytes.Load(), empty+4*positionBytes+int64(long.ExtraBytes()))
		f.must(commit(offset(0, 0))(f))
		f.expect("counted bytes without metadata", f.c.env.groupBytes.Load(), empty+4*positionBytes)
	})
}

func TestClassicMembersGrowOnlyWhileTheyFit(t *testing.T) {
	const large = 100 << 10
	type row struct {
		metadata, assignment int // bytes of the member that joins without room
		earlier              int // bytes of a member that has left before
		want                 errcode.Code
	}
	runRows(t, map[string]row{
		"small member":      {metadata: 100, assignment: 100},
		"large metadata":    {metadata: large, want: errcode.LimitExceeded},
		"large assignment":  {assignment: large, want: errcode.LimitExceeded},
		"restarting member": {metadata: large, earlier: large},
	}, func(f *fixture, r row) {
		member := classicgroup.Identity{ID: "m"}
		join := func(metadata, assignment int) *errcode.Error {
			j := classicgroup.Join{FreshID: member.ID, Type: "connect"}
			j.SessionMS, j.RebalanceMS = 60_000, 60_000
			j.Protocols = []classicgroup.Protocol{{Name: "p", Metadata: make([]byte, metadata)}}
			a, err := f.c.JoinKafka(f.Context(), groupName, j)
			if err == nil {
				all := map[string][]byte{member.ID: make([]byte, assignment)}
				a, err = f.c.SyncKafka(f.Context(), groupName, classicgroup.Sync{Identity: member, Generation: a.Generation, Assignments: all})
			}
			f.expect("Kafka's code", a.Code, classicgroup.OK)
			return err
		}
		f.create("", "")
		f.must(join(r.earlier, 0))
		f.expect("the member is counted", f.c.env.groupBytes.Load() > int64(r.earlier), true)
		_, err := f.c.LeaveKafka(f.Context(), groupName, []classicgroup.Identity{member})
		f.must(err)
		f.setRoom(1)
		f.expect("outcome", codeOf(join(r.metadata, r.assignment)), r.want)
	})
}
