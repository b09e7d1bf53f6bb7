//go:build linux || darwin

package flowtest

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// member passes the events of a group to an inbox.
type member struct {
	*inbox
	generation atomic.Int64 // of the newest event
}

func (m *member) Assign(_ string, generation group.Generation, positions []group.StoredPosition) {
	m.generation.Store(int64(generation))
	for _, p := range positions {
		m.events <- event{text: fmt.Sprintf("ASSIGN %s/%d@%d", p.Topic, p.ID, p.Next)}
	}
}

func (m *member) Revoke(_ string, generation group.Generation, partitions []group.Partition) {
	m.generation.Store(int64(generation))
	for _, p := range partitions {
		m.events <- event{text: fmt.Sprintf("REVOKE %s/%d", p.Topic, p.ID)}
	}
}

func (m *member) Report(string, *errcode.Error) {}
func (m *member) Fence(string, string)          { m.events <- event{text: "FENCE"} }
func (m *member) Moved(string)                  {}
func (m *member) Idle(time.Time) time.Duration  { return 0 }
func (m *member) Ping()                         {}

func (w *world) join(name, topic string) (*member, *service.Membership) {
	w.Helper()
	m := &member{inbox: w.newInbox()}
	membership, _, err := w.client.Join(w.Context(), request.Join{Group: name, Patterns: []string{topic}}, answer.Client{}, m)
	w.must(err)
	membership.Start()
	w.Cleanup(membership.Disconnect)
	return m, membership
}

func (m *member) commit(in *service.Membership, topic string, id partition.ID, next record.Offset) *errcode.Error {
	done := make(chan *errcode.Error, 1)
	at := group.Position{Partition: group.Partition{Topic: topic, ID: id}, Next: next}
	in.Commit(group.Generation(m.generation.Load()), []group.Position{at}, func(err *errcode.Error) { done <- err })
	return <-done
}

func (w *world) lag(name string) int64 {
	w.Helper()
	lag, err := service.Do(w.Context(), w.client, request.GroupLag{Name: name})
	w.must(err)
	return lag.Lag
}

func TestPartitionMovesToANewMemberAtItsCommittedPosition(t *testing.T) {
	w := start(t)
	w.createTopic("orders", "partitions=2")
	w.publish("orders/0", "a", "b")
	w.publish("orders/1", "a", "b")
	first, in := w.join("billing", "orders")
	first.expect("ASSIGN orders/0@0", "ASSIGN orders/1@0")
	w.must(first.commit(in, "orders", 0, 1))
	w.must(first.commit(in, "orders", 1, 1))
	w.refuses(first.commit(in, "orders", 1, 0), errcode.OffsetOutOfRange)

	second, _ := w.join("billing", "orders")
	var moved partition.ID
	if _, err := fmt.Sscanf(first.next().text, "REVOKE orders/%d", &moved); err != nil {
		t.Fatal(err)
	}
	w.must(in.Accept(group.Generation(first.generation.Load())))
	second.expect(fmt.Sprintf("ASSIGN orders/%d@1", moved))
	w.refuses(first.commit(in, "orders", moved, 2), errcode.StaleGeneration)
	if lag := w.lag("billing"); lag != 2 {
		t.Errorf("the lag is %d", lag)
	}
}

func TestGroupWithMembersIsMovedOrDeletedOnlyByForce(t *testing.T) {
	w := start(t)
	w.publish("orders", "a", "b", "c")
	m, in := w.join("billing", "orders")
	m.expect("ASSIGN orders/0@0")
	seek := request.Seek{Name: "billing", To: []address.Address{*w.address("orders@2")}}
	_, err := service.Do(t.Context(), w.client, seek)
	w.refuses(err, errcode.GroupActive)
	w.refuses(w.change(request.DeleteGroup{Name: "billing"}), errcode.GroupActive)

	w.must(in.Leave())
	moves, err := service.Do(t.Context(), w.client, seek)
	if w.must(err); len(moves.Moves) != 1 || moves.Moves[0].To != 2 || w.lag("billing") != 1 {
		t.Errorf("%+v", moves)
	}
	m, _ = w.join("billing", "orders")
	m.expect("ASSIGN orders/0@2")
	w.must(w.change(request.DeleteGroup{Name: "billing", Force: true}))
	m.expect("FENCE")
	_, err = service.Do(t.Context(), w.client, request.GroupInfo{Name: "billing"})
	w.refuses(err, errcode.UnknownGroup)
}

// worker passes the records of a queue subscription to an inbox.
type worker struct{ *inbox }

func (k worker) Send(d *service.Delivery) service.SendResult {
	k.events <- event{text: string(d.Record.Value), reply: string(d.Reply)}
	return service.Sent
}

func (worker) Silent(time.Time) bool { return false }
func (worker) Unconfirmed() int64    { return 0 }
func (worker) End(*errcode.Error)    {}
func (worker) Moved()                {}

// work creates a queue with explicit acknowledgements, unless it exists, and joins it.
func (w *world) work(topic, queue string, settings ...request.Setting) (worker, *service.Consumer) {
	w.Helper()
	set := group.QueueSettings()
	w.must(append(request.Settings{{Key: "start", Value: "earliest"}, {Key: "ack", Value: "explicit"}}, settings...).Apply(set.Set))
	if err := w.change(request.CreateGroup{Name: group.QueueName(topic, queue), Set: set}); err != nil && err.Code != errcode.GroupExists {
		w.Fatal(err)
	}
	k := worker{w.newInbox()}
	m, err := w.client.JoinQueue(w.Context(), service.QueueRequest{Pattern: topic, Queue: queue}, k)
	w.must(err)
	m.Start()
	w.Cleanup(func() { m.Disconnect(true) })
	return k, m
}

func TestRecordOfAFailedMemberGoesToTheNextOne(t *testing.T) {
	w := start(t)
	w.publish("mails", "a")
	first, m := w.work("mails", "senders")
	first.expect("a")
	m.Progress(1)
	m.Disconnect(false)
	second, _ := w.work("mails", "senders")
	w.must(w.ack(w.client, second.expect("a").reply, jetstream.Acked))
	if lag := w.lag("mails:senders"); lag != 0 {
		t.Errorf("the lag is %d", lag)
	}
}

func TestRepeatedlyFailingRecordIsDeadLetteredAndRedriven(t *testing.T) {
	w := start(t)
	w.publish("mails", "bad")
	k, m := w.work("mails", "senders", request.Setting{Key: "max_deliver", Value: "2"}, request.Setting{Key: "dead_letter", Value: "failed"})
	for range 2 {
		reply := k.expect("bad").reply
		m.Progress(1)
		w.must(w.ack(w.client, reply, jetstream.Refused))
	}
	w.subscribe("failed@earliest").expect("bad")
	w.eventually("the record is given up", func() bool { return w.lag("mails:senders") == 0 })
	for _, want := range []int{1, 0} { // each dead letter counts once
		done, err := service.Do(t.Context(), w.client, request.Redrive{Name: "mails:senders"})
		if w.must(err); done.Records != want {
			t.Errorf("got %+v, want %d records", done, want)
		}
	}
	k.expect("bad")
}
