package kafka

import (
	"cmp"
	"encoding/hex"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/kafka/wire"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

const (
	// fetchWaitMax ends longer polls, whose clients then ask again.
	fetchWaitMax = time.Minute
	// fetchBytesMax is the default limit of Kafka's brokers for an answer.
	fetchBytesMax = 55 << 20
	// copyBytesMax is the size up to which batches are copied into the answer. That costs less than a call of sendfile.
	copyBytesMax = 8 << 10
	// quotaSlices is how many slices of a user's quota one answer may take. A longer one could exceed the client's timeout.
	quotaSlices = 10
	// partitionBytes is the size of a partition without batches in a response.
	partitionBytes = 42
)

// readUncommitted is the isolation level of a client that also reads undecided and aborted transactions.
const readUncommitted = 0

// fetchByID is the first version of Fetch that names topics by their ids.
const fetchByID = 13

// The first versions of Fetch with sessions, and with reads from followers.
const fetchInSessions, fetchAtFollowers = 7, 11

// fetch answers a Fetch.
func (c *conn) fetch(k *call, r *kmsg.FetchRequest) {
	isIncremental, refusal := c.fetches.advance(r)
	if refusal != nil {
		c.respond(k, &kmsg.FetchResponse{ErrorCode: refusal.Code})
		return
	}
	ask := request.Fetch{
		Max:   int64(min(int(r.MaxBytes), fetchBytesMax, quotaSlices*c.Slice(fetchBytesMax))),
		Wait:  min(time.Duration(max(r.MaxWaitMillis, 0))*time.Millisecond, fetchWaitMax),
		Items: fetchItems(r, k.Elements), IsIncremental: isIncremental, Forgotten: forgottenItems(r),
	}
	if left := c.login.remaining(); left > 0 {
		ask.Wait = min(ask.Wait, left)
	}
	ask.Min = min(int64(r.MinBytes), ask.Max)
	f := c.client.FetchLed(ask, int64(c.tuned.Pending))
	f.LedFetch = service.LedFetch{
		Uncommitted: r.IsolationLevel == readUncommitted, MayFollow: r.Version >= fetchAtFollowers, Rack: r.Rack, Port: c.port.Index,
	}
	f.Run(c.in.ctx.Done(), nil)
	defer f.Release()
	c.keepSessions()
	c.sendFetched(k, f)
}

// fetchItems returns the partitions of a request, which are at most count.
func fetchItems(r *kmsg.FetchRequest, count int) []request.FetchItem {
	items := make([]request.FetchItem, 0, count)
	for _, t := range r.Topics {
		id := fetchedID(r, t.TopicID)
		for i := range t.Partitions {
			p := &t.Partitions[i]
			items = append(items, request.FetchItem{
				Topic: t.Topic, TopicID: id, Partition: partition.ID(p.Partition), Position: address.Position{Kind: address.Offset, N: p.FetchOffset},
				Epoch: record.Epoch(p.CurrentLeaderEpoch), Max: int64(p.PartitionMaxBytes),
			})
		}
	}
	return items
}

// forgottenItems returns the partitions that a request removes from its session.
func forgottenItems(r *kmsg.FetchRequest) (items []request.FetchItem) {
	for _, t := range r.ForgottenTopics {
		id := fetchedID(r, t.TopicID)
		for _, p := range t.Partitions {
			items = append(items, request.FetchItem{Topic: t.Topic, TopicID: id, Partition: partition.ID(p)})
		}
	}
	return items
}

// fetchedID returns the id of a topic in a request, or "" if that has names.
func fetchedID(r *kmsg.FetchRequest, id [16]byte) string {
	if r.Version < fetchByID {
		return ""
	}
	return hex.EncodeToString(id[:])
}

// sendFetched encodes the response itself, because kmsg needs the batches in memory.
func (c *conn) sendFetched(k *call, f *service.Fetch) {
	e := encoder{bytes: make([]byte, 0, partitionBytes*(2+len(f.Parts))), version: k.Version}
	e.bytes = kbin.AppendInt32(wire.AppendHeader(e.bytes, &k.Request), 0) // no throttle time
	if k.Version >= fetchInSessions {
		e.bytes = kbin.AppendInt32(kbin.AppendInt16(e.bytes, 0), c.fetches.id) // no error
	}
	var topics []int // where each begins in f.Parts
	for i, p := range f.Parts {
		if i == 0 || p.Topic != f.Parts[i-1].Topic || p.TopicID != f.Parts[i-1].TopicID {
			topics = append(topics, i)
		}
	}
	e.length(len(topics))
	topics = append(topics, len(f.Parts))
	places, total, copied := make([]int, len(f.Parts)), int64(0), 0 // where the batches of each belong in e.bytes
	for t, from := range topics[:len(topics)-1] {
		e.topic(&f.Parts[from].FetchItem)
		e.length(topics[t+1] - from)
		for i := from; i < topics[t+1]; i++ {
			size := e.partition(f.Parts[i])
			if places[i], total = len(e.bytes), total+size; f.Parts[i].InMemory {
				copied += int(size)
			}
			e.end()
		}
		e.end()
	}
	e.end()
	wire.SetSize(e.bytes, total)
	c.memory.add(copied)
	defer c.memory.add(-copied)
	c.seen.add(&c.seen.fetched, total)
	sent := 0
	for i, p := range f.Parts {
		if p.Batches != nil {
			c.out.buf, sent = append(c.out.buf, e.bytes[sent:places[i]]...), places[i]
			if err := c.sendBatches(p.Batches); err != nil {
				c.abort()
				return
			}
			p.Release() // other requests may wait for its descriptor
		}
	}
	c.out.buf = append(c.out.buf, e.bytes[sent:]...)
}

func (c *conn) sendBatches(e handle.Extent) error {
	_, size := e.Place()
	if from := len(c.out.buf); size <= copyBytesMax && from < bufferKeep {
		c.out.buf = slices.Grow(c.out.buf, int(size))[:from+int(size)]
		_, err := io.ReadFull(e.Reader(), c.out.buf[from:])
		return err
	}
	c.flush()
	c.seen.add(&c.seen.bytesOut, size)
	return cmp.Or(c.ctx.Err(), c.out.to.SendExtent(e))
}

// encoder writes the fields of a response to Fetch.
type encoder struct {
	bytes   []byte
	version int16
}

func (e *encoder) isFlexible() bool { return e.version >= 12 }

func (e *encoder) length(n int) {
	if e.isFlexible() {
		e.bytes = kbin.AppendCompactArrayLen(e.bytes, n)
	} else {
		e.bytes = kbin.AppendArrayLen(e.bytes, n)
	}
}

func (e *encoder) topic(of *request.FetchItem) {
	switch {
	case e.version >= fetchByID:
		e.bytes = kbin.AppendUuid(e.bytes, topicID(of.TopicID))
	case e.isFlexible():
		e.bytes = kbin.AppendCompactString(e.bytes, of.Topic)
	default:
		e.bytes = kbin.AppendString(e.bytes, of.Topic)
	}
}

func (e *encoder) code(err *errcode.Error) int16 {
	isUnknown := err != nil && (err.Code == errcode.UnknownTopic || err.Code == errcode.TopicDeleted)
	if isUnknown && e.version >= fetchByID {
		return kerr.UnknownTopicID.Code
	}
	return readCode(err)
}

// end ends a structure, which has no tagged fields.
func (e *encoder) end() {
	if e.isFlexible() {
		e.bytes = append(e.bytes, 0)
	}
}

// partition writes the fields before the batches, and returns the size of these.
func (e *encoder) partition(p *service.Part) (size int64) {
	end, stable, start := int64(p.HighWatermark), int64(p.ReadBound), int64(p.LogStart)
	if p.Err != nil {
		end, stable, start = -1, -1, -1
	}
	e.bytes = kbin.AppendInt16(kbin.AppendInt32(e.bytes, int32(p.Partition)), e.code(p.Err))
	e.bytes = kbin.AppendInt64(kbin.AppendInt64(e.bytes, end), stable)
	if e.version >= 5 {
		e.bytes = kbin.AppendInt64(e.bytes, start)
	}
	e.length(len(p.Aborted))
	for _, a := range p.Aborted {
		e.bytes = kbin.AppendInt64(kbin.AppendInt64(e.bytes, a.ProducerID), int64(a.First))
		e.end()
	}
	preferred := int32(-1)
	if p.IsRedirected {
		preferred = p.Follower
	}
	if e.version >= fetchAtFollowers {
		e.bytes = kbin.AppendInt32(e.bytes, preferred)
	}
	if p.Batches != nil {
		_, size = p.Batches.Place()
	}
	e.length(int(size)) // never null, which librdkafka cannot read
	return size
}
