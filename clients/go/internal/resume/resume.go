// Package resume decides how a subscription continues on a new connection without losing or repeating records. It does
// no I/O: an Owner sends the requests and passes on the answers.
//
// After a reconnect, the main subscription starts with new records only. For each partition with missed records,
// another subscription reads from the last known position. It ends when it reaches the records that the main
// subscription delivers. The main subscription is needed because the others would not find new partitions.
package resume

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// MainSID is the id of the subscription that the caller asked for.
const MainSID = "1"

// Owner carries out the decisions of a Tracker.
type Owner interface {
	// Request sends a request on the current connection. It calls answered when the answer arrives, before any later
	// frame is handled. If the connection ends first, it calls answered with an error. data is the JSON of the answer,
	// and valid during the call.
	Request(text string, answered func(data []byte, err error))
	// Subscribed handles the answer to the SUB of Resume.
	Subscribed(err error)
	// Refused handles the failure of another request without which the subscription cannot continue.
	Refused(err error)
	// Restart ends the current connection, so that the subscription continues on another one.
	Restart(err error)
	// Gap reports that the records [from, to) are not in the log any more.
	Gap(topic string, id partition.ID, from, to record.Offset)
	// Deleted reports that a topic was deleted while there was no connection.
	Deleted(topic string)
	// Offline reports that a number of partitions are not read until they return. err names one of them and the reason.
	Offline(err error, count int)
	// Later calls do after a pause, as Request calls answered. It does not call do if the connection ends first.
	Later(do func())
}

// Tracker stores the position of a subscription in each partition. Only one goroutine at a time may use it.
type Tracker struct {
	owner   Owner
	first   string // the original address
	subject string // the address without its position
	name    string // the subject's name or pattern, without a partition
	topic   string // empty if the subject is not a single topic
	topics  map[string]*topic
	sids    int // number of catch-up subscriptions so far
	open    int // number of catch-up subscriptions whose UNSUB is not answered

	start    address.Address // the original address, with a fixed time instead of "now"
	refusal  error           // why the server has refused the main subscription; nil: it has not
	reported bool            // refusal was reported

	epoch       int      // incremented when any topic may have been deleted
	unchecked   []string // topics whose ids have to be requested
	identifying bool     // a request for some of these ids is in flight
	ending      bool     // the connection is ending, so its remaining answers do not count

	lastName string // the last topic that find returned
	last     *topic
	accepted *position // of the last record that Accept has accepted
}

// New returns a Tracker for a subscription to an address.
func New(addr string, owner Owner) *Tracker {
	t := &Tracker{owner: owner, first: addr, subject: addr, topics: make(map[string]*topic)}
	a, err := address.Parse([]byte(addr))
	if err != nil {
		return t // the server reports the error
	}
	a.Position = address.Position{}
	t.subject = a.String()
	t.name = string(a.Topic)
	if address.ValidTopic(t.name) == nil && !address.HasWildcard(t.name) {
		t.topic = t.name
		t.forget(t.name)
	}
	return t
}

// Subject returns the address without its position.
func (t *Tracker) Subject() string { return t.subject }

// Single reports whether the subject is a single topic. Otherwise it may include live subjects.
func (t *Tracker) Single() bool { return t.topic != "" }

// Start requests the current end of each partition of the topic. Call it before the first SUB. Otherwise, if the
// connection ends before a partition has delivered a record, the partition's first records would be lost.
func (t *Tracker) Start(now time.Time) {
	if t.topic == "" {
		return
	}
	t.setStart(now)
	t.requestIDs([]string{t.topic})
	t.owner.Request("OFFSETS "+t.first, func(data []byte, err error) {
		topic, list, err := readEnds(data, err)
		if isOffline(err) && t.start.Partition != partition.None {
			topic, list, err = "", []partitionEnd{{Partition: t.start.Partition, Offset: -1, HighWatermark: -1, Error: errcode.StorageUnavailable}}, nil
		}
		if err != nil {
			return // the topic does not exist yet, so the subscription waits for it
		}
		if topic != "" && topic != t.topic {
			t.setRecorder(topic)
			t.requestIDs([]string{topic})
		}
		for i := range list {
			t.topics[t.topic].partitions[list[i].Partition] = t.startOf(&list[i])
		}
	})
}

