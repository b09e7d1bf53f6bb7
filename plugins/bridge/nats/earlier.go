package nats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// uncommittedMax is more than an earlier version has published after its last commit: the messages in flight, and those
// of one commitPause.
const uncommittedMax = 8 * exportInFlightMax

// duplicates is the state for finding out which bridge has used a message id.
type duplicates struct {
	ack    []byte       // the stream's answer to the last sendAlone
	nc     *natsgo.Conn // apart from the session's, which a denied request would end; nil: not needed yet
	denied bool
}

func (d *duplicates) close() {
	if d.nc != nil {
		d.nc.Close()
	}
}

// sendEarly publishes s.message, which has the id of an earlier version. All bridges share such an id. If another one has
// used it, the message is published again with the id of this export.
func (s *exportSession) sendEarly(ctx context.Context, r *trunkline.Record) error {
	err := s.sendAlone(ctx, valuesOf(r))
	if err != nil {
		return err
	}
	var ack jetstream.PubAck
	err = json.Unmarshal(s.duplicates.ack, &ack)
	if err != nil || !ack.Duplicate || s.duplicates.denied {
		return err
	}
	foreign, err := s.isForeign(ctx, &ack)
	if err != nil || !foreign {
		return err
	}
	s.message.Header[headerID] = []string{s.formatID(s.topics[r.Topic], r, false)}
	return s.sendAlone(ctx, valuesOf(r))
}

// isForeign reports whether another bridge has exported a message. It returns false if the stream does not show it.
func (s *exportSession) isForeign(ctx context.Context, ack *jetstream.PubAck) (_ bool, err error) {
	d := &s.duplicates
	if d.nc == nil {
		d.nc, err = s.bridge.connectNATS(ctx, "duplicates of "+s.out.Topic, func(error) {}) // the request fails too
	}
	if err != nil {
		return false, err
	}
	m, err := s.bridge.getMessage(ctx, d.nc, ack.Stream, ack.Sequence, "")
	if err != nil && (isDenial(d.nc.LastError()) || errors.Is(err, natsgo.ErrNoResponders) || errors.Is(err, jetstream.ErrStreamNotFound)) {
		d.denied = true
		s.flow.note(fmt.Errorf("duplicates from before the upgrade count as exported by this bridge: %w", errors.Join(d.nc.LastError(), err)))
		return false, nil
	}
	return m != nil && placeOf(m.header.Get(headerPath), s.self) == "", err
}
