package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

// expect compares the printed forms of two values.
func expect(t *testing.T, name string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", name, got, want)
	}
}

// denied is the result of codeOf for a missing permission.
const denied = 403

// codeOf returns JetStream's error code, or 0 for success.
func codeOf(fault *Fault) int {
	switch {
	case fault == nil:
		return 0
	case fault.Code == denied:
		return denied
	}
	return fault.ErrCode
}

func faultIn[T any](_ T, fault *Fault) *Fault { return fault }

// fixture has the stream S in memory. Its service has no background tasks, so that only requests change the stream.
type fixture struct {
	*testing.T
	s     *Service
	local *service.Client // may do everything
}

// streamOf returns the configuration of S with more JSON fields.
func streamOf(t *testing.T, fields string) StreamConfig {
	c := decode[StreamConfig](t, "{"+fields+"}")
	c.Name = "S"
	c.Subjects = []string{"s.*"}
	return c
}

func consumerOf(t *testing.T, fields string) ConsumerConfig {
	c := decode[ConsumerConfig](t, "{"+fields+"}")
	c.setDefaults()
	return c
}

// withStream creates S, and calls publish.
func withStream(t *testing.T, fields, letters string) fixture {
	t.Helper()
	parts := membroker.Start(t)
	router := live.NewRouter()
	svc := service.New(service.Options{Broker: parts.Broker, Groups: parts.Groups, Subjects: parts.Subjects, Router: router, Logger: parts.Logger})
	role := &Role{opt: Options{svc, parts.Broker, parts.Groups, parts.Subjects, router, parts.Logger}}
	role.advisories = newAdvisories(role.opt)
	f := fixture{t, newService(role, parts.Groups.Partitions()[0]), svc.NewClient(access.Local, nil)}
	t.Cleanup(f.s.close)
	_, _, fault := f.s.CreateStream(t.Context(), f.local, streamOf(t, fields))
	f.must(fault)
	f.publish(letters)
	return f
}

func (f fixture) must(fault *Fault) {
	f.Helper()
	if fault != nil {
		f.Fatal(fault)
	}
}

// allow replaces the rules of the user alice, and returns a new client of hers.
func (f fixture) allow(rules string) *service.Client {
	svc := f.s.role.opt.Service
	svc.SetAccess(access.NewSet(&access.User{Name: "alice", Rules: membroker.Rules(f.T, rules)}), access.Change{Everybody: true})
	return svc.NewClient("alice", nil)
}

func (f fixture) topic() *broker.Topic { return f.s.broker.Topics().Lookup([]byte("S")) }

func (f fixture) publish(letters string) { f.publishTo(0, letters) }

// publishTo stores a message for the subject s.x for each letter x. The messages are numbered from 1 on. Each has its
// number as its value, and as its time in seconds after 2100 began.
func (f fixture) publishTo(id partition.ID, letters string) {
	all, fault := present(f.Context(), f.topic())
	f.must(fault)
	n := 0
	for _, p := range all {
		n += int(p.end)
	}
	for _, letter := range letters {
		n++
		r := record.Record{Timestamp: time.Date(2100, 1, 1, 0, 0, n, 0, time.UTC).UnixMilli(), Value: fmt.Append(nil, n)}
		jetstream.SetSubject(&r, []byte("s."+string(letter)))
		done := make(commitlog.Outcomes, 1)
		f.must(faultOf(all[id].log.Publish(nil, &r, done)))
		f.must(faultOf((<-done).Err))
	}
}

// left returns the joined values of the first ten sequences that exist.
func (f fixture) left() (values string) {
	for off := range record.Offset(10) {
		m, _ := f.s.read(f.Context(), f.topic(), 0, off)
		values += string(m.Data)
	}
	return values
}

// putConsumer creates or changes a durable consumer, by default with explicit acknowledgements.
func (f fixture) putConsumer(c *service.Client, name, fields string) *Fault {
	config := decode[ConsumerConfig](f.T, "{"+fields+"}")
	config.Durable = name
	orElse(&config.AckPolicy, ackExplicit)
	orElse(&config.AckWait, int64(time.Hour))
	return faultIn(f.s.CreateConsumer(f.Context(), c, "S", "", config))
}

// received is a message. Its text is the payload, or the number of a status.
type received struct{ subject, text, reply string }

type inbox chan received

func (in inbox) Deliver(m *live.Message) bool {
	text := string(m.Payload)
	if status, ok := strings.CutPrefix(string(m.Header), "NATS/1.0 "); ok {
		text = status[:3]
	}
	in <- received{string(m.Subject), text, string(m.Reply)}
	return true
}

// drain returns the messages that have arrived, as subject:text.
func (in inbox) drain() (all []string) {
	for len(in) > 0 {
		m := <-in
		all = append(all, m.subject+":"+m.text)
	}
	return all
}

// consume returns the joined values of all messages that a consumer delivers now, and acknowledges those in acked.
func (f fixture) consume(name, acked string) (values string) {
	in := make(inbox, 100)
	defer f.s.role.opt.Service.Listen("_INBOX.a", in)()
	f.must(f.s.Pull(f.Context(), f.local, "S", name, PullRequest{Reply: "_INBOX.a", Batch: 50, NoWait: true}))
	for {
		select {
		case m := <-in:
			if m.text == "404" {
				return values
			}
			values += m.text
			if strings.Contains(acked, m.text) {
				f.ack([]byte(m.reply))
			}
		case <-time.After(30 * time.Second):
			f.Fatalf("the request has not ended after the messages %q", values)
		}
	}
}

func (f fixture) ack(reply []byte) {
	d, _ := jetstream.ParseDelivery(reply)
	d.Group = f.local.GroupOf(f.Context(), &d)
	done := make(chan *errcode.Error, 1)
	f.must(faultOf(f.local.StartAcks(f.Context(), reply, &service.Ack{Of: d, Kind: jetstream.Acked, Stored: func(err *errcode.Error) { done <- err }})))
	f.must(faultOf(<-done))
}
