package kafka

import (
	"cmp"
	"context"
	"encoding/hex"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

const (
	// The epochs of the requests that open and close a share session.
	openingEpoch, closingEpoch = 0, -1
	// shareSessionsMax limits the sessions of a connection. Clients have one.
	shareSessionsMax = 64
	// shareMemberBytesMax is Kafka's limit for the member id of a session: the length of a UUID.
	shareMemberBytesMax = 36
	// shareWaitMax is below requestTime, and leaves time for the acknowledgements.
	shareWaitMax = 15 * time.Second
	// shareBytesMax and shareRecordsMax limit a response, because it passes through the connection between two brokers.
	shareBytesMax   = 4 << 20
	shareRecordsMax = 10_000
)

// shareKey names a share session of a connection.
type shareKey struct{ group, member string }

type shareSession struct {
	*service.ShareSession
	epoch int32 // of the next request
}

// shareRefusal is the error for a whole request of a share session.
type shareRefusal struct {
	code int16
	text *string
}

func refuseShare(code *kerr.Error, text string) *shareRefusal { return &shareRefusal{code.Code, &text} }

// shareSessionOf checks the beginning of a request, and returns its session. With mayOpen, openingEpoch begins a new one.
func (c *conn) shareSessionOf(ctx context.Context, key shareKey, epoch int32, mayOpen bool) (*shareSession, *shareRefusal) {
	if key.group == "" || key.member == "" {
		return nil, refuseShare(kerr.InvalidRequest, "the group id and the member id must not be empty")
	}
	if len(key.member) > shareMemberBytesMax {
		return nil, refuseShare(kerr.InvalidRequest, "the member id must not be longer than a UUID")
	}
	name := group.FromKafka(key.group)
	if err := c.client.AuthorizeShare(name); err != nil {
		c.endShareSession(ctx, key, false)
		return nil, &shareRefusal{c.heartbeatCode(err), message(err)}
	}
	s := c.shares[key]
	switch {
	case epoch == openingEpoch && mayOpen:
		c.endShareSession(ctx, key, false) // clients drop the records of the former session
		if len(c.shares) >= shareSessionsMax || c.shareBytes() > c.tuned.Pending {
			return nil, refuseShare(kerr.ShareSessionLimitReached, "this connection has too many share sessions")
		}
		s = &shareSession{ShareSession: c.client.NewShareSession(name, key.member)}
		c.shares[key] = s
	case epoch == openingEpoch:
		return nil, refuseShare(kerr.InvalidShareSessionEpoch, "only ShareFetch opens a share session")
	case s == nil:
		return nil, refuseShare(kerr.ShareSessionNotFound, "this connection has no such share session")
	case epoch == closingEpoch:
		delete(c.shares, key)
	case c.shareBytes() > c.tuned.Pending:
		c.endShareSession(ctx, key, true)
		return nil, refuseShare(kerr.ShareSessionLimitReached, "the share sessions of this connection need more memory than limits.pending")
	case epoch != s.epoch:
		return nil, refuseShare(kerr.InvalidShareSessionEpoch, "the share session expects another epoch")
	}
	s.epoch = s.epoch%math.MaxInt32 + 1
	return s, nil
}

func (c *conn) endShareSession(ctx context.Context, key shareKey, isByClient bool) {
	if s := c.shares[key]; s != nil {
		delete(c.shares, key)
		s.End(ctx, isByClient)
	}
}

// endShareSessions releases the records of a connection that has ended. Call it after the writer has returned.
func (c *conn) endShareSessions() {
	for key := range c.shares {
		c.endShareSession(c.srv.cutOff, key, c.srv.closing.Err() == nil && !c.login.hasExpired())
	}
}

// keepSessions counts the memory that the connection keeps between fetches.
func (c *conn) keepSessions() { c.memory.keep(c.client.FetchBytes() + c.shareBytes()) }

func (c *conn) shareBytes() (bytes int) {
	for _, s := range c.shares {
		bytes += s.Bytes()
	}
	return bytes
}

func shareKeyOf(id, member *string) shareKey {
	none := new("")
	return shareKey{*cmp.Or(id, none), *cmp.Or(member, none)}
}

func partitionByID(topic [16]byte, id int32) group.PartitionByID {
	return group.PartitionByID{TopicID: hex.EncodeToString(topic[:]), ID: partition.ID(id)}
}

// parseShareFetch returns the request for the service, or the rule of the protocol that r breaks.
func (c *conn) parseShareFetch(r *kmsg.ShareFetchRequest) (ask service.ShareRequest, flaw string) {
	ask = service.ShareRequest{
		Named: make(map[group.PartitionByID][]service.ShareAck), IsFetch: true, AllowsRenew: r.IsRenewAck, Closes: r.ShareSessionEpoch == closingEpoch,
	}
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			at := partitionByID(t.TopicID, p.Partition)
			acks := ask.Named[at]
			for _, b := range p.AcknowledgementBatches {
				acks = append(acks, service.ShareAck{First: record.Offset(b.FirstOffset), Last: record.Offset(b.LastOffset), Types: b.AcknowledgeTypes})
			}
			if len(acks) > 0 && r.ShareSessionEpoch == openingEpoch {
				return ask, "the request that opens a share session must not have acknowledgements"
			}
			ask.Named[at] = acks
		}
	}
	for _, t := range r.ForgottenTopicsData {
		for _, id := range t.Partitions {
			ask.Forgotten = append(ask.Forgotten, partitionByID(t.TopicID, id))
		}
	}
	switch {
	case r.IsRenewAck && (r.MaxBytes != 0 || r.MinBytes != 0 || r.MaxRecords != 0 || r.MaxWaitMillis != 0):
		return ask, "a request with IsRenewAck must have 0 as MaxBytes, MinBytes, MaxRecords and MaxWaitMs"
	case ask.Closes:
		return ask, ""
	}
	ask.ShareLimits = service.ShareLimits{
		RecordsMax: min(int(r.MaxRecords), shareRecordsMax),
		BytesMax:   min(int(r.MaxBytes), shareBytesMax, quotaSlices*c.Slice(shareBytesMax)),
		Wait:       min(time.Duration(r.MaxWaitMillis)*time.Millisecond, shareWaitMax),
	}
	if left := c.login.remaining(); left > 0 {
		ask.Wait = min(ask.Wait, left)
	}
	return ask, ""
}

