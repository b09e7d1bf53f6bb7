package streams

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// Reset describes a consumer after a reset.
type Reset struct {
	ConsumerInfo
	Seq uint64 `json:"reset_seq"` // with several partitions, the highest of their sequences
}

func invalidReset(text string) *Fault { return badConsumer(10204, "invalid reset: "+text) }

// ResetConsumer makes a consumer continue at a sequence, or after its ack floor if seq is 0.
func (s *Service) ResetConsumer(ctx context.Context, client *service.Client, stream, name string, seq uint64) (Reset, *Fault) {
	t, fault := s.openSwept(ctx, client, service.Consume, stream) // a queue must not deliver its finished messages again
	if fault != nil {
		return Reset{}, fault
	}
	id, fault := s.openForChange(ctx, client, service.Alter, stream, name)
	if fault != nil {
		return Reset{}, fault
	}
	g, fault := s.consumer(ctx, id)
	if fault != nil {
		return Reset{}, fault
	}
	partitions, fault := present(ctx, t)
	if fault == nil && seq > 0 {
		fault = checkReset(ctx, t, &g, partitions[0], seq)
	}
	if fault != nil {
		return Reset{}, fault
	}
	result := Reset{Seq: seq}
	var to []address.Address
	for _, p := range partitions {
		next := g.AckFloor(p.log)
		if seq == 0 {
			result.Seq = max(result.Seq, jetstream.Sequence(p.log.Name.ID, next))
		} else {
			next = max(record.Offset(seq-1), groupreader.First(p.log))
		}
		to = append(to, address.Address{Topic: []byte(id.topic), Partition: p.log.Name.ID, Position: address.Position{Kind: address.Offset, N: int64(next)}})
	}
	if err := s.groups.ResetConsumer(ctx, &g, to); err != nil {
		return Reset{}, faultOf(err)
	}
	result.ConsumerInfo, fault = s.consumerInfo(ctx, client, t, id)
	if fault.IsOffline() {
		return Reset{}, newFault(fault.Code, fault.ErrCode, "the consumer is reset, but its state is unknown: "+fault.Description)
	}
	return result, fault
}

// checkReset refuses a sequence at which a consumer may not continue. p is the stream's first partition.
func checkReset(ctx context.Context, t *broker.Topic, g *coordinator.StreamConsumer, p extent, seq uint64) *Fault {
	c := storedOf(g).Config
	if g.Config == nil { // the start of such a group is no lower bound
		c.DeliverPolicy = deliverAll
	}
	switch {
	case c.DeliverPolicy != deliverAll && c.DeliverPolicy != deliverSequence && c.DeliverPolicy != deliverTime:
		return invalidReset("not allowed")
	case seq < c.StartSeq:
		return invalidReset("below start seq")
	case t.Meta.Partitions > 1:
		return Refused("a reset to a sequence on a stream with several partitions is", "use GROUP SEEK")
	case seq-1 > uint64(p.end):
		return invalidReset(fmt.Sprintf("the stream's next sequence is %d", p.end+1))
	case t.Set.Stream.Config.Retention == retentionWork && record.Offset(seq-1) > g.AckFloor(p.log):
		return invalidReset("a work queue would delete the skipped messages; purge them instead")
	case c.DeliverPolicy != deliverTime:
		return nil
	}
	first, err := cursor.Seek(ctx, p.log, c.start(), address.Earliest, 0)
	if err == nil && record.Offset(seq-1) < first {
		return invalidReset("below start time")
	}
	return faultOf(err)
}

// completeStart applies the delivery policy to a consumer that was stored without positions, as earlier releases did when
// they refused its values.
func (s *Service) completeStart(ctx context.Context, g *coordinator.StreamConsumer) *Fault {
	t := s.broker.Topics().LookupFolded(g.Topic)
	if g.HasStart || g.Config == nil || t == nil || t.Set.Mirror != "" {
		return nil
	}
	config := storedOf(g).Config
	start, fault := s.startOf(ctx, t, &config)
	if fault != nil {
		return fault
	}
	return faultOf(s.groups.ResetConsumer(ctx, g, start))
}
