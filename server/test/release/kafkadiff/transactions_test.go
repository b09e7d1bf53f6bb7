package kafkadiff

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// producer is a transactional id with a topic and a group of the same name.
type producer struct {
	*script
	kafkaconn.Transaction
}

func transact(s *script) {
	s.await(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 1, CoordinatorKey: "any"})
	s.await((&kafkaconn.Transaction{ID: "any / ü"}).Init(time.Minute))
	for _, newEpochs := range []bool{false, true} {
		for name, part := range sorted(map[string]func(*producer){"ends": ends, "mistakes": mistakes, "fencing": fencing, "timeout": timeOut}) {
			p := &producer{s, kafkaconn.Transaction{ID: fmt.Sprint(name, "-", newEpochs), NewEpochs: newEpochs}}
			s.conn.Ask(kafkaconn.CreateTopic(p.ID, 2, 1))
			s.await(kafkaconn.ListOffsets(p.ID, 0, -1))
			s.await(kafkaconn.ListOffsets(p.ID, 1, -1))
			part(p)
		}
	}
	for name, change := range sorted(map[string]func(*kmsg.ListTransactionsRequest){
		"all":           func(*kmsg.ListTransactionsRequest) {},
		"states":        func(r *kmsg.ListTransactionsRequest) { r.StateFilters = []string{"Ongoing", "Odd"} },
		"a producer":    func(r *kmsg.ListTransactionsRequest) { r.ProducerIDFilters = []int64{1 << 40} },
		"a pattern":     func(r *kmsg.ListTransactionsRequest) { r.TransactionalIDPattern = new("ends-.*|fencing") },
		"a bad pattern": func(r *kmsg.ListTransactionsRequest) { r.TransactionalIDPattern = new("(") },
		"long ones": func(r *kmsg.ListTransactionsRequest) {
			r.DurationFilterMillis = time.Hour.Milliseconds()
			r.StateFilters = []string{"Ongoing"}
		},
	}) {
		s.ask(name, with(in(2, kmsg.NewPtrListTransactionsRequest()), change))
	}
}

// do notes the answer to a request. Kafka ends transactions in the background, so it waits for that first.
func (p *producer) do(name string, r kmsg.Request, ignored ...string) kmsg.Response {
	p.Helper()
	p.awaitState(func(state string) bool { return !strings.HasPrefix(state, "Prepare") })
	res := p.ask(name+" in "+p.ID, r, append(ignored, "LogStartOffset", "StartTimestamp", "LastTimestamp", "CoordinatorEpoch")...)
	if kafkaconn.Code(res) == kerr.ConcurrentTransactions.Code {
		p.steps = p.steps[:len(p.steps)-1]
		return p.do(name, r, ignored...)
	}
	p.Follow(res)
	return res
}

func (p *producer) description() *kmsg.DescribeTransactionsRequest {
	return &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{p.ID}}
}

func (p *producer) awaitState(isWanted func(state string) bool) {
	harness.Eventually(p.T, "the transaction has the state", func() bool {
		return isWanted(p.conn.Ask(p.description()).(*kmsg.DescribeTransactionsResponse).TransactionStates[0].State)
	})
}

func (p *producer) write(name string, position int64) {
	if !p.NewEpochs {
		p.do(name, p.AddPartition(p.ID, 0))
		p.do(name, p.AddGroup(p.ID))
	}
	p.do(name, p.Produce(p.ID, 0, name, name))
	p.do(name, p.CommitOffset(p.ID, "a", position))
}

// look notes what readers and tools see.
func (p *producer) look(name string) {
	p.do(name, p.description())
	described := &p.steps[len(p.steps)-1].answer
	*described = strings.Replace(*described, `{Topic:"__consumer_offsets" Partitions:[0]} `, "", 1) // Trunkline has no such topic
	p.do(name, &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: p.ID, Partitions: []int32{0, 1, 2}}}})
	for level := range int8(2) {
		name := fmt.Sprint(name, ", isolation ", level)
		p.do(name, with(positionsOf(p.ID, 0), func(r *kmsg.OffsetFetchRequest) { r.RequireStable = level == 1 }))
		for _, ms := range []int64{-1, 0} {
			p.do(name, with(kafkaconn.ListOffsets(p.ID, 0, ms), func(r *kmsg.ListOffsetsRequest) { r.IsolationLevel = level }), "Timestamp")
		}
		res := p.do(name, with(kafkaconn.Fetch(p.ID, 0, 0), func(r *kmsg.FetchRequest) { r.IsolationLevel = level }), "RecordBatches")
		for b := record.Batch(res.(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches); len(b) > 0; b = b[b.Size():] {
			marker, _ := b[:b.Size()].Marker() // zero for other batches
			p.steps[len(p.steps)-1].answer += fmt.Sprint(" | ", b.BaseOffset(), b.Size(), b.Attributes(), b.ProducerEpoch(), b.BaseSequence(), marker.Commit)
		}
	}
}

