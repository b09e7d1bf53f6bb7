package kafkadiff

import (
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

type (
	shareFetch = kmsg.ShareFetchRequest
	shareAck   = kmsg.ShareAcknowledgeRequest
)

// The types of an acknowledgement, each for a whole batch.
var gap, accept, release, reject, extend = []int8{0}, []int8{1}, []int8{2}, []int8{3}, []int8{4}

// acks is a batch of acknowledgements.
type acks struct {
	first, last int64
	types       []int8
}

// worker is a share consumer with its own connection. Its requests name partition 0.
type worker struct {
	*queue
	id    string
	link  *kafkaconn.Conn
	epoch int32 // of the next request
}

func (q *queue) join(id string) *worker {
	q.Helper()
	q.settle(q.firstBeat(id))
	return q.connect(id)
}

func (q *queue) connect(id string) *worker {
	return &worker{queue: q, id: id, link: kafkaconn.Dial(q.T, q.address)}
}

// fetch returns a request in the mode record_limit, which waits only briefly.
func (w *worker) fetch(records int32, all ...acks) *shareFetch {
	var p kmsg.ShareFetchRequestTopicPartition
	for _, a := range all {
		p.AcknowledgementBatches = append(p.AcknowledgementBatches,
			kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{FirstOffset: a.first, LastOffset: a.last, AcknowledgeTypes: a.types})
	}
	return &shareFetch{Version: 2, GroupID: &w.name, MemberID: &w.id, ShareSessionEpoch: w.epoch, ShareAcquireMode: 1,
		MaxWaitMillis: 50, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: records, BatchSize: records,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: w.queue.id, Partitions: []kmsg.ShareFetchRequestTopicPartition{p}}}}
}

// poll returns a request that names no partitions, and so fetches those of the session.
func (w *worker) poll() *shareFetch { return with(w.fetch(5), func(r *shareFetch) { r.Topics = nil }) }

func (w *worker) ack(all ...acks) *shareAck {
	var p kmsg.ShareAcknowledgeRequestTopicPartition
	for _, a := range all {
		p.AcknowledgementBatches = append(p.AcknowledgementBatches,
			kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: a.first, LastOffset: a.last, AcknowledgeTypes: a.types})
	}
	return &shareAck{Version: 2, GroupID: &w.name, MemberID: &w.id, ShareSessionEpoch: w.epoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: w.queue.id, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}}}}
}

// exchange returns the answer to a request as text, and advances the epoch unless the whole request is refused. The text
// has offset#deliveries for each acquired record, because the servers form different ranges and batches.
func (w *worker) exchange(r kmsg.Request) (answer string, hasRecords bool) {
	w.Helper()
	res := w.link.Ask(r)
	if reflect.ValueOf(res).Elem().FieldByName("ErrorCode").IsZero() {
		w.epoch = int32(reflect.ValueOf(r).Elem().FieldByName("ShareSessionEpoch").Int()) + 1
	}
	var acquired strings.Builder
	if fetched, ok := res.(*kmsg.ShareFetchResponse); ok {
		for _, t := range fetched.Topics {
			for _, p := range t.Partitions {
				for _, a := range p.AcquiredRecords {
					for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
						fmt.Fprintf(&acquired, " %d#%d", offset, a.DeliveryCount)
					}
				}
			}
		}
	}
	ignored := []string{"Records", "AcquiredRecords", "AcknowledgeErrorMessage", "CurrentLeader"}
	return w.show(reflect.ValueOf(res), ignored) + acquired.String(), acquired.Len() > 0
}

func (w *worker) note(name string, r kmsg.Request, answer string) {
	w.steps = append(w.steps, step{fmt.Sprintf("%s: %s, version %d", kmsg.NameForKey(r.Key()), name, r.GetVersion()), answer})
}

func (w *worker) send(name string, r kmsg.Request) {
	w.Helper()
	answer, _ := w.exchange(r)
	w.note(name, r, answer)
}

