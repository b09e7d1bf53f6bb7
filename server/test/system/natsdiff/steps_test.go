package natsdiff

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// never is a time that does not pass during a test.
const never = int64(time.Hour)

func oneOf[T any](r *run, all ...T) T { return all[r.IntN(len(all))] }

func (r *run) isQueue() bool { return r.config["retention"] != "limits" }

func (r *run) subject() string { return r.orRenamed(r.stream + "." + oneOf(r, "a", "b", "c")) }

func (r *run) createStream() {
	r.removes = r.IntN(3) > 0
	r.messageIDs = make(map[string]uint64)
	r.config = object{
		"name": r.stream, "subjects": []string{r.stream + ".*"}, "allow_direct": true, "duplicate_window": never,
		"retention": oneOf(r, "limits", "limits", "workqueue", "interest"), "storage": oneOf(r, "file", "memory"),
		"allow_rollup_hdrs": r.removes && r.IntN(3) > 0,
	}
	maps.Copy(r.config, r.limits())
	maps.Copy(r.config, r.streamOptions())
	if r.uses.restarts && r.accepts[restarts] {
		r.config["storage"] = "file"
	}
	r.drawRenaming(r.config)
	create := func() bool {
		return r.api("STREAM.CREATE."+r.stream, r.config, "config.retention", "config.persist_mode", "config.first_seq", "config.consumer_limits")
	}
	if create() {
		return
	}
	r.config["pedantic"] = false // both servers refuse a pedantic republish without src
	if !create() {
		r.t.Fatalf("both servers refuse %v", r.config)
	}
}

// limits returns random limits of a stream.
func (r *run) limits() object {
	all := object{"max_msgs": -1, "max_bytes": -1, "max_msgs_per_subject": -1, "discard": oneOf(r, "old", "old", "new")}
	for n := r.IntN(3); n > 0 && r.removes; n-- {
		maps.Copy(all, oneOf(r, object{"max_msgs": 2 + r.IntN(6)}, object{"max_bytes": 200 + r.IntN(300)}, object{"max_msgs_per_subject": 1 + r.IntN(3)}))
	}
	return all
}

// step sends one random request.
func (r *run) step() {
	r.t.Helper()
	name := oneOf(r, "c", "d")
	c := r.consumers[name]
	switch n := r.IntN(112); {
	case n >= 109 && r.uses.restarts:
		r.restartWithConsumers()
	case n >= 103 && n < 109 && r.uses.leaves && c != nil:
		r.leaveOrReturn(name, c)
	case n >= 100 && n < 103 && c != nil:
		r.shortenAckWait(name, c)
	case n < 28:
		r.publish()
	case n < 30:
		r.purge()
	case n < 32 && r.removes:
		r.deleteMessage()
	case n < 34:
		r.updateStream()
	case n < 37:
		r.get()
	case n < 39:
		r.getBatch()
	case c == nil:
		r.createConsumer(name)
	case n < 41:
		r.deleteConsumer(name)
	case n < 47:
		r.updateConsumer(name, c)
	case n < 49:
		r.reset(name, c)
	case n < 50:
		r.unpin(name)
	case n < 68 || len(c.held) == 0:
		r.pull(name, c)
	default:
		r.acknowledge(name, c)
	}
}

func (r *run) publish() {
	subject := r.subject()
	header := oneOf(r, nil, nil, nats.Header{"A": {"1", "2"}}, nats.Header{"Nats-Msg-Id": {r.messageID()}},
		nats.Header{"Key": {subject}, "Nats-Subject": {"z"}}, nats.Header{"Key": {"k"}, "Timestamp": {"2020-01-01T00:00:00Z"}},
		oneOf(r, nil, nats.Header{"Nats-Rollup": {oneOf(r, "sub", "sub", "all")}},
			nats.Header{"Nats-Expected-Last-Subject-Sequence": {fmt.Sprint(r.IntN(r.published + 1))}}))
	if header["Nats-Rollup"] != nil && (r.config["max_msgs"] != -1 || r.config["max_bytes"] != -1 || r.hasPending()) && r.accepts[removedMessages] {
		header = nil
	}
	isFiltered := func(c *consumer) bool { return c.filtered }
	if header.Get("Nats-Rollup") == "all" && slices.ContainsFunc(slices.Collect(maps.Values(r.consumers)), isFiltered) && r.accepts[removedMessages] {
		header = nil // nats-server keeps counting the removed messages
	}
	mayBeFull := r.removes && r.config["retention"] == "interest" && r.config["discard"] == "new"
	if mayBeFull && len(r.consumers) > 0 && !r.hasUnfiltered() && r.accepts[queueLimits] {
		return
	}
	r.published++
	r.both(fmt.Sprint("publish ", subject, " ", header), func(s *side) string {
		response := s.request(subject, header, fmt.Append(nil, "m", r.published)).Data
		var ack struct{ Seq uint64 }
		if id := header.Get("Nats-Msg-Id"); id != "" && json.Unmarshal(response, &ack) == nil && ack.Seq > 0 {
			r.messageIDs[id] = ack.Seq
		}
		return pick(response, "stream", "seq", "duplicate")
	})
}

