package nats

import (
	"context"
	"fmt"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// letterFence has the positions of an import in the topic for dead letters. A session reads them before it searches that
// topic, so its writes fail if another session has added a record since. A letter can have several records: the last one
// has the position of its message, and another producer counts the earlier ones.
type letterFence struct {
	parts, ends bridging.State // Import is nil if the server keeps no positions
	unsure      uint64         // newest message for which another session can have stored a record
	done        uint64         // the messages up to this sequence need no further letter, even if theirs was trimmed
}

// Suffixes of the flows of a letterFence.
const (
	partsFlow = "-parts"
	endsFlow  = "-failed"
)

func (s *streamSession) openFence(ctx context.Context, m *source) (*letterFence, error) {
	f := &letterFence{unsure: s.past.last}
	_, err := s.dead.open(ctx)
	if err == nil {
		f.parts, err = s.loadLetters(ctx, partsFlow, m)
	}
	if err == nil {
		f.ends, err = s.loadLetters(ctx, endsFlow, m)
	}
	if err != nil {
		return nil, err
	}
	f.unsure = max(f.unsure, newestOf(f.parts.Progress()).sequence, newestOf(f.ends.Progress()).sequence)
	inherited, err := s.inherited(ctx, &f.ends, m.sequence-1)
	if err != nil {
		return nil, err
	}
	own, err := s.lastInCommon(ctx, f.ends.Progress(), m.sequence-1)
	f.done = max(own.sequence, inherited.stored[0])
	return f, err
}

func (s *streamSession) letterStates(suffix string) *states {
	return &states{client: s.client, name: s.states.name + suffix}
}

// loadLetters returns a flow of a letterFence for the present stream.
func (s *streamSession) loadLetters(ctx context.Context, suffix string, m *source) (bridging.State, error) {
	state, err := s.letterStates(suffix).load(ctx, s.dead.topic)
	isUsable := state.Import != nil && state.Import.Stream == s.past.created.UnixNano() && len(state.Positions) > 0
	if err != nil || isUsable {
		return state, err
	}
	return s.beginLetters(ctx, suffix, &state, m)
}

// beginLetters replaces a flow of a letterFence by one that begins with a message.
func (s *streamSession) beginLetters(ctx context.Context, suffix string, old *bridging.State, m *source) (bridging.State, error) {
	next := bridging.Import{Stream: s.past.created.UnixNano(), Floor: m.sequence - 1, FloorMilli: m.time.UnixMilli(), Unsure: s.past.last}
	state, err := s.letterStates(suffix).store(ctx, s.dead.topic, old, bridging.Flow{Import: &next})
	if err == nil && len(state.Positions) == 0 {
		err = errReplaced(s.dead.topic)
	}
	return state, err
}

// giveUp stores a message as a dead letter, and notes that in the state of its topic. The destination is nil if the
// message can have no topic.
func (s *streamSession) giveUp(ctx context.Context, d *destination, m *source, r *trunkline.Message, cause error) error {
	if d == nil {
		d = &destination{aliases: []string{s.records.self}}
	} else if m.sequence <= d.oldest() || m.again && !d.Restored {
		return nil
	}
	err := s.writer.flush(ctx) // the letter's position also covers the earlier messages
	if err == nil {
		err = s.storeLetter(ctx, d, m, r, cause)
	}
	if err != nil || d.Producer == 0 || m.sequence <= d.LastLetter {
		return err
	}
	next := bridging.Import{Producer: d.Producer, Restored: d.Restored, LastLetter: m.sequence}
	_, err = s.states.store(ctx, d.topic, &d.state, bridging.Flow{Import: &next})
	return err
}

// storeLetter stores a dead letter, unless another session has done so.
func (s *streamSession) storeLetter(ctx context.Context, d *destination, m *source, r *trunkline.Message, cause error) (err error) {
	origin := fmt.Sprintf("message %d of stream %s", m.sequence, m.stream)
	if s.fence == nil {
		s.fence, err = s.openFence(ctx, m)
	}
	if err != nil {
		return s.dead.report(origin, cause, err)
	}
	mayHaveLostRecord := m.again && m.sequence > d.LastLetter // the restored topic may have lower limits
	if m.sequence <= s.fence.done && !mayHaveLostRecord {
		return nil
	}
	letters := &destination{topic: s.dead.topic, aliases: d.aliases}
	letters.Unsure = s.fence.unsure
	stored, err := s.past.contains(ctx, letters, m, r)
	if err != nil || stored {
		return err
	}
	parts, err := s.dead.prepare(ctx, r, origin, cause)
	if err == nil {
		err = s.writeLetter(ctx, m, parts)
	}
	return s.dead.report(origin, cause, err)
}

// writeLetter stores those parts of a dead letter that the topic lacks.
func (s *streamSession) writeLetter(ctx context.Context, m *source, parts []*trunkline.Message) error {
	end := s.past.topics[s.dead.topic]
	own := stamp{m.sequence, m.time.UnixMilli()}
	var builder record.Builder
	for i, part := range parts {
		if end != nil && end.parts[letterPart{own, fmt.Sprintf("%d/%d", i+1, len(parts)), len(part.Value)}] {
			continue
		}
		r := toRecord(part)
		r.Timestamp = own.milli
		builder.Reset(nil)
		builder.Append(r)
		b := builder.Finish(0, -1)
		err := s.advanceFence(ctx, b, m, i == len(parts)-1)
		if err == nil {
			err = ask(ctx, s.client, "PRODUCE "+s.dead.topic+"/0", b, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// advanceFence gives a batch of a message's letter the next position. The session must end unless the batch is stored.
func (s *streamSession) advanceFence(ctx context.Context, b record.Batch, m *source, isLast bool) (err error) {
	state, suffix := &s.fence.ends, endsFlow
	at := stamp{m.sequence, m.time.UnixMilli()}
	if !isLast || m.sequence <= s.fence.done {
		state, suffix = &s.fence.parts, partsFlow
		at.sequence = max(at.sequence, newestOf(state.Progress()).sequence+1)
	}
	if at.sequence <= newestOf(state.Progress()).sequence || at.sequence-state.Import.Floor > sequence.CountMax {
		at.sequence = m.sequence
		*state, err = s.beginLetters(ctx, suffix, state, m)
	}
	if err != nil {
		return err
	}
	next := positionOf(at, state.Import.Floor)
	sequence.SetPosition(b, state.Producer(), state.Positions[0], next)
	state.Positions[0] = next
	return nil
}