// acquire repeats a fetch until it gets records. Only the first request has the acknowledgements.
func (w *worker) acquire(name string, r *shareFetch) {
	w.Helper()
	r.MaxWaitMillis = 500
	harness.Eventually(w.T, "records arrive: "+name, func() bool {
		r.ShareSessionEpoch = w.epoch
		answer, hasRecords := w.exchange(r)
		if hasRecords {
			w.note(name, r, answer)
		} else if len(r.Topics) > 0 {
			r.Topics[0].Partitions[0].AcknowledgementBatches = nil
		}
		return hasRecords
	})
}

func (w *worker) close(name string, all ...acks) {
	w.Helper()
	w.epoch = sessionEnds
	r := w.ack(all...)
	if len(all) == 0 {
		r.Topics = nil
	}
	w.send("closing "+name, r)
}

func shareSessionEpochs(s *script) {
	w := s.newQueue("epochs", 0).join("anna")
	at := func(epoch int32) *worker {
		other := *w
		other.epoch = epoch
		return &other
	}
	for _, epoch := range []int32{1, sessionEnds} {
		w.send(fmt.Sprint("no session, epoch ", epoch), at(epoch).fetch(1))
		w.send(fmt.Sprint("no session, epoch ", epoch), at(epoch).ack())
	}
	w.send("opening", w.ack())
	for name, change := range sorted(map[string]func(*shareFetch){
		"a null group":                  func(r *shareFetch) { r.GroupID = nil },
		"a null member":                 func(r *shareFetch) { r.MemberID = nil },
		"an empty member":               func(r *shareFetch) { r.MemberID = new("") },
		"a long member id":              func(r *shareFetch) { r.MemberID = new(strings.Repeat("m", 37)) },
		"opening with acknowledgements": func(r *shareFetch) { r.Topics = w.fetch(1, acks{0, 0, accept}).Topics },
	}) {
		at(0).send(name, with(w.fetch(1), change))
	}
	w.send("opening", w.fetch(1))
	w.send("the next epoch", w.poll())
	w.send("the next epoch", in(1, w.poll()))
	w.send("a partition is named again", w.fetch(1))
	w.send("no partitions", with(w.ack(), func(r *shareAck) { r.Topics = nil }))
	w.send("no batches", w.ack())
	for name, epoch := range sorted(map[string]int32{"an earlier epoch": w.epoch - 1, "a later epoch": w.epoch + 1, "a negative epoch": -2}) {
		w.send(name, at(epoch).fetch(1))
		w.send(name, at(epoch).ack())
	}
	w.send("after wrong epochs", w.poll())
	w.send("another member", with(w.fetch(1), func(r *shareFetch) { r.MemberID = new("berta") }))
	w.send("closing", with(at(sessionEnds).fetch(0), func(r *shareFetch) { r.Topics = nil }))
	w.send("after closing", at(1).fetch(1))
	w.send("opening without partitions", at(0).poll())
	w.link = kafkaconn.Dial(s.T, s.address)
	w.send("of another connection", with(w.ack(), func(r *shareAck) { r.Topics = nil }))
}

func shareSessionPartitions(s *script) {
	q := s.newQueue("parts", 1)
	w := q.join("anna")
	forget := func(partition int32) *shareFetch {
		return with(w.poll(), func(r *shareFetch) {
			r.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: q.id, Partitions: []int32{partition}}}
		})
	}
	w.acquire("one partition", w.fetch(5))
	w.send("nothing new", w.poll())
	w.send("an added partition", with(w.fetch(5), func(r *shareFetch) { r.Topics[0].Partitions[0].Partition = 1 }))
	q.write(1, "x")
	w.acquire("a partition of the session", w.poll())
	w.send("a partition is forgotten", forget(0))
	q.write(0, "x")
	w.send("a forgotten partition has records", w.poll())
	w.send("of a forgotten partition", w.ack(acks{0, 0, accept}))
	w.acquire("a forgotten partition returns", w.fetch(5))
	w.send("an unknown partition", with(w.ack(acks{0, 0, accept}), func(r *shareAck) { r.Topics[0].Partitions[0].Partition = 9 }))
	w.send("an unknown topic", with(w.ack(acks{0, 0, accept}), func(r *shareAck) { r.Topics[0].TopicID = [16]byte{7} }))
	w.send("an unknown partition", with(w.fetch(5), func(r *shareFetch) { r.Topics[0].Partitions[0].Partition = 9 }))
	w.send("an unknown partition is forgotten", forget(9))
	q.write(0, "x")
	w.send("no records are asked for", with(w.poll(), func(r *shareFetch) { r.MaxRecords = 0 }))
	stranger := q.connect("stranger")
	stranger.acquire("without a heartbeat", stranger.fetch(1))
	w.send("an unknown topic", with(w.fetch(5), func(r *shareFetch) { r.Topics[0].TopicID = [16]byte{7} }))
}

