package service

import (
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// namedTruncations has the truncation epochs that the fetches of one connection have named for existing partitions.
type namedTruncations map[namedPartition]*record.Epoch

type namedPartition struct {
	topic string
	id    partition.ID
}

// epochOf returns the epoch that holds for an item, or nil if the client has never named one.
func (n *namedTruncations) epochOf(t *broker.Topic, it *request.FetchItem) *record.Epoch {
	key := namedPartition{t.Meta.Name, it.Partition}
	exists := it.Partition >= 0 && int32(it.Partition) < t.Meta.Partitions
	if it.TruncationEpoch != nil && exists {
		if *n == nil {
			*n = make(namedTruncations)
		}
		(*n)[key] = it.TruncationEpoch
	}
	return (*n)[key]
}

// checkTruncation replaces the result of a part if its offset may not account for the newest truncation. It follows the
// read, so that no record from after a truncation reaches the client first.
func (p *Part) checkTruncation() {
	mayContinue := p.Fault == "" || p.Fault == errcode.OffsetOutOfRange
	if p.knownEpoch == nil || !mayContinue {
		return
	}
	known := *p.knownEpoch
	newest, _ := p.topic.TruncationEpoch(p.Partition)
	if newest <= known {
		return
	}
	p.Release()
	all, ok := p.topic.Truncations(p.Partition)
	if !ok {
		p.fail(errcode.New(errcode.StorageUnavailable, "", ""))
		return
	}
	p.Truncation = answer.Truncation{Epoch: newest, End: resumeOffset(all, known, record.Offset(p.Position.N))}
	p.fail(errcode.New(errcode.TruncationEpoch, "", ""))
}

// resumeOffset returns where a reader continues that has seen the truncations up to the epoch known.
func resumeOffset(all answer.Truncations, known record.Epoch, at record.Offset) record.Offset {
	if end, isCut := all.EndAfter(known); isCut && known >= 0 {
		return min(at, end)
	}
	return at
}
