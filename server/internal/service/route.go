package service

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// Route is the handle for publishing to one subject: the client may do so, and these are the destinations. It is valid
// for one message.
type Route struct {
	client   *Client
	topic    *broker.Topic // nil: no topic of that name
	live     bool          // the subject is live, and no publish creates a topic with this name
	recorded bool          // the subject is live, and topic records it
	noCreate bool          // there is no topic, and the client may not create it
}

// IsRecorded reports whether a topic records the subject.
func (r Route) IsRecorded() bool { return r.recorded }

// SendsAcks reports whether the outcome of a publish goes to its reply subject. It is false for a stream with no_ack.
func (r Route) SendsAcks() bool { return r.topic == nil || !r.topic.Set.Stream.Config.NoAck }

// Broadcast delivers a message to the current subscribers of the subject, and returns their number.
func (r Route) Broadcast(m *live.Message) int {
	return r.client.svc.opt.Router.Publish(&r.client.routes.subscribers, m)
}

// routeCache holds the routes of a client, so that a record needs neither a permission check nor a lock of the broker.
type routeCache struct {
	version uint64 // of the broker's topics, for which the routes are valid
	access  uint64 // the same for the rules
	byName  map[string]Route
	topic   *broker.Topic // of the last record
	// recorder records the subjects that match pattern, and the client may publish to all of them.
	recorder *broker.Topic
	pattern  string
	renamer  *broker.Topic // its subject transform is authorised

	isUser      bool            // the client has logged in or need not, so it may publish to inboxes
	replies     []byte          // ends with a dot; the client may publish to this and one more token
	producerID  int64           // of the last numbered batch, which the client may use
	acked       map[string]bool // the beginnings of reply subjects that the client may acknowledge
	batchesAcks bool            // StartAcks has authorised the group of the pending acknowledgements

	subscribers live.Cache
	served      live.Served
}

const (
	// routesMax is the number of subjects that a client remembers.
	routesMax = 1024
	// routeBytesMax is the length of the longest subject that is remembered. The names of topics are shorter.
	routeBytesMax = 256
)

func (k *routeCache) reset() {
	clear(k.byName)
	clear(k.acked)
	k.topic = nil
	k.recorder = nil
	k.renamer = nil
	k.replies = nil
	k.producerID = 0
	k.isUser = false
	k.batchesAcks = false
}

// cache returns the client's routes, without those from before a change of the rules.
func (c *Client) cache() *routeCache {
	k := &c.routes
	if v := c.svc.changes.count.Load(); k.access != v {
		k.reset()
		k.access = v
	}
	return k
}

// remember caches the route of a subject until the topics or the rules change.
func (k *routeCache) remember(subject string, r Route) Route {
	if subject == "" || len(subject) > routeBytesMax {
		return r
	}
	if len(k.byName) >= routesMax {
		clear(k.byName)
	}
	if k.byName == nil {
		k.byName = make(map[string]Route)
	}
	k.byName[subject] = r
	return r
}

// Resolve returns the route of a subject or topic.
func (c *Client) Resolve(subject []byte) (Route, *errcode.Error) {
	k := c.cache()
	if v := c.broker.Topics().Version(); k.version != v {
		k.reset()
		k.version = v
	}
	if k.recorder != nil && address.Records(k.pattern, subject) {
		return Route{client: c, topic: k.recorder, recorded: true}, nil
	}
	if t := k.topic; t != nil && t.Meta.Name == string(subject) {
		return Route{client: c, topic: t}, nil
	}
	if r, ok := k.byName[string(subject)]; ok {
		return r, nil
	}
	if access.IsInbox(subject) { // it is used once, and is never a topic
		return c.resolveReserved(subject)
	}
	return c.lookup(subject)
}

// ResolveAPI returns the route to the subscribers of a subject below $JS: a request or an acknowledgement. It does not
// cover what the message asks for.
func (c *Client) ResolveAPI(subject []byte) (Route, *errcode.Error) {
	c.cache()
	return c.resolveReserved(subject)
}

