package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestStagedOffsetOutlivesSnapshotRestartAndExpiry(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(5)
		tx := s.begin("a", "g")
		s.want(tx.offset(2), "")
		s.want(tx.offset(3), "")
		s.ask("SEND other x", "+OK")
		s.ask("GROUP SEEK g other@0", "moves")
		s.ask("GROUP DELETE g topic=other", "+OK") // writes a snapshot
		s.restart()
		<-time.After(2 * time.Minute)
		s.wantOffset("-1 pending")
		s.ask("GROUP DELETE g", "open transaction")
		if got := scenario.Query(s.broker, "BACKUP GROUP g"); strings.Contains(got, "jobs") {
			s.Errorf("the backup has %s", got)
		}
		tx.commit()
		s.wantOffset("3")

		tx = s.begin("a", "g")
		s.want(tx.offset(5), "")
		tx.abort()
		s.restart()
		s.wantOffset("3")

		tx = s.begin("a", "g")
		s.want(tx.offset(-1), "")
		tx.commit()
		s.restart()
		s.wantOffset("-1")
	})
}

func TestMarkerDoesNotUndoALaterCommitOrSeek(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(9)
		for want, later := range map[string]func(){
			"1": func() { s.want(s.commitOffset(1), "") },
			"2": func() { s.ask("GROUP SEEK g jobs@2", "moves") },
			"3": func() {
				other := s.begin("b", "g")
				s.want(other.offset(3), "")
				other.commit()
			},
		} {
			tx := s.begin("a", "g")
			s.want(tx.offset(9), "")
			later()
			s.restart()
			tx.commit()
			s.wantOffset(want)
		}
		first, second := s.begin("a", "g"), s.begin("b", "g")
		s.want(first.offset(8), "")
		s.want(second.offset(7), "")
		first.commit()
		s.wantOffset("8 pending")
		second.commit()
		s.wantOffset("7")
	})
}

func TestLateChangesAndMarkersHaveNoEffect(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(5)
		early := s.begin("a", "g")
		early.commit() // before the group exists
		s.want(early.offset(1), errcode.TransactionState)
		old := s.begin("a", "g")
		s.want(old.offset(2), "")
		old.commit()
		s.want(old.offset(1), errcode.TransactionState)
		s.restart()
		s.want(early.mark(true), "")
		s.want(old.offset(1), errcode.TransactionState)

		tx := s.begin("a", "g")
		s.want(tx.offset(4), "")
		s.want(old.offset(1), errcode.TransactionState)
		s.want(old.mark(true), "")
		s.wantOffset("2 pending")
		tx.abort()
		s.want(tx.mark(true), "")
		s.wantOffset("2")
	})
}

func TestGroupLooksUpTransactionsWithoutAMarker(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(5)
		tx := s.begin("a", "g")
		s.want(tx.offset(1), "")
		tx.commit()
		for i, end := range []func(transaction){transaction.commit, transaction.abort, func(transaction) {}} {
			tx = s.begin("a", "other") // so g gets no marker
			tx.group = "g"
			s.want(tx.offset(record.Offset(2+i)), "")
			end(tx)
			<-time.After(15 * time.Second)
			s.wantOffset("2")
		}
		if n := strings.Count(s.broker.Log(), "the outcome of a transaction is lost"); n != 1 {
			s.Errorf("%d lost outcomes are logged", n)
		}
	})
}

func TestCommitOutlivesAFullDisk(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(5)
		s.ask("GROUP CREATE filler", "+OK")
		for i, after := range []func(){func() {}, s.restart} {
			tx := s.begin("a", "g")
			s.want(tx.offset(record.Offset(i+1)), "")
			free := s.broker.FillDisk(0)
			for l := s.broker.Line(); strings.HasPrefix(l.Ask("GROUP SEEK filler jobs@1"), "DATA"); { // uses up the allocated space
				l.Read()
			}
			s.want(s.commitOffset(5), errcode.StorageFull)
			s.want(tx.mark(true), errcode.StorageFull)
			s.want(tx.mark(true), errcode.StorageFull)
			free()
			after()
			tx.commit()
			s.restart()
			s.wantOffset(fmt.Sprint(i + 1))
		}
	})
}

func TestMarkerIgnoresANewGroupOrTopicOfTheSameName(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.send(2)
		tx := s.begin("a", "g")
		s.want(tx.offset(2), "")
		s.ask("GROUP DELETE g force=true", "+OK")
		s.ask("GROUP CREATE g", "+OK")
		tx.commit()
		s.wantOffset("-1")

		tx = s.begin("a", "g")
		s.want(tx.offset(2), "")
		s.ask("TOPIC DELETE jobs", "+OK")
		s.cluster.CreateTopic("jobs", "partitions=1")
		scenario.JoinAlone(s.T, s.broker.Line(), "g", "jobs")
		s.wantOffset("0")
		tx.commit()
		s.wantOffset("0")
	})
}

