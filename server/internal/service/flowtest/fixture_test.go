//go:build linux || darwin

package flowtest

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

// patience is how long a test waits for a condition.
const patience = time.Minute

// world is a service on a broker in memory, without a front end.
type world struct {
	*testing.T
	svc     *service.Service
	streams *streams.Role
	client  *service.Client // may do everything
}

var quiet = slog.New(slog.DiscardHandler)

func start(t *testing.T) *world {
	t.Parallel()
	return startAlone(t)
}

// startAlone is start for a test that runs beside no other.
func startAlone(t *testing.T) *world {
	parts := membroker.Start(t)
	b, groups, subjects := parts.Broker, parts.Groups, parts.Subjects
	w := &world{T: t}
	router := live.NewRouter()
	w.svc = service.New(service.Options{
		Broker: b, Groups: groups, Subjects: subjects, Router: router, BrokerID: 1, LiveSubjects: []string{"live.>"}, Logger: quiet,
	})
	w.svc.Tune(service.Tuning{AutoCreate: true})
	w.streams = streams.NewRole(streams.Options{Service: w.svc, Broker: b, Groups: groups, Subjects: subjects, Router: router, Logger: quiet})
	w.client = w.svc.NewClient(access.Local, nil)
	var tasks sync.WaitGroup
	running, stop := context.WithCancel(context.Background())
	tasks.Go(func() { w.svc.Run(running) })
	t.Cleanup(func() { // after the cleanups that close subscriptions
		stop()
		w.streams.Close()
		tasks.Wait()
	})
	return w
}

// allow makes alice the only user, with rules such as "produce topic:a", and returns a new client of hers.
func (w *world) allow(rules ...string) (*service.Client, *access.User) {
	alice := &access.User{Name: "alice", Rules: membroker.Rules(w.T, strings.Join(rules, ", "))}
	w.svc.SetAccess(access.NewSet(alice), access.Change{Everybody: true})
	return w.svc.NewClient(alice.Name, nil), alice
}

// allowCaller works like allow, and returns a caller without a connection.
func (w *world) allowCaller(rules ...string) *service.Caller {
	_, alice := w.allow(rules...)
	return w.svc.NewCaller(alice.Name)
}

// must ends the test at an error.
func (w *world) must(err *errcode.Error) {
	if w.Helper(); err != nil {
		w.Fatal(err)
	}
}

// refuses fails unless err has the code.
func (w *world) refuses(err *errcode.Error, code errcode.Code) {
	if w.Helper(); err == nil || err.Code != code {
		w.Errorf("got %v, want %s", err, code)
	}
}

func (w *world) eventually(what string, ok func() bool) {
	w.Helper()
	for end, tick := time.Now().Add(patience), time.Tick(5*time.Millisecond); !ok(); <-tick {
		if time.Now().After(end) {
			w.Fatalf("not within %s: %s", patience, what)
		}
	}
}

func (w *world) createTopic(name string, settings ...string) {
	w.Helper()
	r, err := request.ParseCreateTopic(name, settings)
	w.must(err)
	w.must(w.change(r))
}

func (w *world) address(text string) *address.Address {
	w.Helper()
	addr, err := address.Parse([]byte(text))
	if err != nil {
		w.Fatal(err)
	}
	return &addr
}

// outcomes receives the outcome of a publish.
type outcomes chan commitlog.Outcome

func (c outcomes) Resolved(o commitlog.Outcome) { c <- o }

// tryPublish publishes a record with headers, given as names and values, and waits for its outcome.
func (w *world) tryPublish(c *service.Client, to, value string, headers ...string) commitlog.Outcome {
	addr, now := w.address(to), time.Now().UnixMilli()
	m := service.Message{
		Record: record.Record{Timestamp: now, Key: addr.Key, Value: []byte(value)},
		Live:   &live.Message{Subject: addr.Topic, Payload: []byte(value)}, NowMS: now,
	}
	for pair := range slices.Chunk(headers, 2) {
		m.Record.Headers = append(m.Record.Headers, record.Header{Key: []byte(pair[0]), Value: []byte(pair[1])})
	}
	route, err := c.Resolve(addr.Topic)
	if err != nil {
		return commitlog.Outcome{Err: err}
	}
	target, refusal := route.Place(w.Context(), addr, &m)
	if refusal != nil {
		return commitlog.Outcome{Err: refusal.Err}
	}
	done := make(outcomes, 1)
	target.Publish(nil, &m, done)
	return <-done
}

