package text

import (
	"bytes"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// creation is a request for a new stream that runs beside the reader, because it waits for the metadata store and for
// the disks of several brokers.
type creation struct {
	scope jsapi.Scope
	reply []byte
	done  chan struct{}
}

const (
	// creationsMax limits the creations of one connection. The reader waits for room.
	creationsMax = 64
	// forwardedCreationTime limits the wait for another broker, which may never get the request. Libraries wait half as long.
	forwardedCreationTime = 10 * time.Second
)

// mayCreateAside reports whether a request creates a stream, and its client learns the outcome only on the reply subject.
func (c *conn) mayCreateAside(cmd *line.Command, subject []byte) bool {
	return c.mayRunAside(cmd) && jsapi.IsStreamCreation(subject)
}

// startCreation begins a request for which mayCreateAside is true.
func (c *conn) startCreation(cmd *line.Command, route service.Route, subject []byte) {
	r := c.copyRequest(cmd, subject)
	c.awaitCreations(func(earlier *creation) bool { return bytes.Equal(earlier.reply, r.Reply) }) // their answers would look the same
	if len(c.pub.creations) >= creationsMax {
		oldest := c.pub.creations[0]
		c.awaitCreations(func(earlier *creation) bool { return earlier == oldest })
	}
	if !c.prepareRequest(cmd, route, subject) {
		return
	}
	one := &creation{scope: jsapi.ScopeOfRequest(r.Subject, r.Payload), reply: r.Reply, done: make(chan struct{})}
	c.pub.creations = append(c.pub.creations, one)
	c.task(func() {
		defer close(one.done)
		c.create(r)
	})
}

// create carries a creation out here, or at the broker that runs the stream. It runs beside the reader, so it uses
// only the parts of the connection and of its client that are safe for concurrent use.
func (c *conn) create(r *jsapi.Request) {
	if c.srv.opt.Peers == nil {
		c.srv.opt.JetStream.Handle(c.ctx, r)
		return
	}
	name, _ := jsapi.GroupsOf([]byte(r.Subject))
	coordPartition, err := c.client.Locate(c.ctx, name, true)
	var at service.Remote
	elsewhere := false
	if coordPartition != nil {
		at, elsewhere, err = coordPartition.Elsewhere(c.ctx)
	}
	switch {
	case err != nil:
		c.srv.opt.Service.Reply(new(live.Cache), &live.Message{Subject: r.Reply, Payload: jetstream.AppendError(nil, jetstream.Refuse(err))})
	case elsewhere:
		c.createAt(at, r)
	default:
		c.srv.opt.JetStream.Handle(c.ctx, r)
	}
}

// createAt passes a creation on, and waits until its answer passes this broker. The answer is not relayed, so the client
// also gets one that arrives after this wait.
func (c *conn) createAt(at service.Remote, r *jsapi.Request) {
	answered := make(creationWatch, 1)
	defer c.srv.opt.Service.Listen(string(r.Reply), answered)()
	m := jetstream.Message{Subject: []byte(r.Subject), Reply: r.Reply, Payload: r.Payload, User: c.client.Owner(), Address: c.client.Address()}
	m.Identity = c.client.Identity()
	if !c.srv.opt.Peers.PassToGroups(at.Broker, &m) {
		if c.opt.NoResponders { // CONNECT waits for creations, so the options do not change
			c.replyNoResponders(m.Subject, m.Reply)
		}
		return
	}
	select {
	case <-answered:
	case <-at.Moved:
	case <-c.stop:
	case <-time.After(forwardedCreationTime):
		c.log.Warn("another broker has not answered the creation of a stream; later messages no longer wait for it", "subject", r.Subject, "broker", at.Broker)
	}
}

// creationWatch receives a token when the answer to a creation is delivered.
type creationWatch chan struct{}

// Deliver implements live.Subscriber.
func (w creationWatch) Deliver(m *live.Message) bool {
	if jsapi.IsCreationAnswer(m.Payload) {
		select {
		case w <- struct{}{}:
		default:
		}
	}
	return true
}

// awaitConcernedCreations holds a command until the streams exist that it may concern.
func (c *conn) awaitConcernedCreations(cmd *line.Command) {
	var scope jsapi.Scope
	switch {
	case cmd.Verb == line.Ping || cmd.Verb == line.Pong || cmd.Verb == line.Unsub:
		return
	case cmd.Err == nil && publishes(cmd.Verb):
		addr, _ := command.PublishAddress(cmd, c.opt.Literal) // the publish reports an error
		if jsapi.IsAPI(addr.Topic) {
			scope = jsapi.ScopeOfRequest(string(addr.Topic), cmd.Payload)
		} else {
			scope = jsapi.ScopeOfSubject(string(addr.Topic))
		}
	case cmd.Verb == line.Sub && c.opt.Literal && len(cmd.Args) > 0:
		scope = jsapi.ScopeOfSubject(string(cmd.Args[0]))
	default:
		c.awaitAllCreations()
		return
	}
	c.awaitCreations(func(earlier *creation) bool { return earlier.scope.Overlaps(scope) })
}

func (c *conn) awaitAllCreations() { c.awaitCreations(func(*creation) bool { return true }) }

// awaitCreations waits for the selected creations, and forgets all that have ended. It needs no deadline, because each
// creation has one, and is cancelled with the connection.
func (c *conn) awaitCreations(selects func(*creation) bool) {
	for _, one := range c.pub.creations {
		if !isClosed(one.done) && selects(one) {
			c.flush()
			<-one.done
			c.pub.waitedMS = steadyMS(time.Now())
		}
	}
	c.pub.creations = slices.DeleteFunc(c.pub.creations, func(one *creation) bool { return isClosed(one.done) })
}