func TestPendingPositionsAreLimited(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.cluster.CreateTopic("wide", "partitions=32")
		r := service.OffsetCommit{Group: "g", Generation: -1, Offsets: make([]service.Offset, 32)}
		for i := range r.Offsets {
			r.Offsets[i].Partition = group.Partition{Topic: "wide", ID: partition.ID(i)}
			r.Offsets[i].Metadata = strings.Repeat("x", service.OffsetMetadataBytesMax)
		}
		var err *errcode.Error
		for i := 0; i < 30 && err == nil; i++ {
			_, err = s.client(s.broker).StageOffsets(s.Context(), s.begin(fmt.Sprint("a", i), "g").in, r)
		}
		s.want(err, errcode.LimitExceeded)
		_, err = s.client(s.broker).StageOffsets(s.Context(), s.begin("a0", "g").in, r) // aborts its predecessor
		s.want(err, "")
	})
}

func TestStagedOffsetsCheckTheMemberDuringARebalance(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		c := s.client(s.broker)
		member := classicgroup.Member{
			Identity: classicgroup.Identity{Instance: "i"}, SessionMS: 30000,
			RebalanceMS: 30000, Protocols: []classicgroup.Protocol{{Name: "range"}},
		}
		joined, err := c.JoinGroup(s.Context(), "g", classicgroup.Join{Member: member, Type: classicgroup.Consumer})
		s.want(err, "")
		tx := s.begin("a", "g")
		for name, row := range map[string]struct {
			by         classicgroup.Identity
			generation int32
			want       classicgroup.Code
		}{
			"member":            {classicgroup.Identity{ID: joined.MemberID}, joined.Generation, classicgroup.OK},
			"no member":         {classicgroup.Identity{}, -1, classicgroup.OK},
			"old generation":    {classicgroup.Identity{ID: joined.MemberID}, joined.Generation - 1, classicgroup.IllegalGeneration},
			"unknown member":    {classicgroup.Identity{ID: "x"}, joined.Generation, classicgroup.UnknownMember},
			"replaced instance": {classicgroup.Identity{ID: "x", Instance: "i"}, joined.Generation, classicgroup.FencedInstance},
		} {
			r := service.OffsetCommit{Group: "g", By: row.by, Generation: row.generation, Offsets: []service.Offset{{Position: inJobs(0)}}}
			if code, err := c.StageOffsets(s.Context(), tx.in, r); code != row.want || err != nil {
				s.Errorf("%s: %v, %v", name, code, err)
			}
		}
	})
}

func TestPartitionIsNotAssignedWhileItsPositionIsPending(t *testing.T) {
	runStage(t, 3, func(s *stage) {
		s.send(5)
		s.ask("GROUP CREATE g", "+OK")
		runs := s.avoid("g")
		l := s.broker.Line()
		scenario.Request(s.T, l, "JOIN g jobs member=m session=1h", "+OK m 0")
		scenario.Expect(s.T, l, "ASSIGN g 1 jobs/0@0")
		scenario.Request(s.T, l, "COMMIT g 1 jobs/0@1", "+OK")
		tx := s.begin("a", "g")
		s.want(tx.position("", 1, 3), errcode.StaleGeneration)
		s.want(tx.position("other", 1, 3), errcode.StaleGeneration)
		s.want(tx.position("m", 1, 0), errcode.OffsetOutOfRange)
		s.want(tx.position("m", 1, 6), errcode.OffsetOutOfRange)
		s.want(tx.position("m", 1, 3), "")
		scenario.Request(s.T, l, "COMMIT g 1 jobs/0@2", "+OK")

		runs.Kill()
		scenario.AwaitAnswer(s.T, s.broker, "COMMITTED g", `"offset":2`)
		l = s.broker.Line()
		scenario.Request(s.T, l, "JOIN g jobs member=m", "+OK m …")
		s.wantSilence(l)
		tx.commit()
		scenario.Expect(s.T, l, "ASSIGN g 3 jobs/0@3")

		tx = s.begin("a", "g")
		s.want(tx.position("m", 1, 4), errcode.StaleGeneration)
		s.want(tx.position("m", 3, 4), "")
		scenario.Request(s.T, l, "LEAVE g", "+OK")
		scenario.Request(s.T, l, "JOIN g jobs", "+OK m-…")
		s.wantSilence(l)
		tx.abort()
		scenario.Expect(s.T, l, "ASSIGN g … jobs/0@3")
	})
}
