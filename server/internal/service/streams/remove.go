package streams

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// addsNoLimit reports whether an update has no limits but the present retention.
func addsNoLimit(t *broker.Topic, c StreamConfig) bool {
	if c.needsExact() { // such as discard new with the present max_bytes
		return false
	}
	now := configOf(t)
	if c.MaxAge == now.MaxAge {
		c.MaxAge = 0
	}
	if c.MaxBytes == now.MaxBytes {
		c.MaxBytes = -1
	}
	return !c.removes()
}

// makeExact lets records leave the middle of a stream's log.
func (s *Service) makeExact(ctx context.Context, t *broker.Topic) *Fault {
	if t.Set.Stream.Exact == setting.Exact {
		return nil
	}
	if len(t.Meta.Stream) == 0 {
		return Refused("removing single messages from a topic that was not created as a stream is", "purge up to a sequence, or use trunkline topic trim")
	}
	if t.Set.Tier.IsOn {
		return Refused("removing single messages or subjects from a tiered stream is", "purge up to a sequence without a subject, or use trunkline topic trim")
	}
	s.altering.Lock()
	defer s.altering.Unlock()
	if fault := s.advanceLocked(ctx, t, "", setting.ExactStarting); fault != nil {
		return fault
	}
	return s.settleLocked(ctx, t)
}

// settleLocked returns when the replicas of an exact stream have stored its limits and removals. The caller holds altering.
func (s *Service) settleLocked(ctx context.Context, t *broker.Topic) *Fault {
	all, fault := present(ctx, t)
	for i := 0; fault == nil && i < len(all); i++ {
		fault = removalFault(all[i].log.Remove(ctx, nil))
	}
	if fault != nil {
		return fault
	}
	return s.advanceLocked(ctx, t, setting.ExactStarting, setting.Exact)
}

func (s *Service) advanceLocked(ctx context.Context, t *broker.Topic, from, to setting.Exactness) *Fault {
	next := stored(t.Current())
	if next.Exact != from {
		return nil
	}
	next.Exact = to
	if from == "" {
		next.ByDeletion = t.Current().UsesTransactions() || !next.Config.removes()
	}
	if err := s.broker.AlterTopic(ctx, t.Meta.Name, broker.Alteration{Stream: next.encode()}); err != nil {
		return faultOf(errcode.From(err, errcode.MetadataUnavailable))
	}
	return nil
}

func removalFault(err error) *Fault {
	if err == nil {
		return nil
	}
	return faultOf(errcode.From(err, errcode.StorageUnavailable))
}

// DeleteMessage removes one message. Its bytes stay on disk until the log is cleaned.
func (s *Service) DeleteMessage(ctx context.Context, c *service.Client, stream string, seq uint64) *Fault {
	t, fault := s.openForDeletion(ctx, c, stream)
	if fault != nil {
		return fault
	}
	return s.deleteMessage(ctx, t, seq)
}

// EraseMessage works like DeleteMessage, and also takes the message out of the files of all replicas. It does that for a
// message that is removed already too, so that a client can repeat an interrupted request.
func (s *Service) EraseMessage(ctx context.Context, c *service.Client, stream string, seq uint64) *Fault {
	t, fault := s.openForDeletion(ctx, c, stream)
	if fault != nil {
		return fault
	}
	id, off := jetstream.PartitionOf(seq), jetstream.OffsetOf(seq)
	if seq == 0 || int32(id) >= t.Meta.Partitions || len(t.Meta.Stream) == 0 || t.Set.Tier.IsOn { // deleteMessage refuses these
		return s.deleteMessage(ctx, t, seq)
	}
	if err := s.broker.CheckErasure(ctx, t, id); err != nil {
		return faultOf(err)
	}
	fault = s.deleteMessage(ctx, t, seq)
	if fault != nil && fault.ErrCode != codeNoSequence {
		return fault
	}
	return cmp.Or(faultOf(s.broker.Cleaning().Erase(ctx, t, id, off)), fault)
}

func (s *Service) openForDeletion(ctx context.Context, c *service.Client, stream string) (*broker.Topic, *Fault) {
	t, fault := s.openSwept(ctx, c, service.Delete, stream)
	switch {
	case fault != nil:
		return nil, fault
	case t.Set.Mirror != "":
		return nil, faultOf(t.Set.CheckWritable(stream))
	case t.Set.Stream.Config.Sealed:
		return nil, faultOf(jetstream.Sealed())
	case stored(t).Config.DenyDelete:
		return nil, newFault(500, codeDeleteFailed, "message delete not permitted")
	}
	return t, nil
}

func (s *Service) deleteMessage(ctx context.Context, t *broker.Topic, seq uint64) *Fault {
	id, off := jetstream.PartitionOf(seq), jetstream.OffsetOf(seq)
	switch _, fault := s.read(ctx, t, id, off); {
	case fault == ErrNoMessage:
		return s.notDeleted(ctx, t, seq)
	case fault != nil && fault.Code != 500: // a damaged message can be deleted
		return fault
	}
	if fault := s.makeExact(ctx, t); fault != nil {
		return fault
	}
	p, err := t.Partition(id)
	if err != nil {
		return faultOf(err)
	}
	return removalFault(p.Remove(ctx, []record.Offset{off}))
}

