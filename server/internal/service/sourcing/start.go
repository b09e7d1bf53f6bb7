package sourcing

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// loadPosition reads the copier's flow, and its position if it has a flow.
func (c *copier) loadPosition(ctx context.Context) *errcode.Error {
	c.flow, _ = c.source.stream.topic.Current().Meta.Bridging.Find("", c.name)
	if c.flow.Source == nil {
		return nil
	}
	reply, fault := c.source.to.Ask(ctx, commitlog.Question{Action: commitlog.AskPositions})
	if fault != nil {
		return fault
	}
	position, ok := reply.Positions[c.flow.Producer()]
	if !ok {
		return errReplaced
	}
	c.written = record.Offset(c.flow.Import.Floor + position.Count)
	isOwn := c.flow.Source.Origin == c.origin.Meta.ID
	isInherited := slices.ContainsFunc(c.origin.Meta.Lineage().Ancestors, func(a bridging.Ancestor) bool { return a.ID == c.flow.Source.Origin })
	if isOwn || isInherited { // for the lag, even if the source may not run
		c.next.Store(max(c.next.Load(), int64(c.written)))
	}
	return nil
}

// resume compares the copier's position with the origin. It returns false if it has stored a new flow, or has waited for the start.
func (c *copier) resume(ctx context.Context) (isReady bool, _ error) {
	h, fault := c.history(ctx)
	if fault != nil {
		return false, fault
	}
	if c.flow.Source == nil {
		return false, c.begin(ctx, h)
	}
	r, fault := h.resume(*c.flow.Source, c.written, time.Now().UnixMilli())
	if fault != nil {
		return false, fault
	}
	if r.isNew {
		return false, c.replaceFlow(ctx, r.state, h.skipPassed(c.flow.Source, c.written, r.next))
	}
	c.next.Store(int64(r.next))
	return true, nil
}

// skipPassed returns next, or the end of the following records that a source has passed in an ancestor of its origin.
// Otherwise their deletion would count as a gap after a switchover or a restore.
func (h *history) skipPassed(state *bridging.Source, written, next record.Offset) record.Offset {
	if state.Origin == h.topicID || next != written || next < state.Passed.From {
		return next
	}
	shared, _ := h.sharedWith(copiedOffsets(state, state.Passed.To))
	return max(next, min(shared, h.end))
}

// history reads the end of the origin before its truncations, so that it knows all that have moved this end.
func (c *copier) history(ctx context.Context) (*history, *errcode.Error) {
	start, fault := cursor.Seek(ctx, c.from, address.Position{}, address.Earliest, 0)
	if fault != nil {
		return nil, fault
	}
	t := c.origin.Current()
	h := &history{
		topicID: t.Meta.ID, partition: c.id, ancestors: t.Meta.Lineage().Ancestors, isCopy: t.Meta.Mirror.IsReadOnly() || t.IsAttached(),
		start: start, end: c.from.HighWatermark(),
	}
	var hasEpoch, hasList bool
	h.epoch, hasEpoch = t.TruncationEpoch(c.id)
	h.truncations, hasList = t.Truncations(c.id)
	if !hasEpoch || !hasList {
		return nil, errcode.New(errcode.StorageUnavailable, c.from.Address()+" is offline", "trunkline doctor shows why")
	}
	return h, nil
}

// begin stores the first flow of a partition.
func (c *copier) begin(ctx context.Context, h *history) error {
	config := &c.source.config
	topics := c.source.stream.runner.broker.Topics()
	fault := SizeRefusal(topics, setting.ParseSources(c.source.stream.topic.Meta.Stream).Config.All)
	if fault != nil {
		return fault
	}
	state := bridging.Source{Origin: h.topicID, Epoch: h.epoch, Shared: h.shared(), Began: h.end}
	isNewPartition := c.id > 0 && len(c.origin.Current().Meta.Mirror.Ends) == 1
	if c.source.isMigrated && !isNewPartition {
		start, isKnown, fault := migratedStart(ctx, c.source.stream.topic.Current(), c.origin.Current(), &c.source.mapping)
		if fault != nil {
			return fault
		}
		if isKnown {
			return c.replaceFlow(ctx, state, start)
		}
	}
	start := h.start
	switch {
	case config.StartSeq > uint64(h.end)+1:
		c.next.Store(int64(h.end))
		c.source.report(&c.trouble, nil)
		return c.await(ctx, nil)
	case config.StartSeq > 0:
		start = max(start, record.Offset(config.StartSeq-1))
	case config.StartTime != nil && !config.StartTime.IsZero():
		ms := config.StartTime.Add(time.Millisecond - 1).UnixMilli()
		start, fault = cursor.Seek(ctx, c.from, address.Position{Kind: address.Time, N: ms}, address.Earliest, 0)
	}
	if fault != nil {
		return fault
	}
	return c.replaceFlow(ctx, state, start)
}

