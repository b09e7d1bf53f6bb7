package nats

import (
	"context"
	"fmt"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// letterFence is the position of an import in the topic for dead letters. A session reads it before it searches that
// topic, so its writes fail if another session has added a letter since. The position alone would not do, because a
// letter can have several batches.
type letterFence struct {
	producer int64  // 0: the server keeps no positions
	position uint64 // at least the sequence of every letter
	unsure   uint64 // newest message for which another session can have stored a letter
}

func (s *streamSession) openFence(ctx context.Context) (*letterFence, error) {
	if !s.states.offered {
		return &letterFence{unsure: s.past.last}, nil
	}
	_, err := s.dead.open(ctx)
	if err != nil {
		return nil, err
	}
	letters := &states{client: s.client, name: s.states.name + "-failed"}
	state, err := letters.load(ctx, s.dead.topic)
	if err == nil && state.Import == nil {
		state, err = letters.store(ctx, s.dead.topic, &state, bridging.Flow{Import: &bridging.Import{}})
	}
	if err != nil {
		return nil, err
	}
	if len(state.Positions) == 0 {
		return nil, errReplaced(s.dead.topic)
	}
	return &letterFence{producer: state.Producer(), position: state.Positions[0], unsure: max(s.past.last, state.Positions[0])}, nil
}

// giveUp stores a message as a dead letter, unless another session has done so.
func (s *streamSession) giveUp(ctx context.Context, m *source, r *trunkline.Message, cause error) (err error) {
	letters := &destination{topic: s.dead.topic, aliases: []string{s.records.self}}
	if d := s.destinations[s.records.topicOf(m)]; d != nil {
		if m.sequence <= d.oldest() || m.again && !d.Restored {
			return nil
		}
		letters.aliases = d.aliases
	}
	origin := fmt.Sprintf("message %d of stream %s", m.sequence, m.stream)
	if s.fence == nil {
		s.fence, err = s.openFence(ctx)
	}
	if err != nil {
		return s.dead.report(origin, cause, err)
	}
	letters.Unsure = s.fence.unsure
	stored, err := s.past.contains(ctx, letters, m, r.Key)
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
		next := max(s.fence.position+1, min(m.sequence, sequence.PositionMax/2))
		if s.fence.producer != 0 {
			sequence.SetPosition(b, s.fence.producer, s.fence.position, next)
		}
		err := ask(ctx, s.client, "PRODUCE "+s.dead.topic+"/0", b, nil)
		if err != nil {
			return err
		}
		s.fence.position = next
	}
	return nil
}