// messageID returns one of a few ids, none of which nats-server has forgotten in a restart.
func (r *run) messageID() string {
	for id := fmt.Sprint(r.IntN(5)); ; id += "+" {
		if seq, isUsed := r.messageIDs[id]; !isUsed || seq > 0 {
			return id
		}
	}
}

func (r *run) hasUnfiltered() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(r.consumers)), func(c *consumer) bool { return !c.filtered })
}

func (r *run) purge() {
	bySubject := r.removes && r.IntN(2) == 0 && !(r.hasPending() && r.accepts[removedMessages])
	for name, c := range r.consumers {
		if c.config["deliver_policy"] == "last_per_subject" { // afterwards, nats-server counts only the last of its new messages
			return
		}
		if c.config["deliver_subject"] != nil && isFull(r.info(name)) && r.accepts[pendingLimit] || len(c.due) > 0 && r.accepts[redeliveryOrder] {
			return
		}
	}
	for _, c := range r.consumers {
		c.reordered = true
	}
	seq := 1 + r.IntN(r.published+2)
	if r.accepts[purgeBeyond] {
		last := r.lastSeq()
		if seq = min(seq, int(last)+1); last == 0 {
			return
		}
	}
	body := oneOf(r, object{}, object{"seq": seq}, object{"keep": 1 + r.IntN(4)})
	if bySubject {
		body["filter"] = r.subject()
	}
	r.api("STREAM.PURGE."+r.stream, body, "success", "purged")
}

// hasPending reports whether a consumer waits for an acknowledgement.
func (r *run) hasPending() bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(r.consumers)), func(name string) bool { return r.info(name).NumAckPending > 0 })
}

func (r *run) lastSeq() uint64 {
	var info nats.StreamInfo
	r.sides[0].decode("STREAM.INFO."+r.stream, &info)
	return info.State.LastSeq
}

func (r *run) deleteMessage() {
	seq := 1 + r.IntN(r.published+1)
	r.both(fmt.Sprint("delete ", seq), func(s *side) string {
		// For a missing message, nats-server has one number for each type of storage.
		return strings.Replace(s.api("STREAM.MSG.DELETE."+r.stream, object{"seq": seq, "no_erase": true}, "success"), "10043", "10057", 1)
	})
}

func (r *run) updateStream() {
	config := maps.Clone(r.config)
	maps.Copy(config, oneOf(r, object{"deny_purge": r.IntN(2) == 0}, object{"deny_delete": r.IntN(2) == 0}, object{"storage": "file"},
		r.limits(), r.limits(), object{"description": "new"}, object{"max_consumers": 2},
		oneOf(r, object{"persist_mode": "async"}, object{"max_msgs": -2, "pedantic": true}, object{"consumer_limits": object{"inactive_threshold": 2 * never}}),
		object{"subjects": []string{r.stream + ".a", r.stream + ".b"}}, object{"subjects": []string{r.stream + ".>"}}))
	if config["max_msgs_per_subject"] != r.config["max_msgs_per_subject"] && r.accepts[removedMessages] {
		config["max_msgs"] = r.config["max_msgs"]
		config["max_bytes"] = r.config["max_bytes"]
	}
	r.drawRenaming(config)
	if r.isQueue() { // nats-server keeps acknowledged messages whose subjects have left the stream
		config["subjects"] = r.config["subjects"]
	}
	if r.declare("STREAM.UPDATE."+r.stream, string(encode(config)), config) {
		r.config = config
	}
	r.compareConfig("STREAM.INFO." + r.stream)
}

func (r *run) get() {
	seq := 1 + r.IntN(r.published+3)
	if r.isQueue() && slices.Contains(r.terminated, uint64(seq)) && r.accepts[failedMessages] {
		return
	}
	body := oneOf(r, object{"seq": seq}, object{"last_by_subj": r.subject()}, object{"seq": seq, "next_by_subj": r.subject()},
		object{"start_time": oneOf(r, "2021-01-01T00:00:00Z", "2200-01-01T00:00:00Z"), "next_by_subj": r.subject()})
	r.api("STREAM.MSG.GET."+r.stream, body, "message.subject", "message.seq", "message.data")
	r.both("DIRECT.GET", func(s *side) string {
		m := s.request("$JS.API.DIRECT.GET."+r.stream, nil, encode(body))
		r.normalizeDirect(m)
		return fmt.Sprintf("%v %q", m.Header, m.Data)
	})
}