// setRecorder handles a subscription to a subject of which topic has the records.
func (t *Tracker) setRecorder(topic string) {
	delete(t.topics, t.topic)
	t.topic = topic
	t.forget(topic)
}

// isRecorder reports whether a topic records subjects of the subscription. Otherwise the subscription reads all of it.
func (t *Tracker) isRecorder(topic string) bool { return !address.Match(t.name, topic) }

// Accept reports whether a record is the next one of its partition, and moves the position past it. sid is the id of
// the subscription that delivered the record.
func (t *Tracker) Accept(name string, id partition.ID, o record.Offset, sid []byte) bool {
	at := t.find(name)
	p := at.partitions[id]
	if p == nil {
		p = &position{epoch: t.epoch}
		if at.resuming {
			p.wait(unknownOffset)
		}
		at.partitions[id] = p
	}
	if !p.accept(o, sid) {
		return false
	}
	p.epoch = t.epoch
	t.accepted = p
	if p.state == catchingUp {
		t.endCatchUp(p)
	}
	return true
}

// endCatchUp ends a catch-up subscription if the main subscription delivers the next records.
func (t *Tracker) endCatchUp(p *position) {
	if p.next >= p.target && p.next > p.ignored {
		t.owner.Request("UNSUB "+p.sid, func([]byte, error) { t.open-- })
		p.state = caughtUp
	}
}

// find returns a topic that has delivered a record. If its id is not known, find requests it.
func (t *Tracker) find(name string) *topic {
	if t.last != nil && t.lastName == name {
		return t.last
	}
	if t.topic != "" && name != t.topic {
		t.setRecorder(name)
	}
	at := t.topics[name]
	if at == nil {
		at = newTopic(false)
		t.topics[name] = at
	}
	t.last, t.lastName = at, name
	if at.id == "" {
		t.check(name, at)
		t.identify()
	}
	return at
}

// forget removes the positions in a topic. If the subject is a single topic, the topic itself stays, because the
// subscription waits for it.
func (t *Tracker) forget(name string) {
	t.last = nil
	if delete(t.topics, name); name == t.topic {
		t.topics[name] = newTopic(true)
	}
}

// TopicDeleted handles the server's message that a topic of the subscription was deleted. It returns false if the
// message repeats an earlier one.
//
// Positions in the deleted topic are not valid in a new topic of that name, whose offsets start at 0. The message has
// no field for the name. For a wildcard, the ids of the known topics show which one was deleted.
func (t *Tracker) TopicDeleted(err error) bool {
	if t.ending { // a catch-up subscription reports the same deletion as the main one
		return false
	}
	t.epoch++
	if t.topic == "" {
		for name, at := range t.topics {
			t.check(name, at)
		}
		t.identify()
		return true
	}
	resuming := t.open > 0 || t.topics[t.topic].isResuming()
	if t.forget(t.topic); resuming {
		t.restart(err)
	}
	return true
}

// restart continues on another connection, because records of a deleted topic may still arrive on this one.
func (t *Tracker) restart(err error) {
	t.ending = true
	t.owner.Restart(err)
}

// refuse ends the connection after a failed request.
func (t *Tracker) refuse(err error) {
	t.ending = true
	t.owner.Refused(err)
}

// check marks a topic, so that identify requests its id.
func (t *Tracker) check(name string, at *topic) {
	if !at.unchecked {
		at.unchecked = true
		t.unchecked = append(t.unchecked, name)
	}
}

