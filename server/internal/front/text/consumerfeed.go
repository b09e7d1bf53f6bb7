package text

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/claim"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// topicReader delivers a consumer's partitions of one topic. When these change, another reader continues after the records
// that were delivered.
type topicReader struct {
	of      *consumer
	topic   string
	topicID string
	core    *service.Subscription

	// Guarded by the consumer's mu.
	isClosed bool
	recent   *claim.Claim // the claim of the last delivered record; may be nil
}

// subscribeLocked replaces the readers of topics whose claims have changed.
func (k *consumer) subscribeLocked(topics map[string]bool) {
	for topic := range topics {
		previous := k.readers[topic]
		if previous != nil {
			previous.closeLocked()
		}
		claims := k.claims.Of(topic)
		if len(claims) == 0 {
			continue
		}
		a := service.Assigned{Topic: topic, TopicID: claims[0].TopicID, Starts: make(map[partition.ID]record.Offset), Continues: previous != nil}
		for _, c := range claims {
			a.Starts[c.ID] = c.Next
		}
		r := &topicReader{of: k, topic: topic, topicID: a.TopicID}
		var err *errcode.Error
		r.core, err = k.conn.client.SubscribeAssigned(a, r)
		if err != nil {
			k.fail(err)
			continue
		}
		k.readers[topic] = r
		r.core.Start(func() {})
	}
}

// releaseLocked stops the delivery of partitions, and sends a REVOKE that none of their records follows.
func (k *consumer) releaseLocked(partitions []group.Partition) {
	var released []group.Partition
	topics := make(map[string]bool)
	for _, at := range partitions {
		if k.claims.Release(at) {
			released = append(released, at)
			topics[at.Topic] = true
		}
	}
	if len(released) > 0 {
		k.member.Revoke(k.request.Group, k.generation, released)
		k.subscribeLocked(topics)
	}
}

// dropTopicsLocked releases all partitions of topics.
func (k *consumer) dropTopicsLocked(topics ...string) {
	var partitions []group.Partition
	for _, topic := range topics {
		for _, c := range k.claims.Of(topic) {
			partitions = append(partitions, c.Partition)
		}
	}
	k.releaseLocked(partitions)
}

func (r *topicReader) closeLocked() {
	r.isClosed = true
	r.core.Close()
	delete(r.of.readers, r.topic)
}

// NewFeed implements service.Reader.
func (r *topicReader) NewFeed(string) service.Feed {
	return &feed{conn: r.of.conn, core: r.core, to: r}
}

// sendRecord implements recordSender.
func (r *topicReader) sendRecord(from *handle.Partition, off record.Offset, rec *record.Record) bool {
	k := r.of
	k.mu.Lock()
	defer k.mu.Unlock()
	if r.isClosed {
		return false
	}
	if k.out.Send(func(dst []byte) []byte { return k.framer.Append(dst, placeOf(from, off), rec) }) != outbox.Queued {
		return false
	}
	if r.recent == nil || r.recent.ID != from.Name.ID {
		r.recent = k.claims.Find(group.Partition{Topic: r.topic, ID: from.Name.ID})
	}
	r.recent.Deliver(off, from.Truncations())
	return true
}

// Go implements service.Reader.
func (r *topicReader) Go(f func(context.Context)) {
	c := r.of.conn
	c.task(func() { f(c.ctx) })
}

// Report implements service.Reader. The coordinator sends no REVOKE for a deleted topic.
func (r *topicReader) Report(e *errcode.Error) {
	k := r.of
	switch e.Code {
	case errcode.NotAllowed: // the member would keep partitions that it cannot read
		k.fail(e)
	case errcode.TopicDeleted, errcode.UnknownTopic:
		k.mu.Lock()
		defer k.mu.Unlock()
		if !r.isClosed {
			k.send(withHint(e, "the member waits for it to come back"))
			k.dropTopicsLocked(r.topic)
		}
	case errcode.OffsetOutOfRange, errcode.Corrupt:
		k.send(withHint(e, "the member continues with the remaining records"))
	default:
		if !isClosed(r.core.Done()) {
			k.send(e)
		}
	}
}

// Refuse implements service.Reader.
func (r *topicReader) Refuse(e *errcode.Error) {
	if e.Code == errcode.TopicDeleted || e.Code == errcode.UnknownTopic {
		r.Report(e)
		return
	}
	r.Revoke(e)
}

// Revoke implements service.Reader.
func (r *topicReader) Revoke(e *errcode.Error) {
	if !isClosed(r.core.Done()) {
		r.core.Close() // no further record is read
		r.of.fail(e)
	}
}
