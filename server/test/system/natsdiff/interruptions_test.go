package natsdiff

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
)

// brief is a time for whose end a step waits.
const brief = 20 * time.Millisecond

// restartWithConsumers restarts both servers while the workers keep their messages.
func (r *run) restartWithConsumers() {
	if r.restartAppliesLimits() {
		return
	}
	for name, c := range r.consumers {
		if len(c.due) > 0 && r.accepts[restarts] { // nats-server forgets a -NAK without a delay
			return
		}
		if seq, ok := c.config["opt_start_seq"].(int); ok && uint64(seq) > r.lastSeq()+1 && r.accepts[restarts] {
			return
		}
		if c.config["deliver_policy"] == "last_per_subject" && r.info(name).NumPending > 0 && r.accepts[restarts] {
			return
		}
	}
	r.restart()
	for id, seq := range r.messageIDs {
		if seq > 0 && r.accepts[restarts] && r.isDeleted(seq) {
			r.messageIDs[id] = 0
		}
	}
	r.subscribeToRepublished()
	for _, name := range slices.Sorted(maps.Keys(r.consumers)) {
		c := r.consumers[name]
		if c.config["deliver_subject"] == nil {
			continue
		}
		c.pushed = r.info(name).Delivered.Consumer
		c.expected = 0
		if !c.isAway {
			r.subscribeToPushed(name, c)
		}
	}
}

// restartAppliesLimits reports whether a consumer is older than the consumer_limits of its stream. A restart of nats-server
// would then change it.
func (r *run) restartAppliesLimits() bool {
	var stream nats.StreamInfo
	var list struct{ Consumers []nats.ConsumerInfo }
	theirs := r.sides[0]
	theirs.check(json.Unmarshal(theirs.request("$JS.API.STREAM.INFO."+r.stream, nil, nil).Data, &stream))
	theirs.check(json.Unmarshal(theirs.request("$JS.API.CONSUMER.LIST."+r.stream, nil, nil).Data, &list))
	limits := stream.Config.ConsumerLimits
	return r.accepts[restarts] && slices.ContainsFunc(list.Consumers, func(c nats.ConsumerInfo) bool {
		return c.Config.InactiveThreshold == 0 && limits.InactiveThreshold != 0 || c.Config.MaxAckPending == 0 && limits.MaxAckPending != 0
	})
}

func (r *run) subscribeToPushed(name string, c *consumer) {
	for _, s := range r.sides {
		s.pushed[name] = s.subscribe(c.config["deliver_subject"].(string))
	}
}

// leaveOrReturn lets a client of a consumer leave, or the subscriber of a push consumer return.
func (r *run) leaveOrReturn(name string, c *consumer) {
	switch {
	case c.config["deliver_subject"] == nil:
		r.abandonPull(name, c)
	case c.isAway:
		r.history = append(r.history, "the subscriber of "+name+" returns")
		maps.DeleteFunc(c.due, func(seq uint64, _ bool) bool { return r.isDeleted(seq) })
		c.expected = c.pushed + uint64(len(c.due))
		c.isAway = false
		r.subscribeToPushed(name, c)
	default:
		r.history = append(r.history, "the subscriber of "+name+" leaves")
		c.isAway = true
		for _, s := range r.sides {
			s.check(s.pushed[name].Unsubscribe())
		}
		r.awaitInfo(name, "push_bound", nil)
	}
}

// abandonPull sends a request that has to wait. Its client then unsubscribes, or closes its connection.
func (r *run) abandonPull(name string, c *consumer) {
	if r.info(name).NumPending > 0 || len(c.due) > 0 || c.config["priority_policy"] != nil {
		return
	}
	body := encode(object{"batch": oneOf(r, 1, 5), "expires": oneOf(r, 0, never)})
	closes := r.IntN(2) == 0
	r.history = append(r.history, fmt.Sprintf("a client of %s leaves while %s waits, closes=%t", name, body, closes))
	var subs [2]*nats.Subscription
	var clients [2]*side
	for i, address := range r.servers.addresses() {
		clients[i] = &side{t: r.t, nc: connect(r.t, address)}
		subs[i] = clients[i].subscribe(nats.NewInbox())
		subject, _ := r.nextOf(name)(nil)
		clients[i].check(clients[i].nc.PublishRequest(subject, subs[i].Subject, body))
	}
	r.awaitInfo(name, "num_waiting", 1)
	for i, s := range clients {
		if closes {
			s.nc.Close()
		} else {
			s.check(subs[i].Unsubscribe())
		}
	}
	r.awaitInfo(name, "num_waiting", 0)
}