// identify requests the ids of unchecked topics. Only one request at a time is in flight, so that many deletions cost
// few requests.
func (t *Tracker) identify() {
	if t.identifying || len(t.unchecked) == 0 {
		return
	}
	n := fitLine(t.unchecked)
	for _, name := range t.unchecked[:n] {
		if at := t.topics[name]; at != nil {
			at.unchecked = false
		}
	}
	t.identifying = true
	t.requestIDs(t.unchecked[:n])
	t.unchecked = t.unchecked[n:]
}

// namesBytesMax limits the topic names in one METADATA. By default, servers accept lines of 4096 bytes.
const namesBytesMax = 4000

// fitLine returns how many of the names fit into one METADATA, at least 1.
func fitLine(names []string) int {
	size := 0
	for i, name := range names {
		if size += 1 + len(name); size > namesBytesMax && i > 0 {
			return i
		}
	}
	return len(names)
}

// requestIDs requests the ids of topics and compares them with the known ones.
func (t *Tracker) requestIDs(names []string) {
	epoch := t.epoch
	t.owner.Request("METADATA "+strings.Join(names, " "), func(data []byte, err error) {
		t.identifying = false
		var m struct {
			Topics []struct {
				Name  string       `json:"name"`
				ID    string       `json:"id"`
				Error errcode.Code `json:"error"`
			} `json:"topics"`
		}
		if t.ending || err != nil || json.Unmarshal(data, &m) != nil {
			return // the ids are requested again after the next reconnect
		}
		for i := range m.Topics {
			if now := &m.Topics[i]; now.Error == "" || now.Error == errcode.UnknownTopic {
				t.compareID(now.Name, now.ID, epoch)
			}
		}
		t.identify()
	})
}

// compareID compares a topic's id with the known one. An empty id means that the topic does not exist. If the topic was
// deleted, positions from before epoch do not hold any more.
func (t *Tracker) compareID(name, id string, epoch int) {
	at := t.topics[name]
	if at == nil {
		return
	}
	known, away, resuming := at.id, at.away, at.isResuming()
	at.id, at.away = id, false
	if id != "" && (known == id || known == "") || known == "" && len(at.partitions) == 0 {
		return
	}
	at.whole = true // a new topic is read from its start
	maps.DeleteFunc(at.partitions, func(_ partition.ID, p *position) bool { return p.epoch < epoch })
	switch {
	case away:
		at.resuming = true // until the end of the new topic is known
		t.owner.Deleted(name)
	case resuming:
		t.restart(errcode.Of(errcode.TopicDeleted))
	case id == "" && len(at.partitions) == 0:
		t.forget(name)
	}
}

// Lost handles the end of a connection. Records of the main subscription are ignored until the missed records are
// known.
func (t *Tracker) Lost() {
	t.epoch++
	t.unchecked, t.identifying, t.ending, t.open, t.refusal = nil, false, false, 0, nil
	for _, at := range t.topics {
		at.unchecked, at.checking, at.away, at.resuming = false, false, true, at.whole
		for _, p := range at.partitions {
			p.wait(p.next)
		}
	}
}

// Resume subscribes on a new connection and requests the missed records.
func (t *Tracker) Resume() {
	names := slices.Collect(maps.Keys(t.topics))
	subject := t.mainAddress()
	t.owner.Request("SUB "+subject+" "+MainSID, func(_ []byte, err error) {
		if t.topic != "" && isOffline(err) {
			t.refusal, err = err, nil
		} else if err == nil {
			t.reported = false
		}
		t.ending = t.ending || err != nil
		t.owner.Subscribed(err)
	})
	for rest := names; len(rest) > 0; {
		n := fitLine(rest)
		t.requestIDs(rest[:n])
		rest = rest[n:]
	}
	for _, name := range names {
		t.requestEnds(name)
	}
}

// endsAddress returns the address of the partitions of a topic that the subscription reads.
func (t *Tracker) endsAddress(name string) string {
	if name == t.topic {
		return t.mainAddress()
	}
	return name
}

