package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

const (
	// getsMax is the number of requests in flight for one stream. It limits the load on the source.
	getsMax = 256
	// streamBatchBytes is the size after which a batch ends, because the get of a key reads its whole batch.
	streamBatchBytes = 32 << 10
)

// message is a stored message of the source.
type message struct {
	streams.Message
	fieldsSum *uint32 // see mirroring.FieldsSum; only Trunkline reports it
}

// isAltered reports whether the source stores another key or other headers than convert returns.
func (m *message) isAltered() bool {
	var r record.Record
	return m.fieldsSum != nil && m.convert(&r) == nil && mirroring.FieldsSum(&r) != *m.fieldsSum
}

func (m *message) offset() record.Offset { return record.Offset(m.Seq) - 1 }

// convert fills r as if a NATS library had published the message here.
func (m *message) convert(r *record.Record) error {
	*r = record.Record{Value: m.Data, Headers: r.Headers[:0]}
	if r.Value == nil {
		r.Value = []byte{}
	}
	if len(m.Header) > 0 {
		if err := line.ParseLibraryHeaders(m.Header, r, false); err != nil {
			return fmt.Errorf("the headers of sequence %d cannot be stored: %w; save that message, and delete it at the source", m.Seq, err)
		}
	}
	jetstream.SetLibrarySubject(r, []byte(m.Subject))
	r.Timestamp = m.Time.UnixMilli()
	return nil
}

type getResponse struct {
	apiResponse
	Message *message `json:"message"`
	Details struct {
		FieldsSum *uint32 `json:"fields_sum"`
	} `json:"trunkline"`
}

// get sends a request for each offset at once, and returns the first message of a subject pattern from each offset on,
// or nil. Unlike a consumer, it changes nothing in work queues and interest streams.
func (js *jetStreamSource) get(ctx context.Context, stream, subject string, starts []record.Offset) ([]*message, error) {
	inbox := js.conn.NewInbox() + "."
	replies, err := js.conn.SubscribeSync(inbox + "*")
	if err != nil {
		return nil, err
	}
	defer func() { _ = replies.Unsubscribe() }() // it also ends with the connection
	for i, start := range starts {
		body := js.encode(fields{"seq": start + 1, "next_by_subj": subject})
		if err := js.conn.PublishRequest(js.prefix+"STREAM.MSG.GET."+stream, inbox+strconv.Itoa(i), body); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, SourceTimeout)
	defer cancel()
	responses := make([]getResponse, len(starts))
	for range responses {
		reply, err := replies.NextMsgWithContext(ctx)
		if err != nil {
			return nil, fmt.Errorf("STREAM.MSG.GET at the source: %w", err)
		}
		i, err := strconv.Atoi(strings.TrimPrefix(reply.Subject, inbox))
		if err != nil || i < 0 || i >= len(responses) || json.Unmarshal(reply.Data, &responses[i]) != nil {
			return nil, errors.New("STREAM.MSG.GET at the source: the response cannot be read")
		}
	}
	found := make([]*message, len(starts))
	for i, r := range responses {
		switch {
		case r.Error != nil && r.Error.ErrorCode == natsgo.JSErrCodeMessageNotFound:
		case r.Message == nil || r.Message.offset() < starts[i]:
			return nil, fmt.Errorf("STREAM.MSG.GET at the source: %w", cmp.Or(r.failure(), errUnanswered))
		default:
			found[i] = r.Message
			found[i].fieldsSum = r.Details.FieldsSum
		}
	}
	return found, nil
}

// first returns the first message of a range, or nil.
func (js *jetStreamSource) first(ctx context.Context, stream string, within offsetrange.Range) (*message, error) {
	found, err := js.get(ctx, stream, ">", []record.Offset{within.From})
	if err != nil || found[0] == nil || found[0].offset() >= within.To {
		return nil, err
	}
	return found[0], nil
}

// read returns all messages of a range that are below next. It stops when it has its share of the memory, or a second
// has passed.
func (js *jetStreamSource) read(ctx context.Context, l *CopiedLog, within offsetrange.Range) (all []*message, next record.Offset, _ error) {
	state := &js.streamOf(l.Topic).state
	until := time.Now().Add(CopyTimeMin)
	s := sweep{
		pace: &l.pace, bytesMax: ReadBytes(js.config, connectionsMax), usualBytes: int(state.Bytes / max(state.Messages, 1)),
		isLate: func() bool { return !time.Now().Before(until) },
		get:    func(starts []record.Offset) ([]*message, error) { return js.get(ctx, l.Topic.Local.Name, ">", starts) },
	}
	return s.read(within)
}

func (js *jetStreamSource) Copy(ctx context.Context, logs []*CopiedLog, until time.Time) {
	rand.Shuffle(len(logs), func(i, j int) { logs[i], logs[j] = logs[j], logs[i] }) // the first streams can take all the time
	Each(logs, func(l *CopiedLog) {
		for time.Now().Before(until) && l.Position() < l.Source().End {
			before := l.End
			l.Fail(js.copyOnce(ctx, l))
			if l.End == before || !l.IsVerified {
				return
			}
		}
	})
}

func (js *jetStreamSource) copyOnce(ctx context.Context, l *CopiedLog) error {
	t := l.Topic
	found, next, err := js.read(ctx, l, offsetrange.Range{From: l.Position(), To: l.Source().End})
	if err != nil {
		return err
	}
	gaps := gapsBetween(nil, found, offsetrange.Range{From: l.Position(), To: next})
	start, err := js.checkGaps(ctx, t, gaps)
	if err != nil {
		return err
	}
	if gaps.CountIn(start, next) > 0 && t.Local.Exact != setting.Exact {
		return nil // the next check makes the copy exact
	}
	if state := t.Local.State; !state.Altered && slices.ContainsFunc(found, (*message).isAltered) {
		state.Altered = true
		if err := t.Store(ctx, state); err != nil {
			return err
		}
	}
	err = t.Target.Write(ctx, l, func(w *restorelog.Writer) error {
		if err := addMessages(ctx, w, found); err != nil {
			return err
		}
		return w.Fill(ctx, next)
	})
	if js.streamOf(t).stream.IsLog() {
		t.overtaken += gaps.CountBelow(min(start, l.End))
	}
	return err
}

// gapsBetween adds the offsets of a range that have no message to a list.
func gapsBetween(gaps offsetrange.List, found []*message, within offsetrange.Range) offsetrange.List {
	for _, m := range found {
		if m.offset() > within.From {
			gaps = gaps.Add(offsetrange.Range{From: within.From, To: m.offset()})
		}
		within.From = m.offset() + 1
	}
	if within.From < within.To {
		gaps = gaps.Add(within)
	}
	return gaps
}

// addMessages passes consecutive messages to a writer as one batch.
func addMessages(ctx context.Context, w *restorelog.Writer, all []*message) error {
	var builder record.Builder
	var r record.Record
	builder.Reset(nil)
	for i, m := range all {
		if err := m.convert(&r); err != nil {
			return err
		}
		builder.Append(&r)
		if i+1 < len(all) && all[i+1].Seq == m.Seq+1 && builder.Size() < streamBatchBytes {
			continue
		}
		b := builder.Finish(m.offset()+1-record.Offset(builder.Count()), 0)
		if err := w.Add(ctx, b); err != nil {
			return err
		}
		builder.Reset(b)
	}
	return nil
}
