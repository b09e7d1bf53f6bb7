package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	headers "github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ttlStreamsAge is how long a session relies on what it has read about the streams.
const ttlStreamsAge = 5 * time.Second

// ttlStreams has the subjects of the NATS server's streams. A stream without allow_msg_ttl refuses a message with a
// Nats-TTL.
type ttlStreams struct {
	allowing, others []string
	expires          time.Time
}

func matchesAny(patterns []string, subject string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return address.Match(p, subject) })
}

// addTTL adds the valid Nats-TTL of a record to s.message, if the stream of its subject allows that.
func (s *exportSession) addTTL(ctx context.Context, r *trunkline.Record) error {
	i := slices.IndexFunc(r.Headers, func(h trunkline.Header) bool { return h.Name == headers.TTLHeader })
	if i < 0 {
		return nil
	}
	stored := record.Record{Headers: []record.Header{{Key: []byte(headers.TTLHeader), Value: r.Headers[i].Value}}}
	if headers.ReadStored(&stored, nil, headers.Allowed{TTLs: true}).TTL == 0 {
		return nil
	}
	subject := s.message.Subject
	isNew := s.out.JetStream && !matchesAny(s.ttls.allowing, subject) && !matchesAny(s.ttls.others, subject)
	if isNew || time.Now().After(s.ttls.expires) {
		err := s.readStreams(ctx)
		if err != nil {
			return err
		}
	}
	if matchesAny(s.ttls.allowing, subject) {
		s.message.Header[headers.TTLHeader] = []string{string(r.Headers[i].Value)}
	}
	return nil
}

// readStreams renews s.ttls. It has its own connection, because a denied request would end the session.
func (s *exportSession) readStreams(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	nc, err := s.bridge.connectNATS(ctx, "streams for "+s.out.Topic, func(error) { cancel() })
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := newJetStream(nc, &s.bridge.config)
	if err != nil {
		return err
	}
	s.ttls = ttlStreams{}
	list := js.ListStreams(ctx)
	for info := range list.Info() {
		if info.Config.AllowMsgTTL {
			s.ttls.allowing = append(s.ttls.allowing, info.Config.Subjects...)
		} else {
			s.ttls.others = append(s.ttls.others, info.Config.Subjects...)
		}
	}
	s.ttls.expires = time.Now().Add(ttlStreamsAge)
	err = list.Err()
	switch {
	case isDenial(nc.LastError()):
		s.flow.note(fmt.Errorf("messages are exported without their Nats-TTL: %w", nc.LastError()))
	case err == nil, errors.Is(err, natsgo.ErrNoResponders), errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount):
	case s.out.JetStream:
		return fmt.Errorf("find the streams that allow a Nats-TTL: %w", err)
	}
	if !matchesAny(s.ttls.allowing, s.message.Subject) && !matchesAny(s.ttls.others, s.message.Subject) {
		s.ttls.others = []string{">"} // some streams cannot be seen, so another request would not help
	}
	return nil
}