// requestEnds requests the ends of a topic's partitions. It repeats the request if a record has arrived from a new
// partition that the answer does not contain.
func (t *Tracker) requestEnds(name string) {
	if at := t.topics[name]; at != nil {
		t.requestStarts(at)
	}
	t.owner.Request("OFFSETS "+t.endsAddress(name), func(data []byte, err error) {
		_, list, err := readEnds(data, err)
		at := t.topics[name]
		switch {
		case t.ending || at == nil: // nil: the topic was deleted
			return
		case errors.Is(err, errcode.Of(errcode.UnknownTopic)):
			if at.resuming = at.isNew(); !at.resuming {
				t.forget(name) // the main subscription waits for the topic
				return
			}
		case errors.Is(err, errcode.Of(errcode.UnknownPartition)): // the main subscription waits for the partition
		case isOffline(err): // the only partition
			t.reportOffline(1)
			t.checkLater(name)
			return
		case err != nil:
			t.refuse(err)
			return
		}
		for i := range list {
			t.compareEnd(name, at, &list[i])
		}
		offline := countOffline(list)
		t.reportOffline(offline)
		at.resuming = at.isNew()
		switch {
		case offline > 0 || t.refusal != nil:
			t.checkLater(name)
		case at.resuming:
			t.requestEnds(name)
		}
	})
}

// compareEnd compares the end of a partition with its position and starts to catch up if records were missed.
func (t *Tracker) compareEnd(name string, at *topic, end *partitionEnd) {
	if end.isOffline() {
		return
	}
	p := at.partitions[end.Partition]
	if p == nil {
		if !at.whole {
			return
		}
		p = &position{}
		p.wait(unknownOffset)
		at.partitions[end.Partition] = p
	}
	if p.unresolved {
		return
	}
	if p.next == unknownOffset {
		p.next = max(end.LogStart, 0)
	}
	switch {
	case p.state == waiting:
		t.followTruncations(name, end, p)
	case p.state == catchingUp && p.target == endless && t.refusal == nil:
		p.target = end.HighWatermark
		t.endCatchUp(p)
	}
}

func (t *Tracker) catchUp(name string, end *partitionEnd, p *position) {
	if end.HighWatermark >= 0 {
		if next := min(max(p.next, end.LogStart), end.HighWatermark); next != p.next {
			t.owner.Gap(name, end.Partition, p.next, next)
			p.next = next
		}
		if p.next >= end.HighWatermark && p.ignored < 0 && t.refusal == nil {
			p.state = following
			return
		}
	}
	t.sids++
	t.open++
	p.state, p.sid, p.target = catchingUp, "c"+strconv.Itoa(t.sids), end.HighWatermark
	if t.refusal != nil {
		p.target = endless
	}
	plain := name
	if t.isRecorder(name) {
		name = t.name
	}
	addr := address.AppendAddress([]byte("SUB "), name, end.Partition, p.next)
	t.owner.Request(string(addr)+" "+p.sid, func(_ []byte, err error) {
		switch {
		case isOffline(err):
			t.open--
			p.state = waiting
			t.checkLater(plain)
		case err != nil:
			t.refuse(err)
		}
	})
}

// partitionEnd is a partition in the answer of OFFSETS.
type partitionEnd struct {
	Partition     partition.ID       `json:"partition"`
	Offset        record.Offset      `json:"offset"`
	LogStart      record.Offset      `json:"log_start"`
	HighWatermark record.Offset      `json:"high_watermark"`
	Timestamp     *timestamp.Milli   `json:"timestamp"`
	Truncations   answer.Truncations `json:"truncations"`
	Error         errcode.Code       `json:"error"`
}

// readEnds reads the answer of OFFSETS. For a recorded subject, topic is the one that has the records.
func readEnds(data []byte, err error) (topic string, _ []partitionEnd, _ error) {
	var list struct {
		Topic      string         `json:"topic"`
		Partitions []partitionEnd `json:"partitions"`
	}
	if err == nil {
		err = json.Unmarshal(data, &list)
	}
	return list.Topic, list.Partitions, err
}
