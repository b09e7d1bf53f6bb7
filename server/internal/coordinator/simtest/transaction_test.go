package simtest

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// stage is a cluster in which a test takes the steps of transactions one by one. It has the topic jobs.
type stage struct {
	*testing.T
	cluster *testcluster.Cluster
	broker  *testcluster.Broker // the one that clients use
}

func runStage(t *testing.T, brokers int, test func(s *stage)) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(brokers))
		c.CreateTopic("jobs", fmt.Sprint("partitions=1 replicas=", brokers))
		c.WaitInSync("jobs")
		test(&stage{t, c, c.Broker(1)})
	})
}

func (s *stage) client(b *testcluster.Broker) *service.Client {
	return sim.Service(s.cluster, b).NewClient("", nil)
}

// want checks the code of an error; "" stands for none.
func (s *stage) want(err *errcode.Error, code errcode.Code) {
	s.Helper()
	if err == nil && code != "" || err != nil && err.Code != code {
		s.Fatalf("got %v, want %q", err, code)
	}
}

func (s *stage) ask(request, want string) {
	s.Helper()
	if got := scenario.Query(s.broker, request); !strings.Contains(got, want) {
		s.Fatalf("%s: got %s, want %s", request, got, want)
	}
}

func (s *stage) send(records int) {
	s.Helper()
	for range records {
		s.ask("SEND jobs x", "+OK")
	}
}

// wantSilence checks that a connection gets nothing for longer than all timeouts of the tests.
func (s *stage) wantSilence(l *harness.Line) {
	s.Helper()
	<-time.After(12 * time.Second)
	scenario.Request(s.T, l, "PING", "PONG")
}

// avoid makes clients use another broker than the one that runs a group, which it returns.
func (s *stage) avoid(name string) *testcluster.Broker {
	s.cluster.WaitReplicated()
	runs := scenario.Coordinator(s.T, s.cluster.Brokers, name)
	s.broker = s.cluster.Others(runs)[0]
	return runs
}

func (s *stage) restart() {
	s.broker.Kill()
	s.broker.Start()
	scenario.AwaitAnswer(s.T, s.broker, "GROUP LIST", `"groups"`)
}

// transaction is a transaction with one group.
type transaction struct {
	*stage
	in    service.InTransaction
	group string
}

func (s *stage) begin(id, name string) transaction {
	s.Helper()
	tx := transaction{s, service.InTransaction{ID: id}, name}
	tx.atCoordinator(func(c *service.Client) (err *errcode.Error) {
		tx.in.Producer, err = c.InitTransactions(s.Context(), service.KafkaTransaction{Name: id}, time.Hour)
		if err == nil {
			err = c.AddGroupToTransaction(s.Context(), tx.sender(), name)
		}
		info, fault := c.DescribeKafkaTransaction(s.Context(), id)
		tx.in.Serial = info.Serial
		return cmp.Or(err, fault)
	})
	return tx
}

func (tx transaction) sender() service.KafkaTransaction {
	return service.KafkaTransaction{Name: tx.in.ID, Producer: tx.in.Producer}
}

func (tx transaction) atCoordinator(try func(*service.Client) *errcode.Error) {
	tx.Helper()
	testcluster.Await(tx.T, "the coordinator of "+tx.in.ID+" answers", func() error {
		id, err := tx.client(tx.broker).FindTransactionCoordinator(tx.Context(), tx.in.ID)
		if err == nil {
			err = try(tx.client(tx.cluster.Broker(int(id))))
		}
		if err != nil {
			return err
		}
		return nil
	})
}

func (tx transaction) commit() { tx.end(true) }
func (tx transaction) abort()  { tx.end(false) }

func (tx transaction) end(commit bool) {
	tx.atCoordinator(func(c *service.Client) *errcode.Error {
		_, err := c.EndTransaction(tx.Context(), tx.sender(), commit, true)
		return err
	})
}

// mark sends a marker to the group of a single broker, as the coordinator of the transaction would.
func (tx transaction) mark(commit bool) *errcode.Error {
	home, err := tx.client(tx.broker).Locate(tx.Context(), tx.group, false)
	tx.want(err, "")
	return home.Current().EndInGroup(tx.Context(), tx.group, txn.Marker{Producer: tx.in.Producer, Serial: tx.in.Serial, Commit: commit})
}

func inJobs(next record.Offset) group.Position {
	return group.Position{Partition: group.Partition{Topic: "jobs"}, Next: next}
}

func (tx transaction) offset(next record.Offset) *errcode.Error {
	tx.Helper()
	r := service.OffsetCommit{Group: tx.group, Generation: -1, Offsets: []service.Offset{{Position: inJobs(next)}}}
	code, err := tx.client(tx.broker).StageOffsets(tx.Context(), tx.in, r)
	if code != classicgroup.OK {
		tx.Fatal(code)
	}
	return cmp.Or(err, r.Offsets[0].Err)
}

func (tx transaction) groups() service.GroupStager {
	return service.GroupStager{Caller: &tx.client(tx.broker).Caller}
}

func (tx transaction) position(member string, generation group.Generation, next record.Offset) *errcode.Error {
	r := service.MemberCommit{Group: tx.group, Member: member, Generation: generation, Positions: []group.Position{inJobs(next)}}
	return tx.groups().StagePositions(tx.Context(), tx.in, r)
}

func (tx transaction) ack(replies ...string) *errcode.Error {
	groups := tx.groups()
	var all []jetstream.Delivery
	for _, reply := range replies {
		d, err := groups.CheckAck([]byte(reply), []byte("+ACK"))
		tx.want(err, "")
		all = append(all, d)
	}
	return groups.StageAcks(tx.Context(), tx.in, all[0].Group, all)
}

// commitOffset commits a position of the group g outside a transaction.
func (s *stage) commitOffset(next record.Offset) *errcode.Error {
	_, err := s.client(s.broker).CommitOffsets(s.Context(), "g", classicgroup.Identity{}, -1, []service.Offset{{Position: inJobs(next)}})
	return err
}

// wantOffset checks the position of the group g, such as "3" or "3 pending".
func (s *stage) wantOffset(want string) {
	s.Helper()
	all, err := s.client(s.broker).FetchOffsets(s.Context(), "g", []group.Partition{{Topic: "jobs"}})
	s.want(err, "")
	got := fmt.Sprint(all[0].Next)
	if all[0].IsPending {
		got += " pending"
	}
	if got != want {
		s.Fatalf("the position is %s, want %s", got, want)
	}
}