// replaceFlow lets new positions count from an offset. No batch of the copier may be in flight.
func (c *copier) replaceFlow(ctx context.Context, state bridging.Source, floor record.Offset) error {
	before := c.flow.Source
	err := c.store(ctx, bridging.Flow{Name: c.name, Import: &bridging.Import{Floor: uint64(floor)}, Source: &state})
	log := c.source.stream.runner.log
	switch {
	case err != nil || before == nil:
	case state.Rewinds > before.Rewinds:
		log.Warn("the origin of a source has lost messages that the stream has", "stream", c.source.to.Name.Topic, "origin", c.from.Address(),
			"from", state.Gap.From, "to", state.Gap.To)
	case state.Origin != before.Origin:
		log.Info("a source continues in a topic that has replaced its origin", "stream", c.source.to.Name.Topic, "origin", c.from.Address(), "offset", floor)
	}
	return err
}

func (c *copier) store(ctx context.Context, f bridging.Flow) error {
	return c.source.stream.store(ctx, bridging.Change{Flow: f, Replaces: c.flow.Producer()})
}

// migratedStart returns the offset at which a source of another server has stopped. It returns false if the stream has
// never had a message, so that the source's own start applies.
func migratedStart(ctx context.Context, t, origin *broker.Topic, m *mapping) (_ record.Offset, isKnown bool, _ *errcode.Error) {
	p, fault := t.Partition(0)
	if fault == nil {
		fault = p.Refresh(ctx)
	}
	if fault != nil {
		return 0, false, fault
	}
	end := p.ReadBound()
	if ends := t.Meta.Mirror.Ends; len(ends) > 0 && t.Meta.Mirror.Cluster == "" { // clients may have published since the promotion
		end = min(end, ends[0])
	}
	switch {
	case origin.Meta.Mirror.IsReadOnly():
		return 0, false, errOriginIsCopy
	case end == 0:
		return 0, false, nil
	case len(origin.Meta.Mirror.Ends) != 1:
		return 0, false, errNeedsStart("its origin is not a promoted copy with one partition")
	}
	at, sequence, err := newestCopied(ctx, p, end, m)
	switch {
	case err != nil:
		return 0, false, cursor.ReadFailed(p, err)
	case at < 0:
		return 0, false, errNeedsStart("the stream has no message from it")
	case p.Removed().Live(at, end) < int64(end-at):
		return 0, false, errNeedsStart(fmt.Sprintf("the stream has removed messages after the copy of its sequence %d", sequence))
	case sequence > jetstream.Sequence(0, origin.Meta.Mirror.Ends[0]-1):
		return 0, false, errNeedsStart(fmt.Sprintf("the stream has its sequence %d, which the copy of the origin lacks", sequence))
	}
	return record.Offset(sequence), true, nil
}

func errNeedsStart(reason string) *errcode.Error {
	return errcode.New(errcode.BadSetting, "the position of the migrated source is unknown, because "+reason,
		"update the stream, and give the source a new opt_start_seq or opt_start_time")
}

// newestCopied searches backwards from end for a record of a source. It returns its offset or -1, and its origin's sequence.
func newestCopied(ctx context.Context, p *commitlog.Partition, end record.Offset, m *mapping) (at record.Offset, sequence uint64, _ error) {
	at = -1
	var r record.Record
	for window := record.Offset(256); at < 0 && end > p.Log().LogStart(); window *= 4 {
		start := max(end-window, p.Log().LogStart())
		from := cursor.New(p, start)
		from.Meter()
		off, ok, err := from.Record(ctx, end, &r)
		for ; ok; off, ok, err = from.Record(ctx, end, &r) {
			if found, isOwn := m.sequenceIn(&r); isOwn {
				at = off
				sequence = found
			}
		}
		from.Release()
		if err != nil {
			return -1, 0, err
		}
		end = start
	}
	return at, sequence, nil
}

// MigrationWarnings says which sources of a promoted stream cannot continue by themselves.
func MigrationWarnings(ctx context.Context, topics *broker.Table, t *broker.Topic) (all []string) {
	stored := setting.ParseSources(t.Meta.Stream)
	for _, s := range stored.Config.All {
		if len(stored.Migrated) == 0 || t.Meta.Mirror.Cluster != "" { // a standby has the positions
			break
		}
		fault := errNoOrigin(&s)
		if origin := topics.LookupFolded(s.Name); origin != nil {
			_, _, fault = migratedStart(ctx, t, origin, &mapping{name: s.Name, subjects: s.Subjects()})
			fault = cmp.Or(OriginRefusal(&s, origin), fault)
		}
		if fault != nil {
			all = append(all, fmt.Sprintf("its source %s waits: %s", s.Name, fault.Text()))
		}
	}
	return all
}