func (w *world) publish(to string, values ...string) {
	w.Helper()
	for _, value := range values {
		w.must(w.tryPublish(w.client, to, value).Err)
	}
}

// read returns the values of the records at an address.
func (w *world) read(from string) string {
	w.Helper()
	cursors, err := w.client.Read(w.Context(), w.address(from), time.Now().UnixMilli())
	w.must(err)
	var values []string
	for i := range cursors {
		w.each(&cursors[i], func(value string) { values = append(values, value) })
	}
	return strings.Join(values, " ")
}

func (w *world) each(cur *handle.Cursor, visit func(value string)) {
	for r := new(record.Record); ; visit(string(r.Value)) {
		if _, ok, _ := cur.Record(context.Background(), cur.Partition().ReadBound(), r); !ok {
			return
		}
	}
}

// event is a record, a live message or an error code that an inbox has received.
type event struct{ text, header, reply string }

// inbox is a front end that passes everything to a channel: a subscriber, its feeds, and a member of groups.
type inbox struct {
	*world
	events chan event
	tasks  sync.WaitGroup
}

func (w *world) newInbox() *inbox { return &inbox{world: w, events: make(chan event, 1000)} }

func (w *world) trySubscribe(c *service.Client, from string) (*inbox, *errcode.Error) {
	in := w.newInbox()
	sub, err := c.Subscribe(&request.Sub{From: *w.address(from), Text: from}, service.SubscribeOptions{}, in)
	if err != nil {
		return nil, err
	}
	sub.Match()
	if err := sub.Open(w.Context(), time.Now().UnixMilli()); err != nil {
		return nil, err
	}
	sub.Start(func() {})
	w.Cleanup(func() { sub.Close(); in.tasks.Wait() })
	return in, nil
}

func (w *world) subscribe(from string) *inbox {
	w.Helper()
	in, err := w.trySubscribe(w.client, from)
	w.must(err)
	return in
}

func (in *inbox) next() event {
	in.Helper()
	select {
	case e := <-in.events:
		return e
	case <-time.After(patience):
		in.Fatal("nothing arrives")
		return event{}
	}
}

// expect checks the texts of the next events, and returns the last one.
func (in *inbox) expect(texts ...string) (last event) {
	in.Helper()
	for _, want := range texts {
		if last = in.next(); last.text != want {
			in.Fatalf("got %+v, want %q", last, want)
		}
	}
	return last
}

func (in *inbox) Deliver(m *live.Message) bool {
	in.events <- event{string(m.Payload), string(m.Header), string(m.Reply)}
	return true
}

func (in *inbox) Go(f func(context.Context))  { in.tasks.Go(func() { f(in.Context()) }) }
func (in *inbox) NewFeed(string) service.Feed { return feed{in} }
func (in *inbox) Report(e *errcode.Error)     { in.events <- event{text: string(e.Code)} }
func (in *inbox) Refuse(e *errcode.Error)     { in.Report(e) }
func (in *inbox) Revoke(e *errcode.Error)     { in.Report(e) }
func (in *inbox) JoinQueue()                  {}

type feed struct{ *inbox }

func (f feed) Stop()  {}
func (f feed) Close() {}

func (f feed) Deliver(cur *handle.Cursor) bool {
	f.each(cur, func(value string) { f.events <- event{text: value} })
	return true
}

// ack sends a report about the record with that reply subject, and waits until it is stored.
func (w *world) ack(c *service.Client, reply string, kind jetstream.AckKind) *errcode.Error {
	d, _ := jetstream.ParseDelivery([]byte(reply))
	d.Group = c.GroupOf(w.Context(), &d)
	stored := make(chan *errcode.Error, 1)
	if err := c.StartAcks(w.Context(), []byte(reply), &service.Ack{Of: d, Kind: kind, Stored: func(err *errcode.Error) { stored <- err }}); err != nil {
		return err
	}
	return <-stored
}

func (w *world) change(r request.Admin) *errcode.Error {
	_, err := w.client.Administer(w.Context(), service.Call{Request: r})
	return err
}
