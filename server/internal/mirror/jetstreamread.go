package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/restorelog"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

const (
	// getsMax is the number of requests in flight for one stream. It limits the load on the source.
	getsMax = 256
	// streamBatchBytes is the size after which a batch ends, because the get of a key reads its whole batch.
	streamBatchBytes = 32 << 10
)

// message is a stored message of the source.
type message streams.Message

func (m *message) offset() record.Offset { return record.Offset(m.Seq) - 1 }

// convert fills r as if a NATS library had published the message here.
func (m *message) convert(r *record.Record) error {
	*r = record.Record{Value: m.Data, Headers: r.Headers[:0]}
	if r.Value == nil {
		r.Value = []byte{}
	}
	if len(m.Header) > 0 {
		if err := line.ParseLibraryHeaders(m.Header, r, false); err != nil {
			return fmt.Errorf("the headers of sequence %d cannot be stored: %w; delete that message at the source", m.Seq, err)
		}
	}
	jetstream.SetLibrarySubject(r, []byte(m.Subject))
	r.Timestamp = m.Time.UnixMilli()
	return nil
}

type getResponse struct {
	apiResponse
	Message *message `json:"message"`
}

// get sends n requests at once, each for the first message from one offset on. It returns all messages of the range that
// are below next. Unlike a consumer, it changes nothing in work queues and interest streams.
func (js *jetStreamSource) get(ctx context.Context, stream string, within offsetrange.Range, n int) (found []*message, next record.Offset, _ error) {
	inbox := js.conn.NewInbox() + "."
	replies, err := js.conn.SubscribeSync(inbox + "*")
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = replies.Unsubscribe() }() // it also ends with the connection
	responses := make([]getResponse, min(record.Offset(n), within.To-within.From))
	for i := range responses {
		body := fmt.Appendf(nil, `{"seq":%d,"next_by_subj":">"}`, within.From+record.Offset(i)+1)
		if err := js.conn.PublishRequest(js.prefix+"STREAM.MSG.GET."+stream, inbox+strconv.Itoa(i), body); err != nil {
			return nil, 0, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	for range responses {
		reply, err := replies.NextMsgWithContext(ctx)
		if err != nil {
			return nil, 0, fmt.Errorf("STREAM.MSG.GET at the source: %w", err)
		}
		i, err := strconv.Atoi(strings.TrimPrefix(reply.Subject, inbox))
		if err != nil || i < 0 || i >= len(responses) || json.Unmarshal(reply.Data, &responses[i]) != nil {
			return nil, 0, errors.New("STREAM.MSG.GET at the source: the response cannot be read")
		}
	}
	next = within.From
	for i, r := range responses {
		switch {
		case within.From+record.Offset(i) < next: // an earlier response has covered it
		case r.Error != nil && r.Error.ErrorCode == natsgo.JSErrCodeMessageNotFound:
			return found, within.To, nil
		case r.Message == nil || r.Message.offset() < next:
			return nil, 0, fmt.Errorf("STREAM.MSG.GET at the source: %w", cmp.Or(r.failure(), errUnanswered))
		case r.Message.offset() >= within.To:
			return found, within.To, nil
		default:
			found = append(found, r.Message)
			next = r.Message.offset() + 1
		}
	}
	return found, next, nil
}

// read returns the first messages of a range, until it has its share of the memory or a second has passed. It sends
// more requests at once while they return different, small messages.
func (js *jetStreamSource) read(ctx context.Context, l *copiedLog, within offsetrange.Range) (all []*message, next record.Offset, _ error) {
	const overhead = 128 // bytes of a message in memory
	share := readBytes(js.config, connectionsMax)
	state := &l.topic.source.state
	until := time.Now().Add(copyTimeMin)
	for size := 0; within.From < within.To && size < share && time.Now().Before(until); {
		found, next, err := js.get(ctx, l.topic.local.Name, within, max(l.gets, 1))
		if err != nil {
			l.gets = 1
			l.getsPeak = 0
			return nil, 0, err
		}
		largest := overhead + int(state.Bytes/max(state.Messages, 1))
		for _, m := range found {
			n := overhead + len(m.Header) + len(m.Data)
			size += n
			largest = max(largest, n)
		}
		l.gets = min(2*len(found), share/largest, getsMax)
		all = append(all, found...)
		within.From = next
		if l.gets > l.getsPeak { // large messages may fail the next attempt, which must not discard this progress
			l.getsPeak = l.gets
			break
		}
	}
	return all, within.From, nil
}

func (js *jetStreamSource) copy(ctx context.Context, logs []*copiedLog, until time.Time) {
	rand.Shuffle(len(logs), func(i, j int) { logs[i], logs[j] = logs[j], logs[i] }) // the first streams can take all the time
	each(logs, func(l *copiedLog) {
		for time.Now().Before(until) && l.position() < l.source().end {
			before := l.end
			l.fail(js.copyOnce(ctx, l))
			if l.end == before || !l.isVerified {
				return
			}
		}
	})
}

func (js *jetStreamSource) copyOnce(ctx context.Context, l *copiedLog) error {
	t := l.topic
	found, next, err := js.read(ctx, l, offsetrange.Range{From: l.position(), To: l.source().end})
	if err != nil {
		return err
	}
	gaps := gapsBetween(nil, found, offsetrange.Range{From: l.position(), To: next})
	start, err := js.checkGaps(ctx, t, gaps)
	if err != nil {
		return err
	}
	if gaps.CountIn(start, next) > 0 && t.local.Exact != setting.Exact {
		return nil // the next check makes the copy exact
	}
	err = t.target.write(ctx, l, func(w *restorelog.Writer) error {
		if err := addMessages(ctx, w, found); err != nil {
			return err
		}
		return w.Fill(ctx, next)
	})
	if t.source.stream.IsLog() {
		t.overtaken += gaps.CountBelow(min(start, l.end))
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
