package kafkaconn

import (
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Worker makes the requests of a share consumer. Its share session has one partition of its first assigned topic.
type Worker struct {
	Group, ID string
	Topics    []string
	Partition int32

	Epoch        int32 // of the member
	SessionEpoch int32 // of the next request
	TopicID      [16]byte
	Values       []string // of the records in the last response
}

// Heartbeat returns the next heartbeat.
func (w *Worker) Heartbeat() *kmsg.ShareGroupHeartbeatRequest {
	return &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: w.Group, MemberID: w.ID, MemberEpoch: w.Epoch, SubscribedTopicNames: w.Topics}
}

// Leave returns the last heartbeat.
func (w *Worker) Leave() *kmsg.ShareGroupHeartbeatRequest {
	r := w.Heartbeat()
	r.MemberEpoch = -1
	return r
}

// Ack is the acknowledgement of one record.
type Ack = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch

func ackOf(offset int64, kind int8) Ack {
	return Ack{FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{kind}}
}

// Accept returns an acknowledgement of that type.
func Accept(offset int64) Ack { return ackOf(offset, 1) }

// Release returns an acknowledgement of that type.
func Release(offset int64) Ack { return ackOf(offset, 2) }

// Reject returns an acknowledgement of that type.
func Reject(offset int64) Ack { return ackOf(offset, 3) }

// Renew returns an acknowledgement of that type.
func Renew(offset int64) Ack { return ackOf(offset, 4) }

// Fetch returns the next request of the session as a ShareFetch.
func (w *Worker) Fetch(records int32, wait time.Duration, acks ...Ack) *kmsg.ShareFetchRequest {
	p := kmsg.ShareFetchRequestTopicPartition{Partition: w.Partition}
	for _, a := range acks {
		p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch(a))
	}
	return &kmsg.ShareFetchRequest{
		Version: 2, GroupID: &w.Group, MemberID: &w.ID, ShareSessionEpoch: w.SessionEpoch,
		MaxWaitMillis: int32(wait.Milliseconds()), MaxBytes: 1 << 20, MaxRecords: records,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: w.TopicID, Partitions: []kmsg.ShareFetchRequestTopicPartition{p}}},
	}
}

// Acknowledge returns the next request of the session as a ShareAcknowledge.
func (w *Worker) Acknowledge(acks ...Ack) *kmsg.ShareAcknowledgeRequest {
	p := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: w.Partition, AcknowledgementBatches: acks}
	return &kmsg.ShareAcknowledgeRequest{
		Version: 2, GroupID: &w.Group, MemberID: &w.ID, ShareSessionEpoch: w.SessionEpoch, IsRenewAck: true,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: w.TopicID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}}},
	}
}

// Follow applies the response to one of the worker's requests. It returns the names of its errors, and then each
// acquired record as OFFSET#DELIVERIES.
func (w *Worker) Follow(response kmsg.Response) string {
	var words []string
	note := func(code int16) bool {
		if code != 0 {
			words = append(words, kerr.TypedErrorForCode(code).Message)
		}
		return code == 0
	}
	switch r := response.(type) {
	case *kmsg.ShareGroupHeartbeatResponse:
		note(r.ErrorCode)
		w.Epoch = max(r.MemberEpoch, 0)
		if r.Assignment != nil && len(r.Assignment.TopicPartitions) > 0 {
			w.TopicID = r.Assignment.TopicPartitions[0].TopicID
		}
	case *kmsg.ShareAcknowledgeResponse:
		if note(r.ErrorCode) {
			w.SessionEpoch++
			note(r.Topics[0].Partitions[0].ErrorCode)
		}
	case *kmsg.ShareFetchResponse:
		if note(r.ErrorCode) {
			w.SessionEpoch++
			p := &r.Topics[0].Partitions[0]
			note(p.AcknowledgeErrorCode)
			note(p.ErrorCode)
			words = append(words, w.read(p)...)
		}
	}
	return strings.Join(words, " ")
}

func (w *Worker) read(p *kmsg.ShareFetchResponseTopicPartition) (words []string) {
	deliveries := make(map[record.Offset]int16)
	for _, a := range p.AcquiredRecords {
		for off := a.FirstOffset; off <= a.LastOffset; off++ {
			deliveries[record.Offset(off)] = a.DeliveryCount
		}
	}
	w.Values = nil
	for rest := p.Records; len(rest) > 0; {
		size, err := record.SizeOf(rest)
		if err != nil || size > len(rest) || record.Batch(rest[:size]).Check() != nil {
			return append(words, "corrupt")
		}
		var r record.Record
		records := record.NewIterator(rest[:size])
		for off, ok := records.Next(&r); ok; off, ok = records.Next(&r) {
			words = append(words, fmt.Sprintf("%d#%d", off, deliveries[off]))
			w.Values = append(w.Values, string(r.Value))
		}
		rest = rest[size:]
	}
	return words
}