func endShareSessions(s *script) {
	q := s.newQueue("ends", 3, "share.delivery.count.limit=10")
	anna, berta, carla := q.join("anna"), q.join("berta"), q.join("carla")
	anna.acquire("before closing", anna.fetch(3))
	anna.close("with acknowledgements", acks{0, 0, accept})
	berta.acquire("after a closed session", berta.fetch(1))
	berta.epoch = sessionEnds
	berta.send("closing with acknowledgements", berta.fetch(0, acks{1, 1, accept}))
	carla.acquire("before a disconnect", carla.fetch(1))
	_ = carla.link.Close()
	anna.acquire("after a disconnect", anna.fetch(1))
	s.await(q.leave(anna.id))
	anna.send("after leaving the group", anna.ack(acks{2, 2, accept}))
	q.write(0, "x")
	berta.acquire("before opening again", berta.fetch(1))
	berta.epoch = sessionOpens
	berta.exchange(berta.poll())
	berta.send("of the former session", berta.ack(acks{3, 3, accept}))
	q.write(0, "x")
	berta.acquire("after opening again", berta.fetch(1))
}

func acknowledge(s *script) {
	q := s.newQueue("acks", 10)
	anna, berta := q.join("anna"), q.join("berta")
	anna.acquire("eight records", anna.fetch(8))
	berta.acquire("the other records", in(1, berta.fetch(8)))
	anna.send("each type", anna.ack(acks{0, 0, accept}, acks{1, 1, release}, acks{2, 2, reject}, acks{3, 3, gap}))
	berta.acquire("a released record", berta.fetch(8))
	anna.send("a type for each offset", in(1, anna.ack(acks{4, 7, []int8{1, 2, 3, 0}})))
	anna.acquire("a record that it has released", anna.fetch(8))
	anna.send("with an acceptance", anna.fetch(8, acks{5, 5, accept}))
	berta.acquire("with a release", berta.fetch(8, acks{1, 1, accept}, acks{8, 9, release}))
	berta.send("only acknowledgements", berta.fetch(0, acks{8, 9, accept}))
	anna.send("all are finished", anna.poll())
}

func acknowledgeWrongly(s *script) {
	q := s.newQueue("wrong", 8)
	anna, berta := q.join("anna"), q.join("berta")
	anna.acquire("six records", anna.fetch(6))
	berta.acquire("two records", berta.fetch(2))
	anna.send("the first and the third record", anna.ack(acks{0, 0, accept}, acks{2, 2, accept}))
	for name, all := range sorted(map[string][]acks{
		"a foreign record":              {{6, 6, accept}},
		"an own and a foreign record":   {{5, 6, accept}},
		"an own and a foreign batch":    {{4, 4, reject}, {7, 7, release}},
		"an accepted record":            {{2, 2, accept}},
		"an accepted record is refused": {{2, 2, release}},
		"before the start offset":       {{0, 0, accept}},
		"after the end":                 {{50, 50, accept}},
		"reversed offsets":              {{4, 3, accept}},
		"descending batches":            {{4, 4, accept}, {3, 3, accept}},
		"overlapping batches":           {{3, 5, accept}, {4, 5, accept}},
		"no types":                      {{3, 3, nil}},
		"too few types":                 {{3, 5, []int8{1, 1}}},
		"too many types":                {{3, 3, []int8{1, 1}}},
		"an unknown type":               {{3, 3, []int8{5}}},
		"a negative type":               {{3, 3, []int8{-1}}},
		"a negative offset":             {{-5, -5, accept}},
		"a renewal without its flag":    {{3, 3, extend}},
	}) {
		anna.send(name, anna.ack(all...))
	}
	anna.send("with a foreign record", anna.fetch(1, acks{6, 6, accept}))
	anna.send("with reversed offsets", anna.fetch(1, acks{4, 3, accept}))
	anna.send("a partition that it has not fetched", with(anna.ack(acks{0, 0, accept}), func(r *shareAck) { r.Topics[0].Partitions[0].Partition = 1 }))
	anna.send("the refusals have changed nothing", anna.ack(acks{1, 1, accept}, acks{3, 5, accept}))
	berta.send("the refusals have changed nothing", berta.ack(acks{6, 7, accept}))
}