// awaitInfo waits until a field of a consumer's state has a value at both servers.
func (r *run) awaitInfo(name, field string, value any) {
	r.t.Helper()
	want := fmt.Sprintf("%s=%v", field, value)
	r.converge("consumer "+name+" has "+want, func(s *side) string {
		got := s.api("CONSUMER.INFO."+r.stream+"."+name, nil, field)
		if got != want && s == r.sides[0] {
			return "still " + got
		}
		return got
	})
}

// lastHeld returns the latest delivery that has no final acknowledgement.
func (c *consumer) lastHeld() delivery { return c.held[len(c.held)-1] }

// mayAwaitRedelivery reports whether a pull consumer has one message in flight, may deliver it again, and has no other
// message. The time of the redelivery then does not change what a waiting request gets.
func (r *run) mayAwaitRedelivery(name string, c *consumer) bool {
	if len(c.held) == 0 || len(c.due) > 0 || c.config["deliver_subject"] != nil || c.config["priority_policy"] != nil {
		return false
	}
	d := c.lastHeld()
	info := r.info(name)
	isLast := info.Config.MaxDeliver > 0 && d.attempt >= uint64(info.Config.MaxDeliver)
	return info.NumAckPending == 1 && (info.NumPending == 0 || isFull(info)) && !isLast && !c.delayed[d.seq] && !r.isDeleted(d.seq)
}

func (r *run) awaitRedelivery(name string, c *consumer) {
	r.t.Helper()
	c.reordered = true
	r.ask("wait for a redelivery by "+name, c, object{"batch": 1, "expires": never}, r.nextOf(name))
}

// postponeBriefly sends a -NAK with a short delay, and waits for the redelivery.
func (r *run) postponeBriefly(name string, c *consumer) {
	d := c.lastHeld()
	report := oneOf(r, fmt.Sprint("-NAK ", brief), fmt.Sprintf(`-NAK {"delay":%d}`, brief))
	r.both(fmt.Sprintf("%q for %+v", report, d), func(s *side) string { return string(s.request(s.replies[d.id()], nil, []byte(report)).Data) })
	r.awaitRedelivery(name, c)
}

// shortenAckWait makes the message in flight overdue with an update. The backoff keeps its next delivery from expiring.
func (r *run) shortenAckWait(name string, c *consumer) {
	if !r.mayAwaitRedelivery(name, c) {
		return
	}
	config := maps.Clone(c.config)
	config["backoff"] = append(slices.Repeat([]int64{int64(brief)}, int(c.lastHeld().attempt)), never)
	if r.setConsumer(name, "update", config) {
		r.awaitRedelivery(name, c)
		r.setConsumer(name, "update", c.config)
	}
}

// lowerMaxDeliver forbids the redelivery of the one message that is due.
func (r *run) lowerMaxDeliver(name string, c *consumer) {
	isAlone := len(c.due) == 1 && r.info(name).NumAckPending == 1 && len(c.held) > 0 && c.due[c.lastHeld().seq]
	if !isAlone || r.isQueue() || c.config["deliver_subject"] != nil || c.config["priority_policy"] != nil || r.isDeleted(c.lastHeld().seq) {
		return
	}
	config := maps.Clone(c.config)
	config["max_deliver"] = int(c.lastHeld().attempt)
	if !r.setConsumer(name, "update", config) {
		return
	}
	c.config = config
	c.failed = true
	c.held = nil
	clear(c.due)
	r.ask("pull "+name, c, object{"batch": 1, "no_wait": true}, r.nextOf(name)) // nats-server notices it only at the next delivery
}