// resolveReserved returns the route of a subject to which every user may publish.
func (c *Client) resolveReserved(subject []byte) (Route, *errcode.Error) {
	if k := &c.routes; !k.isUser {
		k.isUser = c.May(Produce, Topic(access.InboxPrefix+">"))
		if !k.isUser {
			return Route{}, c.Authorize(Produce, Topic(string(subject)))
		}
	}
	return Route{client: c, live: true}, nil
}

// AuthorizeReply checks the reply subject of a message. The server and other clients publish to it for this client.
func (c *Client) AuthorizeReply(reply []byte) *errcode.Error {
	k := c.cache()
	if access.IsInbox(reply) || c.svc.users.Load().IsEmpty() {
		_, err := c.resolveReserved(reply)
		return err
	}
	if end := bytes.IndexAny(reply, "/#"); end > 0 && c.IsDenied(Produce, Topic(string(reply[:end]))) { // a responder may read it as an address
		return c.Authorize(Produce, Topic(string(reply[:end])))
	}
	if key, ok := bytes.CutSuffix(reply, []byte("#")); ok && c.IsDenied(Produce, Topic(string(key))) { // the address of a key with slashes
		return c.Authorize(Produce, Topic(string(key)))
	}
	if bytes.HasPrefix(reply, []byte(access.SystemPrefix)) { // the permission for a pattern does not cover the server's subjects
		return c.Authorize(Produce, Topic(string(reply)))
	}
	prefix := reply[:bytes.LastIndexByte(reply, '.')+1]
	if _, known := k.byName[string(reply)]; known || len(prefix) > 0 && bytes.Equal(prefix, k.replies) {
		return nil
	}
	if len(prefix) > 0 && c.May(Produce, Topic(string(prefix)+"*")) { // only the last token differs between requests
		k.replies = bytes.Clone(prefix)
		return nil
	}
	return c.Authorize(Produce, Topic(string(reply)))
}

// IsStored reports whether a topic stores the messages of a subject. Otherwise a message with a reply subject is a
// request for another client.
func (c *Client) IsStored(subject []byte) bool {
	recorder, _ := c.broker.Topics().Recorder(subject)
	return recorder != nil || c.broker.Topics().Lookup(subject) != nil
}

// CompactsSeveralPartitions reports whether the route leads to a compacted topic in which a key can be in several partitions.
func (r Route) CompactsSeveralPartitions() bool {
	return r.topic != nil && !r.recorded && r.topic.Set.IsCompacted() && r.topic.Meta.Partitions > 1
}

// HasTopic reports whether a topic exists that the client may describe.
func (c *Client) HasTopic(name []byte) bool {
	return c.broker.Topics().Lookup(name) != nil && c.May(Describe, Topic(string(name)))
}

// lookup finds and caches a route.
func (c *Client) lookup(subject []byte) (Route, *errcode.Error) {
	recorder, pattern := c.broker.Topics().Recorder(subject)
	r := Route{client: c, topic: recorder, recorded: recorder != nil}
	if r.recorded && c.May(Produce, Topic(pattern)) {
		c.routes.recorder = recorder
		c.routes.pattern = pattern
		return r, nil
	}
	name := "" // a subject that is too long for the cache is copied only for the rules
	if len(subject) <= routeBytesMax || !c.svc.users.Load().IsEmpty() {
		name = string(subject)
	}
	if err := c.Authorize(Produce, Topic(name)); err != nil {
		return Route{}, err
	}
	if r.recorded {
		return c.routes.remember(name, r), nil
	}
	r.live = address.IsLive(subject, c.svc.opt.LiveSubjects)
	if !r.live {
		r.topic = c.broker.Topics().Lookup(subject)
		r.live = r.topic == nil && !address.IsPlain(subject)
	}
	if r.topic != nil && r.topic.IsRecording() && c.dialect.SubjectsOnly {
		r.topic = nil
		r.live = true
	}
	if err := c.Authorize(Produce, written(name, r.topic)[1:]...); err != nil {
		return Route{}, err
	}
	r.noCreate = r.topic == nil && !r.live && !c.May(Create, Topic(name))
	if r.topic != nil && c.hooks != nil {
		c.hooks.WillPublish(name)
	}
	return c.routes.remember(name, r), nil
}

