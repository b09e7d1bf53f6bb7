package service

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// creations creates the topics that Kafka's clients ask for. Their connections answer in order, so a request that waited
// for the metadata store would stall the records of all other topics.
type creations struct {
	queue     chan *creation
	hasFailed atomic.Bool // the last creation on demand, of any protocol, has not reached the metadata store

	mu      sync.Mutex
	pending map[string]*creation // by name
}

// creationsMax is the length of the queue. A client repeats a request that has found no room.
const creationsMax = 1024

type creation struct {
	client   *Client
	name     string
	deadline time.Time     // later requests do not wait
	done     chan struct{} // closed when the next two are set
	topic    *broker.Topic
	err      *errcode.Error
}

// MetadataWait is how long a request may hold up a connection with records while it waits for the metadata store.
const MetadataWait = 3 * time.Second

// errMetadataAway refuses a request that would only wait for a timeout, and hold up its connection meanwhile.
var errMetadataAway = errcode.New(errcode.MetadataUnavailable, "nothing can be created while the metadata store is unavailable", "try again when it is back")

// ErrForming is the cause of the refusal to create a topic while a new cluster waits for its brokers.
var ErrForming = broker.ErrForming

// AwaitFormed waits at most for limit until ErrForming has ended, and reports whether it has.
func (c *Caller) AwaitFormed(ctx context.Context, limit time.Duration) bool {
	return c.broker.Peers().AwaitFormed(ctx, limit)
}

// ReserveTopic keeps automatic creation at all brokers away from a topic that the client may create, until release.
func (c *Client) ReserveTopic(name string) (release func()) {
	if !c.May(Create, Topic(name)) {
		return func() {}
	}
	return c.broker.Reservations().Reserve(name)
}

func newCreations() *creations {
	return &creations{queue: make(chan *creation, creationsMax), pending: make(map[string]*creation)}
}

// enqueue returns the pending creation of a topic, or nil if the queue is full.
func (all *creations) enqueue(c *Client, name string) *creation {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.pending[name] == nil && len(all.queue) < creationsMax {
		one := &creation{client: c, name: strings.Clone(name), deadline: time.Now().Add(MetadataWait), done: make(chan struct{})}
		all.pending[one.name] = one
		all.queue <- one // it has room
	}
	return all.pending[name]
}

func (all *creations) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case one := <-all.queue:
			one.topic, one.err = one.client.createOnDemand(ctx, one.name, partition.None)
			all.mu.Lock()
			delete(all.pending, one.name)
			all.mu.Unlock()
			close(one.done)
		}
	}
}

// createInBackground returns the new topic if it is there soon, and otherwise a retriable error.
func (c *Client) createInBackground(ctx context.Context, name string) (*broker.Topic, *errcode.Error) {
	if err := cmp.Or(c.checkNewName(name), c.Authorize(Create, Topic(name))); err != nil {
		return nil, err
	}
	one := c.svc.creations.enqueue(c, name)
	if one != nil && !c.broker.Peers().IsMetadataAway() {
		select {
		case <-one.done:
			if one.err == nil || one.client.User() == c.User() { // an error can depend on the permissions
				return one.topic, one.err
			}
		case <-time.After(time.Until(one.deadline)):
		case <-ctx.Done():
		}
	}
	return nil, errcode.New(errcode.MetadataUnavailable, fmt.Sprintf("topic %s is not created yet", name), "try again")
}
