package trunkline

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/go/internal/resume"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// resumer continues a subscription on another connection when its own has ended. It is used by the link's reader and,
// between two links, by keepConnected.
type resumer struct {
	stream  *stream
	link    *link.Link
	tracker *resume.Tracker
	live    bool  // the subject is live, or may include live subjects
	worked  bool  // the server has accepted the subscription on the current connection
	lost    error // why the last connection ended
}

func newResumer(s *stream, addr string) *resumer {
	r := &resumer{stream: s}
	r.tracker = resume.New(addr, r)
	r.live = !r.tracker.Single()
	return r
}

// accept reports whether a record is the next one of its partition. It accepts every message without an offset.
func (r *resumer) accept(topic string, id PartitionID, o Offset, sid []byte) bool {
	if o < 0 {
		r.live = true
		return true
	}
	return r.tracker.Accept(topic, id, o, sid)
}

// attach queues the first requests of a link. The link must not have started, because its reader uses the tracker too.
func (r *resumer) attach(l *link.Link) {
	first := r.link == nil
	r.link = l
	if first {
		r.worked = r.tracker.Single()
		r.tracker.Start(time.Now())
		return
	}
	r.tracker.Lost()
	r.tracker.Resume()
}

// Request sends a request. If it cannot be sent, the link has ended.
func (r *resumer) Request(text string, answered func([]byte, error)) {
	_ = r.link.Send(text, link.Request{Done: func(a link.Answer) { answered(a.Data, a.Err) }})
}

// Later calls do on the link's reader after a pause.
func (r *resumer) Later(do func()) {
	l := r.link
	time.AfterFunc(r.stream.client.opt.Backoff.Max, func() { // if the link has ended meanwhile, Send fails
		_ = l.Send("PING", link.Request{Ping: true, Done: func(a link.Answer) {
			if a.Err == nil {
				do()
			}
		}})
	})
}

// Offline reports partitions that are offline, in the same form as the server does for wildcards.
func (r *resumer) Offline(err error, count int) {
	what := err.Error()
	if server, ok := errors.AsType[*ServerError](err); ok {
		what = server.What()
	}
	if count > 1 {
		what += fmt.Sprintf(" (and %d more of its topic)", count-1)
	}
	r.stream.report(&ServerError{Code: errcode.StorageUnavailable, Async: true,
		Text: "SUB " + r.tracker.Subject() + ": " + what + "; the subscription reads the missing records when the partition returns"})
}

// Subscribed handles the answer to the main SUB on a new link.
func (r *resumer) Subscribed(err error) {
	if r.worked = err == nil; err != nil {
		r.Refused(err)
	}
}

// Refused ends the link after a failed request. A temporary failure is retried on another link. Any other failure ends
// the subscription.
func (r *resumer) Refused(err error) {
	server, ok := errors.AsType[*ServerError](err)
	switch {
	case !ok: // the link has ended
	case server.Retriable():
		r.link.Fail(server)
	default:
		r.link.Fail(&finalError{server})
	}
}

// Restart ends the link, so that keepConnected opens another one.
func (r *resumer) Restart(err error) { r.link.Fail(err) }

// Gap reports records that were removed while there was no connection.
func (r *resumer) Gap(topic string, id PartitionID, from, to Offset) {
	r.stream.report(&GapError{Topic: topic, Partition: id, From: from, To: to})
}

// Deleted reports a topic that was deleted while there was no connection.
func (r *resumer) Deleted(topic string) {
	r.stream.report(&ServerError{Code: errcode.TopicDeleted, Async: true, Text: "SUB " + r.tracker.Subject() + ": topic " + topic +
		" was deleted meanwhile; the subscription continues with the next one of that name"})
}

// isRevoked reports whether a NOT_ALLOWED ends the subscription. One with wildcards may lose only a topic. The error has no
// field for that, but names the resource.
func (r *resumer) isRevoked(err error) bool {
	server, ok := errors.AsType[*ServerError](err)
	return !strings.ContainsAny(r.tracker.Subject(), "*>") || ok && strings.HasSuffix(server.What(), " topic:"+r.tracker.Subject())
}

// finalError is an error after which the subscription is not resumed.
type finalError struct{ err error }

func (e *finalError) Error() string { return e.err.Error() }
func (e *finalError) Unwrap() error { return e.err }

// keepConnected replaces each connection that has ended, until the stream is closed or a failure is final.
func (s *stream) keepConnected() {
	r := s.resumer
	ctx, cancel := link.Until(context.Background(), s.stop)
	defer cancel()
	for failures := 0; ; {
		s.link.Wait() // s.link changes only here
		if r.worked {
			failures = 0
		}
		r.worked = false
		failures++
		if final, ok := errors.AsType[*finalError](r.lost); ok {
			s.finish(final.err)
			return
		}
		if err := r.reconnect(ctx, failures); err != nil {
			s.finish(err)
			return
		}
	}
}

// reconnect opens a new link after a number of failures in a row, and subscribes on it.
func (r *resumer) reconnect(ctx context.Context, failures int) error {
	s := r.stream
	if s.halted.Load() {
		return ErrClosed
	}
	if failures > 1 {
		if err := s.client.opt.Backoff.Wait(ctx, failures-1); err != nil {
			return err
		}
	}
	conn, parser, where, err := s.dialer.Connect(ctx)
	if err != nil {
		return err
	}
	if r.live {
		s.report(&GapError{Topic: r.tracker.Subject(), Partition: -1, From: -1, To: -1,
			Err: errors.New("messages of live subjects may have been missed while there was no connection")})
	}
	return s.open(conn, parser, where)
}
