package nats

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// JetStream's errors for a message that exceeds a limit of its stream.
const (
	codeMessageTooLarge = 10054
	codeHeaderTooLarge  = 10097
	textTooLarge        = "message too large" // its code is that of every failure of the store
)

var (
	errNoStream = errors.New("no stream of the NATS server has this subject")
	errNoAck    = errors.New("the reply is not an acknowledgement of a stream")
	// errSuspect is the outcome of a record that was in flight when the NATS server refused one.
	errSuspect = errors.New("the record may have been refused")
	// errGivenUp is the outcome of a record that is a dead letter already.
	errGivenUp = errors.New("the record was given up")
)

// ackError returns why JetStream has not stored a message, or nil. It returns errNoAck for the reply of another
// subscriber.
func ackError(m *natsgo.Msg) error {
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		return errNoStream
	}
	if isPlainAck(m.Data) {
		return nil
	}
	var answer struct {
		Stream string              `json:"stream"`
		Seq    uint64              `json:"seq"`
		Error  *jetstream.APIError `json:"error"`
	}
	switch err := json.Unmarshal(m.Data, &answer); {
	case err == nil && answer.Error == nil && answer.Stream != "" && answer.Seq > 0:
		return nil
	case err != nil || answer.Error == nil || answer.Error.Code == 0 || answer.Error.Description == "":
		return errNoAck
	}
	err := fmt.Errorf("stream refuses the message: %s", answer.Error.Description)
	if code := answer.Error.ErrorCode; code == codeMessageTooLarge || code == codeHeaderTooLarge || answer.Error.Description == textTooLarge {
		return permanentError{err}
	}
	return err
}

// isPlainAck recognizes the usual acknowledgement, {"stream":"S","seq":1}, without the cost of a JSON decoder.
func isPlainAck(data []byte) bool {
	rest, isObject := bytes.CutPrefix(data, []byte(`{"stream":"`))
	name, rest, _ := bytes.Cut(rest, []byte(`"`))
	rest, hasSeq := bytes.CutPrefix(rest, []byte(`,"seq":`))
	rest = bytes.TrimLeft(rest, " ")
	return isObject && hasSeq && len(name) > 0 && len(rest) > 1 && rest[0] != '0' && string(bytes.TrimLeft(rest, "0123456789")) == "}"
}

// send publishes s.message. It returns a permanentError if NATS cannot carry it.
func (s *exportSession) send() error {
	err := s.nc.PublishMsg(&s.message)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, natsgo.ErrMaxPayload):
		return permanentError{fmt.Errorf("with its headers it exceeds the NATS server's max_payload of %d bytes", s.nc.MaxPayload())}
	case errors.Is(err, natsgo.ErrBadSubject), errors.Is(err, natsgo.ErrBadHeaderMsg):
		return permanentError{err}
	}
	return err
}

// sendAlone publishes s.message and waits for its outcome, so that no later record passes a refused one.
func (s *exportSession) sendAlone(ctx context.Context, v bridge.Values) error {
	if s.out.JetStream {
		s.message.Reply = s.nc.NewInbox()
		return s.explain(ctx, s.request(ctx), v)
	}
	if err := s.send(); err != nil {
		return err
	}
	return s.explain(ctx, flush(ctx, s.nc), v)
}

// request publishes s.message and waits for the answer of a stream.
func (s *exportSession) request(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	sub, err := s.nc.SubscribeSync(s.message.Reply)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Unsubscribe() }() // it also ends with the connection
	if err := s.send(); err != nil {
		return err
	}
	for {
		m, err := sub.NextMsgWithContext(ctx)
		if errors.Is(err, natsgo.ErrNoResponders) {
			return errNoStream
		}
		if err != nil {
			return err
		}
		if err := ackError(m); !errors.Is(err, errNoAck) {
			s.duplicates.ack = m.Data
			return err
		}
	}
}

// explain returns the cause of a failure of s.message, as a permanentError if it lies in the record.
func (s *exportSession) explain(ctx context.Context, err error, v bridge.Values) error {
	switch last := s.nc.LastError(); {
	case err == nil:
		return nil
	case isLineTooLong(last):
		return permanentError{fmt.Errorf("its subject of %d bytes exceeds the NATS server's max_control_line", len(s.message.Subject))}
	case last != nil:
		return last
	case !s.out.JetStream || !errors.Is(err, errNoStream) && !errors.Is(err, context.DeadlineExceeded):
		return err
	}
	switch own := s.findStream(ctx, s.message.Subject); {
	case own == nil:
		return errors.New("the stream of this subject does not answer")
	case !errors.Is(own, jetstream.ErrStreamNotFound):
		return err
	}
	// A stream for other keys shows that the key is wrong. Without one, the stream may not be created yet.
	if pattern := s.subject.Pattern(v); pattern != s.message.Subject && s.findStream(ctx, pattern) == nil {
		return permanentError{fmt.Errorf("no stream of the NATS server has the subject %s", s.message.Subject)}
	}
	return fmt.Errorf("%w; create one, or leave jetstream out", errNoStream)
}

// findStream returns nil if the subjects of a stream overlap with a pattern.
func (s *exportSession) findStream(ctx context.Context, pattern string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	js, err := newJetStream(s.nc, &s.bridge.config)
	if err == nil {
		_, err = js.StreamNameBySubject(ctx, pattern)
	}
	return err
}

// isLineTooLong recognizes the error with which a NATS server closes the connection. nats.go has no value for it.
func isLineTooLong(err error) bool {
	return err != nil && strings.Contains(strings.ToLower(err.Error()), "maximum control line")
}

// remember notes the outcomes of the records that remain in flight at the end of a session. The next session then
// repeats no stored record, and publishes the suspects one at a time.
func (s *exportSession) remember() {
	if len(s.outcomes) > exportInFlightMax { // another process has continued, or the position was moved
		clear(s.outcomes)
	}
	refused := !s.nc.IsClosed() || isLineTooLong(s.nc.LastError())
	s.ring.each(func(m *published, done bool) {
		switch _, known := s.outcomes[m.id]; {
		case m.id == "":
		case done && m.bytes < 0:
			s.outcomes[m.id] = errGivenUp
		case done:
			s.outcomes[m.id] = nil
		case refused && !known:
			s.outcomes[m.id] = errSuspect
		}
	})
}