func (r *run) filter() object {
	if r.uses.extremes && r.IntN(3) == 0 {
		overlapping := []string{r.stream + ".*", "*.a"}
		if r.accepts[positions] { // nats-server counts a message twice if it matches both filters
			overlapping[1] = "*.unused"
		}
		return object{"filter_subjects": oneOf(r, overlapping, append(numbered(r.stream+".%036d", oneOf(r, 45, 101, 1000)), r.subject()))}
	}
	return oneOf(r, object{}, object{"filter_subject": r.subject()}, object{"filter_subject": r.subject()},
		object{"filter_subjects": []string{r.stream + ".a", r.stream + ".b"}})
}

// extremeRedelivery returns unusual settings of a consumer, with which no acknowledgement is overdue during a test.
func (r *run) extremeRedelivery() object {
	return oneOf(r, nil, object{"max_deliver": oneOf(r, 9_999_999, math.MaxInt32, math.MaxInt64)}, object{"ack_wait": oneOf(r, 72*never, century)},
		object{"max_deliver": -1, "backoff": slices.Repeat([]int64{oneOf(r, never, 72*never)}, oneOf(r, 1, 101, 1000))})
}

func (r *run) createConsumer(name string) {
	config := object{"durable_name": name, "ack_policy": "none"}
	if r.IntN(6) > 0 {
		maps.Copy(config, object{
			"ack_policy": oneOf(r, "explicit", "explicit", "explicit", "all"), "ack_wait": never,
			"max_deliver": oneOf(r, -1, -1, 1, 2, 3), "max_ack_pending": oneOf(r, 0, 1, 2, 5, 200_000),
		})
	}
	if config["ack_policy"] != "none" && r.uses.extremes {
		maps.Copy(config, r.extremeRedelivery())
	}
	filter := r.filter()
	maps.Copy(config, filter)
	maps.Copy(config, oneOf(r, nil, nil, nil, nil, object{"deliver_policy": oneOf(r, "new", "last", "last_per_subject")},
		object{"deliver_policy": "by_start_sequence", "opt_start_seq": 1 + r.IntN(r.published+3)},
		object{"deliver_policy": "by_start_time", "opt_start_time": "2021-01-01T00:00:00Z"}))
	if len(filter) == 0 && config["deliver_policy"] == "last_per_subject" && config["ack_policy"] == "none" { // either error is right
		config["ack_policy"] = "explicit"
	}
	if r.accepts[removedMessages] && r.removes && config["ack_policy"] == "all" {
		config["ack_policy"] = "explicit"
	}
	if seq, ok := config["opt_start_seq"].(int); ok && r.config["retention"] == "interest" && r.accepts[removedMessages] {
		config["opt_start_seq"] = min(seq, int(r.lastSeq())+1)
	}
	if config["deliver_policy"] == "last_per_subject" && !r.mayDeliverLastPerSubject(filter) {
		config["deliver_policy"] = "last"
	}
	if config["deliver_policy"] == "last" && len(filter) == 0 && r.accepts[removedMessages] && r.isDeleted(r.lastSeq()) {
		config["deliver_policy"] = "new"
	}
	finishesBeforeLimits := r.removes && r.config["retention"] == "interest" && config["ack_policy"] == "none" && r.accepts[queueLimits]
	if r.IntN(4) == 0 && !finishesBeforeLimits {
		config["deliver_subject"] = fmt.Sprint("push.", r.stream, ".", len(r.history))
		if r.removes { // after a removal has made room, nats-server may deliver before it has counted the new message
			delete(config, "max_ack_pending")
		}
		for _, s := range r.sides {
			s.pushed[name] = s.subscribe(config["deliver_subject"].(string))
		}
	}
	r.addConsumerOptions(config)
	for _, s := range r.sides {
		delete(s.pins, name)
	}
	if r.setConsumer(name, "create", config) {
		r.consumers[name] = &consumer{config: config, due: make(map[uint64]bool), delayed: make(map[uint64]bool), filtered: len(filter) > 0}
	}
}