func ends(p *producer) {
	p.do("unused", p.description())
	p.do("unused", p.Init(time.Minute))
	p.do("new", p.description())
	for i, commit := range []bool{true, false, true} {
		name := fmt.Sprint("transaction ", i)
		p.write(name, int64(i+1))
		p.look("open " + name)
		end := p.End(commit)
		opposite := p.End(!commit)
		p.do(name, end)
		p.do("again", end)
		p.do("the opposite", opposite)
		p.look("ended " + name)
	}
	p.write("unfinished", 9)
}

func mistakes(p *producer) {
	p.do("unused", p.End(true))
	p.do("unused", p.AddGroup("g"))
	p.do("no timeout", p.Init(0))
	p.do("a day", p.Init(24*time.Hour))
	p.do("unused", p.Init(time.Minute))
	p.do("nothing to commit", p.End(true))
	p.do("nothing to abort", p.End(false))
	p.do("an unknown topic", with(p.AddPartition(p.ID, 0), func(r *kmsg.AddPartitionsToTxnRequest) {
		r.Topics = slices.Concat(r.Topics, p.AddPartition("missing", 0).Topics)
	}))
	p.do("an unknown partition", p.AddPartition(p.ID, 7))
	notAdded := p.Produce(p.ID, 1, "x")
	p.do("not added", in(10, notAdded))
	p.do("not added", in(11, notAdded))
	p.do("no id", with(notAdded, func(r *kmsg.ProduceRequest) { r.TransactionID = nil }))
	p.do("not added", in(3, p.CommitOffset("g", "a", 1)))
	p.do("not added", in(4, p.CommitOffset("g", "a", 1)))
	p.write("open", 1)
	p.do("an unknown topic", p.CommitOffset(p.ID, "missing", 1))
	p.do("an unknown member", with(p.CommitOffset(p.ID, "a", 1), func(r *kmsg.TxnOffsetCommitRequest) { r.MemberID, r.Generation = "m", 1 }))
	p.do("outside the transaction", with(p.Produce(p.ID, 0, "x"), func(r *kmsg.ProduceRequest) {
		record.Batch(r.Topics[0].Partitions[0].Records).SetTransactional(false)
	}))
	p.do("a later epoch", with(p.End(true), func(r *kmsg.EndTxnRequest) { r.ProducerEpoch += 5 }))
	p.do("another producer", with(p.End(true), func(r *kmsg.EndTxnRequest) { r.ProducerID += 5000 }))
}

// tryAll sends each request of a producer that has lost its epoch.
func (p *producer) tryAll(name string, former kafkaconn.Transaction) {
	p.do(name, former.Produce(p.ID, 0, "x"))
	p.do(name, former.Produce(p.ID, 1, "x"))
	p.do(name, former.AddPartition(p.ID, 1))
	p.do(name, in(1, former.AddPartition(p.ID, 1)))
	p.do(name, former.AddGroup(p.ID))
	p.do(name, former.CommitOffset(p.ID, "a", 5))
	p.do(name+", commit", former.End(true))
	p.do(name+", abort", former.End(false))
	p.do(name, nextEpoch(former))
}

func nextEpoch(t kafkaconn.Transaction) *kmsg.InitProducerIDRequest {
	return with(t.Init(time.Minute), func(r *kmsg.InitProducerIDRequest) { r.ProducerID, r.ProducerEpoch = t.ProducerID, t.Epoch })
}

func fencing(p *producer) {
	p.do("unused", p.Init(time.Minute))
	bump := nextEpoch(p.Transaction)
	p.do("the next epoch", bump)
	p.do("the same again", bump)
	p.write("open", 1)
	former := p.Transaction
	p.do("a successor", p.Init(time.Minute))
	p.tryAll("fenced", former)
	p.look("fenced")
}

func timeOut(p *producer) {
	p.do("unused", p.Init(3*time.Second))
	p.write("open", 1)
	p.awaitState(func(state string) bool { return state == "CompleteAbort" })
	p.look("timed out")
	p.tryAll("timed out", p.Transaction)
	p.do("recovered", p.description())
	p.do("a successor", p.Init(time.Minute))
}