func renew(s *script) {
	q := s.newQueue("renewals", 4)
	anna, berta := q.join("anna"), q.join("berta")
	flagged := func(r *shareAck) { r.IsRenewAck = true }
	anna.acquire("two records", anna.fetch(2))
	berta.acquire("one record", berta.fetch(1))
	anna.send("a renewal", with(anna.ack(acks{0, 1, extend}), flagged))
	anna.send("a renewal in version 1", in(1, anna.ack(acks{0, 1, extend})))
	anna.send("a renewal of a foreign record", with(anna.ack(acks{2, 2, extend}), flagged))
	anna.send("a renewal and an acceptance", with(anna.fetch(0, acks{0, 1, []int8{4, 1}}), func(r *shareFetch) {
		r.IsRenewAck = true
		r.MaxWaitMillis, r.MinBytes, r.MaxBytes = 0, 0, 0
	}))
	anna.send("a renewal of an accepted record", with(anna.ack(acks{1, 1, extend}), flagged))
	anna.send("an acceptance after renewals", with(anna.ack(acks{0, 0, accept}), flagged))
	berta.send("a renewal that asks for records", with(berta.fetch(1, acks{2, 2, extend}), func(r *shareFetch) { r.IsRenewAck = true }))
	berta.send("after a refused renewal", berta.ack(acks{2, 2, accept}))
}

func acquireInModes(s *script) {
	q := s.newQueue("modes", 0)
	q.write(0, "a", "b", "c")
	q.write(0, "d", "e", "f")
	w := q.join("anna")
	optimized := func(r *shareFetch) { r.ShareAcquireMode = 0 }
	w.acquire("batch_optimized, a whole batch", with(w.fetch(3), optimized))
	w.acquire("record_limit, a part of a batch", w.fetch(2))
	w.acquire("record_limit, the rest of a batch", w.fetch(2))
	q.write(0, "g")
	w.acquire("MaxBytes is less than a record", with(w.fetch(5), func(r *shareFetch) { r.MaxBytes = 1 }))
	q.write(0, "h", "i", "j")
	w.acquire("batch_optimized, a part of a batch", with(w.fetch(2), optimized))
}

func exhaustDeliveries(s *script) {
	q := s.newQueue("limit", 1, "share.delivery.count.limit=3")
	w := q.join("anna")
	for delivery := range 3 {
		w.acquire(fmt.Sprint("delivery ", delivery+1), w.fetch(5))
		w.send(fmt.Sprint("delivery ", delivery+1), w.ack(acks{0, 0, release}))
	}
	q.write(0, "x")
	w.acquire("after the last delivery", w.fetch(5))
}

// expireLocks compares no answer that depends on whether the second lock has expired too.
func expireLocks(s *script) {
	q := s.newQueue("locks", 1, "share.record.lock.duration.ms=1000")
	anna, berta := q.join("anna"), q.join("berta")
	anna.acquire("a short lock", anna.fetch(1))
	berta.acquire("an expired lock", berta.fetch(1))
	anna.send("a renewal of an expired lock", with(anna.ack(acks{0, 0, extend}), func(r *shareAck) { r.IsRenewAck = true }))
	anna.send("an expired lock", anna.ack(acks{0, 0, accept}))
}

func shareAbortedRecords(s *script) {
	q := s.newQueue("aborted", 0)
	s.await(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 1, CoordinatorKey: "any"})
	s.await((&kafkaconn.Transaction{ID: "any"}).Init(time.Minute))
	kafkaconn.NewTransactor(s.T, s.address, q.name).Write(q.name, "x").Abort()
	q.write(0, "x")
	w := q.join("anna")
	w.acquire("an aborted record", w.fetch(1))
}