// mayDeliverLastPerSubject reports whether both servers must treat such a consumer alike. TestBucketsBehaveAlike compares these
// consumers in streams that remove messages.
func (r *run) mayDeliverLastPerSubject(filter object) bool {
	filters, _ := filter["filter_subjects"].([]string)
	if slices.Equal(filters, r.config["subjects"].([]string)) && r.accepts[changedFilter] {
		return false
	}
	removes := r.removes || r.config["retention"] == "interest"
	return !removes || !r.accepts[removedMessages]
}

func (r *run) setConsumer(name, action string, config object) bool {
	r.t.Helper()
	isAccepted := r.api("CONSUMER.CREATE."+r.stream+"."+name, object{"stream_name": r.stream, "action": action, "config": config}, "name")
	// After a restart, nats-server responds to the first update with the earlier configuration.
	r.compareConfig("CONSUMER.INFO." + r.stream + "." + name)
	return isAccepted
}

func (r *run) deleteConsumer(name string) {
	if r.config["retention"] == "interest" && r.lastSeq() == 0 && r.accepts[purgeBeyond] { // nats-server would report a first_seq of 1
		return
	}
	r.api("CONSUMER.DELETE."+r.stream+"."+name, nil, "success")
	delete(r.consumers, name)
}

func (r *run) updateConsumer(name string, c *consumer) {
	config := maps.Clone(c.config)
	switch n := r.IntN(5); {
	case n == 0:
		maps.Copy(config, oneOf(r, object{"mem_storage": true}, object{"max_waiting": 7}, object{"description": "new"}, object{"deliver_policy": "new"}))
	case n == 1 && config["deliver_policy"] != "last_per_subject" && r.mayChangeFilter(name):
		delete(config, "filter_subjects")
		config["filter_subject"] = oneOf(r, r.subject(), r.stream+".*") // after it has lost its filter, nats-server counts no new messages
		if filter := r.filter(); filter["filter_subjects"] != nil {
			delete(config, "filter_subject")
			maps.Copy(config, filter)
		}
		c.filtered = true
	case config["ack_policy"] == "none", r.removes && config["deliver_subject"] != nil:
		return
	case n == 2 && len(c.due) == 0:
		config["max_deliver"] = oneOf(r, -1, 2, 4)
	case n == 2:
		r.lowerMaxDeliver(name, c)
		return
	case n == 3 && r.uses.extremes && len(c.due) == 0:
		maps.Copy(config, r.extremeRedelivery())
	default:
		limit := oneOf(r, 1, 3, 100)
		if r.accepts[pendingLimit] {
			limit = max(limit, r.info(name).NumAckPending)
		}
		config["max_ack_pending"] = limit
	}
	if r.setConsumer(name, "update", config) {
		c.config = config
	}
}

// mayChangeFilter reports whether both servers must apply a new filter to the same messages.
func (r *run) mayChangeFilter(name string) bool {
	position := func(s *side) string { return s.api("CONSUMER.INFO."+r.stream+"."+name, nil, "delivered.stream_seq") }
	if r.accepts[changedFilter] && (r.config["retention"] == "workqueue" || position(r.sides[0]) != position(r.sides[1])) {
		return false
	}
	if r.accepts[changedFilter] && r.consumers[name].config["deliver_subject"] != nil && r.info(name).Delivered.Stream < r.lastSeq() {
		return false // nats-server may have passed over the later messages, or not
	}
	if r.accepts[changedFilter] && r.isQueue() && r.consumers[name].config["ack_policy"] == "none" {
		return false
	}
	if r.accepts[changedFilter] && r.isQueue() && r.renaming.hasMoved {
		return false
	}
	if r.accepts[changedFilter] && (r.isQueue() || r.removes) && r.info(name).NumAckPending > 0 {
		return false
	}
	return true
}

// limitBatch returns how many of n messages a request may ask for, so that it does not reach max_ack_pending.
func (r *run) limitBatch(name string, c *consumer, n int) int {
	info := r.info(name)
	if info.Config.MaxAckPending <= 0 || !r.accepts[noWait] {
		return n
	}
	room := max(info.Config.MaxAckPending-info.NumAckPending, 0)
	if int(info.NumPending) < room {
		return n
	}
	maps.DeleteFunc(c.due, func(seq uint64, _ bool) bool { return r.isDeleted(seq) })
	return min(n, room+len(c.due))
}

func (r *run) isDeleted(seq uint64) bool {
	return r.sides[0].api("STREAM.MSG.GET."+r.stream, object{"seq": seq}) != ""
}

func (r *run) pull(name string, c *consumer) {
	batch := r.limitBatch(name, c, oneOf(r, 1, 1, 2, 5))
	if batch == 0 {
		return
	}
	r.ask(fmt.Sprint("pull ", name, " ", batch), c, object{"batch": batch, "no_wait": true}, r.nextOf(name))
}