func (c *conn) shareFetch(ctx context.Context, r *kmsg.ShareFetchRequest) kmsg.Response {
	ask, flaw := c.parseShareFetch(r)
	if flaw != "" {
		return &kmsg.ShareFetchResponse{ErrorCode: kerr.InvalidRequest.Code, ErrorMessage: &flaw}
	}
	s, refusal := c.shareSessionOf(ctx, shareKeyOf(r.GroupID, r.MemberID), r.ShareSessionEpoch, true)
	if refusal != nil {
		return &kmsg.ShareFetchResponse{ErrorCode: refusal.code, ErrorMessage: refusal.text}
	}
	results := s.Run(ctx, c.in.ctx, &ask)
	c.keepSessions()
	res := &kmsg.ShareFetchResponse{AcquisitionLockTimeoutMillis: s.LockMillis()}
	for _, ids := range byTopic(results) {
		t := kmsg.ShareFetchResponseTopic{TopicID: topicID(ids[0].TopicID)}
		for _, at := range ids {
			t.Partitions = append(t.Partitions, fetchedShare(at.ID, results[at]))
			c.seen.add(&c.seen.fetched, int64(results[at].Bytes))
		}
		res.Topics = append(res.Topics, t)
	}
	return res
}

func fetchedShare(id partition.ID, from *service.ShareResult) kmsg.ShareFetchResponseTopicPartition {
	p := kmsg.ShareFetchResponseTopicPartition{
		Partition: int32(id), ErrorCode: shareCode(from.Err), ErrorMessage: message(from.Err),
		AcknowledgeErrorCode: shareCode(from.AckErr), AcknowledgeErrorMessage: message(from.AckErr), Records: from.Batches,
	}
	p.CurrentLeader.LeaderID = -1 // clients then read the metadata
	p.CurrentLeader.LeaderEpoch = -1
	if p.Records == nil {
		p.Records = []byte{} // Java's client refuses null
	}
	for _, a := range from.Acquired {
		p.AcquiredRecords = append(p.AcquiredRecords, kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{
			FirstOffset: int64(a.From), LastOffset: int64(a.To - 1), DeliveryCount: int16(min(a.Deliveries, math.MaxInt16)),
		})
	}
	return p
}

func (c *conn) shareAcknowledge(ctx context.Context, r *kmsg.ShareAcknowledgeRequest) kmsg.Response {
	s, refusal := c.shareSessionOf(ctx, shareKeyOf(r.GroupID, r.MemberID), r.ShareSessionEpoch, false)
	if refusal != nil {
		return &kmsg.ShareAcknowledgeResponse{ErrorCode: refusal.code, ErrorMessage: refusal.text}
	}
	ask := service.ShareRequest{Named: make(map[group.PartitionByID][]service.ShareAck), AllowsRenew: r.IsRenewAck, Closes: r.ShareSessionEpoch == closingEpoch}
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			at := partitionByID(t.TopicID, p.Partition)
			acks := ask.Named[at]
			for _, b := range p.AcknowledgementBatches {
				acks = append(acks, service.ShareAck{First: record.Offset(b.FirstOffset), Last: record.Offset(b.LastOffset), Types: b.AcknowledgeTypes})
			}
			ask.Named[at] = acks
		}
	}
	results := s.Run(ctx, c.in.ctx, &ask)
	c.keepSessions()
	res := &kmsg.ShareAcknowledgeResponse{AcquisitionLockTimeoutMillis: s.LockMillis()}
	for _, ids := range byTopic(results) {
		t := kmsg.ShareAcknowledgeResponseTopic{TopicID: topicID(ids[0].TopicID)}
		for _, at := range ids {
			err := results[at].AckErr
			p := kmsg.ShareAcknowledgeResponseTopicPartition{Partition: int32(at.ID), ErrorCode: shareCode(err), ErrorMessage: message(err)}
			p.CurrentLeader.LeaderID = -1
			p.CurrentLeader.LeaderEpoch = -1
			t.Partitions = append(t.Partitions, p)
		}
		res.Topics = append(res.Topics, t)
	}
	return res
}

// byTopic returns the ascending partitions of each topic.
func byTopic(results service.ShareResults) (topics [][]group.PartitionByID) {
	all := slices.SortedFunc(maps.Keys(results), func(a, b group.PartitionByID) int {
		return cmp.Or(cmp.Compare(a.TopicID, b.TopicID), cmp.Compare(a.ID, b.ID))
	})
	first := 0
	for i := range all {
		if i+1 == len(all) || all[i+1].TopicID != all[i].TopicID {
			topics = append(topics, all[first:i+1])
			first = i + 1
		}
	}
	return topics
}

// shareCode returns the code for an error about a partition of a share session, or 0 for nil.
func shareCode(err *errcode.Error) int16 {
	switch {
	case err == nil:
		return 0
	case err.Code == errcode.StaleGeneration:
		return kerr.InvalidRecordState.Code
	case err.Code == errcode.UnknownTopic, err.Code == errcode.TopicDeleted:
		return kerr.UnknownTopicID.Code
	}
	return readCode(err)
}