// notDeleted returns the error for a message that does not exist. An earlier attempt with an unknown outcome may have removed it,
// so that is made certain first.
func (s *Service) notDeleted(ctx context.Context, t *broker.Topic, seq uint64) *Fault {
	p, _ := t.Partition(jetstream.PartitionOf(seq))
	if p != nil && p.UsesTransactions() {
		if err := p.Refresh(ctx); err != nil {
			return faultOf(err)
		}
		off := jetstream.OffsetOf(seq)
		stable, delayed := p.Transactions().Delayed()
		isStored := off >= p.Log().LogStart() && off < stable+record.Offset(delayed) && !p.Removed().Has(off)
		if isStored {
			return delayedFault(p.Address())
		}
	}
	if p != nil && t.Set.IsExact() {
		if fault := removalFault(p.Remove(ctx, nil)); fault != nil {
			return fault
		}
	}
	return newFault(400, codeNoSequence, fmt.Sprintf("sequence %d not found", seq))
}

// delayedFault is the retriable error for a deletion of messages that cannot be read yet.
func delayedFault(address string) *Fault {
	return faultOf(errcode.New(errcode.StorageUnavailable, "the messages of "+address+" that wait for an open transaction cannot be deleted yet",
		"try again when it has ended; trunkline transaction ls shows it"))
}

// PurgeRequest selects the messages to delete; the zero value selects all.
type PurgeRequest struct {
	Seq    uint64 `json:"seq"` // the first that stays
	Keep   uint64 `json:"keep"`
	Filter string `json:"filter"`
}

// Purge deletes the oldest messages of a stream or of some subjects, and returns their number.
func (s *Service) Purge(ctx context.Context, c *service.Client, stream string, ask PurgeRequest) (purged int64, _ *Fault) {
	t, fault := s.openSwept(ctx, c, service.Delete, stream)
	purge := s.purgeStart
	bySubject := ask.Filter != "" && ask.Filter != ">"
	switch {
	case fault != nil:
	case ask.Seq > 0 && ask.Keep > 0, ask.Filter != "" && !address.ValidSubject(ask.Filter):
		fault = ErrBadRequest
	case t.Set.Mirror != "":
		fault = faultOf(t.Set.CheckWritable(stream))
	case t.Set.Stream.Config.Sealed:
		fault = faultOf(jetstream.Sealed())
	case stored(t).Config.DenyPurge:
		fault = newFault(500, 10110, "message purge not permitted")
	case t.Meta.Partitions > 1 && (ask.Seq > 0 || ask.Keep > 0):
		fault = Refused("seq and keep for a stream with several partitions are", "use trunkline topic trim")
	case bySubject:
		purge, fault = s.purgeSubjects, s.makeExact(ctx, t)
	}
	if fault != nil {
		return 0, fault
	}
	all, fault := present(ctx, t)
	var stopped *Fault // the other partitions are still purged
	for i := 0; fault == nil && i < len(all); i++ {
		var n, delayed int64
		if all[i].log.UsesTransactions() {
			all[i].end, delayed = all[i].log.Transactions().Delayed()
		}
		if delayed > 0 && ask.dependsOnDelayed(all[i], delayed) {
			stopped = faultOf(broker.TrimStopped(all[i].log, all[i].end))
			if bySubject {
				stopped = delayedFault(all[i].log.Address())
			}
		}
		if ask.Seq > 0 {
			all[i].end = record.Offset(min(ask.Seq-1, uint64(all[i].end)))
		}
		n, fault = purge(ctx, all[i], ask)
		purged += n
	}
	return purged, cmp.Or(fault, stopped)
}

// dependsOnDelayed reports whether the purge could delete more if the delayed offsets after p.end were readable.
func (r PurgeRequest) dependsOnDelayed(p extent, delayed int64) bool {
	if r.Seq > 0 {
		return r.Seq-1 > uint64(p.end)
	}
	return r.Keep < uint64(p.log.Removed().Live(p.start, p.end)+delayed)
}

// purgeStart trims a partition, which also works on a full disk.
func (s *Service) purgeStart(ctx context.Context, p extent, ask PurgeRequest) (int64, *Fault) {
	to, fault := p.log.Tiering().NthLast(ctx, p.log, p.start, max(p.start, p.end), int64(min(ask.Keep, uint64(p.end))))
	if fault != nil {
		return 0, faultOf(fault)
	}
	n, fault := p.log.Tiering().Count(ctx, p.log, p.start, to)
	if fault != nil {
		return 0, faultOf(fault)
	}
	if to <= p.start {
		to = 0 // the followers may still lack that start
	}
	_, err := broker.Trim(ctx, p.log, to)
	if err != nil {
		return 0, removalFault(err)
	}
	if p.log.Limits() == nil {
		return n, nil
	}
	return n, removalFault(p.log.Remove(ctx, nil))
}

// purgeStep is the number of messages that a purge removes at once.
const purgeStep = 1 << 16

func (s *Service) purgeSubjects(ctx context.Context, p extent, ask PurgeRequest) (purged int64, _ *Fault) {
	selected := s.index.Of(p.log).NewReader([]string{ask.Filter})
	var offsets []record.Offset
	for from := p.start; ; {
		off, more, err := selected.Next(ctx, from)
		if err != nil {
			return purged, faultOf(cursor.ReadFailed(p.log, err))
		}
		if more = more && off < p.end; more && !p.log.Removed().Has(off) {
			offsets = append(offsets, off)
		}
		from = off + 1
		if n := len(offsets) - int(min(ask.Keep, uint64(len(offsets)))); !more || n == purgeStep {
			if fault := removalFault(p.log.Remove(ctx, offsets[:n])); fault != nil {
				return purged, fault
			}
			if purged, offsets = purged+int64(n), offsets[n:]; !more {
				return purged, nil
			}
		}
	}
}