func (r *run) nextOf(name string) func(*side) (subject, prefix string) {
	return func(*side) (string, string) { return "$JS.API.CONSUMER.MSG.NEXT." + r.stream + "." + name, "" }
}

// ask sends a request for messages. to returns its subject, and the start of its payload.
func (r *run) ask(what string, c *consumer, request object, to func(*side) (subject, prefix string)) {
	r.t.Helper()
	r.take(what, c, func(s *side) ([]delivery, string) {
		sub := s.subscribe(nats.NewInbox())
		defer func() { s.check(sub.Unsubscribe()) }()
		subject, prefix := to(s)
		body := maps.Clone(request)
		maps.Copy(body, s.priorityFields(c))
		s.check(s.nc.PublishRequest(subject, sub.Subject, append([]byte(prefix), encode(body)...)))
		all, text := s.receive(sub, request["batch"].(int))
		if strings.Contains(text, "status 423") {
			delete(s.pins, c.config["durable_name"].(string))
		}
		return all, text
	})
}

// acknowledge reports on a message, also on one that was purged or delivered again since.
func (r *run) acknowledge(name string, c *consumer) {
	d := oneOf(r, c.held...)
	report := oneOf(r, "+ACK", "+ACK", "", "+NXT", "-NAK", "-NAK", "-NAK", fmt.Sprintf(`-NAK {"delay":%d}`, never), "+WPI", "+TERM", "+TERM no use")
	if r.uses.extremes && r.IntN(8) == 0 {
		report = oneOf(r, "-NAK 72h", fmt.Sprintf(`-NAK {"delay":%d}`, century), "+TERM "+strings.Repeat("x", 200))
	}
	if r.mayAwaitRedelivery(name, c) && r.IntN(3) == 0 {
		r.postponeBriefly(name, c)
		return
	}
	nak, pushes := strings.HasPrefix(report, "-NAK"), c.config["deliver_subject"] != nil
	attempts := uint64(0)
	for _, other := range c.held {
		if other.seq == d.seq {
			attempts = max(attempts, other.attempt)
		}
	}
	limit, _ := c.config["max_deliver"].(int)
	fails := nak && limit > 0 && attempts >= uint64(limit)
	switch {
	case (nak || report == "+WPI") && (c.due[d.seq] || c.delayed[d.seq]) && r.accepts[lateReports]:
		return
	case report == "-NAK" && len(c.due) > 0 && slices.Max(slices.Collect(maps.Keys(c.due))) > d.seq && r.accepts[redeliveryOrder]:
		return
	case fails && (report != "-NAK" || len(c.due) > 0 || r.isQueue() || c.isAway) && r.accepts[failedMessages]:
		return // nats-server notices it only at the next delivery
	}
	purged := r.isDeleted(d.seq)
	if purged && strings.HasPrefix(report, "+TERM") && r.accepts[lateReports] {
		return
	}
	if (report == "+NXT" || fails) && !pushes && r.limitBatch(name, c, 2) < 2 { // a request follows
		return
	}
	if fails || !nak && report != "+WPI" {
		ends := func(seq uint64) bool { return seq == d.seq || seq < d.seq && !fails && c.config["ack_policy"] == "all" }
		if !fails && c.config["ack_policy"] == "all" && r.accepts[lateReports] { // nats-server would ignore a -NAK for an earlier delivery
			c.held = c.held[slices.Index(c.held, d):]
		}
		c.held = slices.DeleteFunc(c.held, func(other delivery) bool { return ends(other.seq) })
		maps.DeleteFunc(c.due, func(seq uint64, _ bool) bool { return ends(seq) })
	}
	if strings.HasPrefix(report, "+TERM") {
		r.terminated = append(r.terminated, d.seq)
	}
	c.reordered = c.reordered || nak
	what := fmt.Sprintf("%q for %+v", report, d)
	if report == "+NXT" {
		r.ask(what, c, object{"batch": 1, "no_wait": true}, func(s *side) (string, string) { return s.replies[d.id()], "+NXT " })
		return
	}
	r.both(what, func(s *side) string { return string(s.request(s.replies[d.id()], nil, []byte(report)).Data) })
	switch {
	case !nak || purged:
	case fails:
		c.failed = true
		if !pushes {
			r.pull(name, c)
		}
	case report != "-NAK":
		c.delayed[d.seq] = true
	default:
		c.due[d.seq] = true
		c.expected = c.pushed + 1
	}
}