// IsLive reports whether a message goes only to the current subscribers. A subject is a topic if one with that name
// exists, or if a publish without reply-to may create it.
func (r Route) IsLive(addr *address.Address, hasReply bool) (bool, *errcode.Error) {
	bare := !addr.HasKey && addr.Partition == partition.None
	switch {
	case bare && r.topic != nil && r.topic.Set.IsKept && r.client.dialect.Library: // a deleted topic blocks no service
		return hasReply || r.client.staysLive(addr.Topic), nil
	case r.live && !bare:
		return false, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a live subject and has neither keys nor partitions", errcode.Clip(addr.Topic)),
			"publish to the bare subject, or to a topic")
	case r.topic != nil || r.live:
		return r.live, nil
	case bare && (hasReply || r.noCreate && r.client.dialect.Library || r.client.staysLive(addr.Topic)):
		return true, nil
	case hasReply, r.client.dialect.Library && r.client.svc.tuned.Load().AutoCreateOwn:
		return false, request.UnknownTopic(addr.Topic)
	}
	return false, nil
}

// staysLive reports whether a publish to a subject creates no topic. For a NATS library, a topic would take the messages
// away from the services and work queues of the subject.
func (c *Client) staysLive(subject []byte) bool {
	tuned := c.svc.tuned.Load()
	router := c.svc.opt.Router
	return !tuned.AutoCreate ||
		c.dialect.Library && (tuned.AutoCreateOwn || c.routes.served.Is(router, subject) || router.IsInbox(subject) || !c.broker.HasRoomForTopic())
}

// KeepLive makes the subject live for this client until the topics change. Call it when the subject cannot become a topic.
func (r Route) KeepLive(subject []byte) {
	r.client.routes.remember(string(subject), Route{client: r.client, live: true})
}

// ensureTopic returns the topic of the route, and creates it if it does not exist.
func (r Route) ensureTopic(ctx context.Context, name []byte, id partition.ID) (t *broker.Topic, fault *errcode.Error) {
	c := r.client
	t = r.topic
	switch {
	case t != nil:
	case !address.IsPlain(name):
		return nil, cmp.Or(c.Authorize(Create, Topic(string(name))), errcode.From(address.ValidPlainTopic(string(name)), errcode.BadName))
	case r.live:
		return nil, errcode.New(errcode.BadName, fmt.Sprintf("%q is a live subject by subjects.live", errcode.Clip(name)),
			"publish to it with PUB, or name a topic")
	default:
		t, fault = c.createOnDemand(ctx, string(name), id)
		if fault != nil {
			return nil, fault
		}
	}
	if !r.recorded {
		c.routes.topic = t
	}
	return t, nil
}

func (c *Client) createOnDemand(ctx context.Context, name string, id partition.ID) (*broker.Topic, *errcode.Error) {
	if err := c.Authorize(Create, Topic(name)); err != nil {
		return nil, err
	}
	if c.svc.creations.hasFailed.Load() && c.broker.Peers().IsMetadataAway() { // the first one waits, in case the outage is short
		return nil, errMetadataAway
	}
	if !c.svc.creations.hasFailed.Load() {
		c.AwaitFormed(ctx, time.Second) // the last broker may just have joined
	}
	if err := c.svc.checkReserved(ctx, name); err != nil {
		return nil, err
	}
	t, err := c.broker.EnsureTopic(ctx, name, id)
	c.svc.creations.hasFailed.Store(errors.Is(err, errcode.Of(errcode.MetadataUnavailable)))
	if err != nil {
		return nil, c.concealCollision(metadataError(err), name)
	}
	if c.hooks != nil {
		c.hooks.WillPublish(name)
	}
	return t, nil
}
