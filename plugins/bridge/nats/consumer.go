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
	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// codeAckLimit is JetStream's error for a consumer whose max_ack_pending exceeds the limit of the server or account.
const codeAckLimit = 10121

// apiPrefix begins the subjects of JetStream's API.
func apiPrefix(c *bridge.Config) string {
	if c.Domain == "" {
		return "$JS.API."
	}
	return "$JS." + c.Domain + ".API."
}

func newJetStream(nc *natsgo.Conn, c *bridge.Config) (jetstream.JetStream, error) {
	if c.Domain == "" {
		return jetstream.New(nc)
	}
	return jetstream.NewWithDomain(nc, c.Domain)
}

// open finds the stream and its consumer, and creates the consumer if it does not exist.
func (s *streamSession) open(ctx context.Context, name string, restored []string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*callTimeout)
	defer cancel()
	js, err := newJetStream(s.nc, &s.bridge.config)
	if err != nil {
		return err
	}
	if s.stream, err = js.Stream(ctx, s.in.Stream); errors.Is(err, jetstream.ErrStreamNotFound) {
		return errors.Join(fmt.Errorf("stream %s does not exist on the NATS server; create it, or correct its name or the bridge's domain", s.in.Stream),
			s.storeFirstStart(ctx, time.Now()))
	} else if err != nil {
		return fmt.Errorf("stream %s: %w", s.in.Stream, err)
	}
	if n := s.stream.CachedInfo().Config.Metadata["trunkline.partitions"]; n != "" && n != "1" { // their sequences do not ascend
		return fmt.Errorf("stream %s is a Trunkline topic with %s partitions, which can only be exported; add the bridge to that server", s.in.Stream, n)
	}
	s.handle, err = s.stream.Consumer(ctx, name)
	if err == nil {
		err = s.dropIfAhead(ctx)
	}
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		err = s.dropFormerConsumer(ctx, slices.Concat(restored, s.states.kept))
		if err == nil {
			s.handle, err = s.create(ctx, name)
		}
	}
	if err != nil {
		return fmt.Errorf("consumer %s of stream %s: %w", name, s.in.Stream, err)
	}
	s.consumer = s.handle.CachedInfo()
	if s.consumer.Config.AckPolicy == jetstream.AckNonePolicy {
		return fmt.Errorf("consumer %s of stream %s has ack_policy none, which loses messages; name another consumer", name, s.in.Stream)
	}
	if err := s.storeFirstStart(ctx, s.consumer.Created); err != nil { // only a later consumer needs it
		s.flow.note(fmt.Errorf("store the time of the first start: %w", err))
	}
	return nil
}

// dropIfAhead deletes the consumer if its position is after the end of the stream, because it would skip new messages.
// Then it returns ErrConsumerNotFound.
func (s *streamSession) dropIfAhead(ctx context.Context) error {
	c := s.handle.CachedInfo()
	if c.Delivered.Stream <= s.stream.CachedInfo().State.LastSeq || c.Delivered.Consumer == 0 {
		return nil
	}
	info, err := s.stream.Info(ctx) // the first answer is older than the consumer's
	if err != nil || c.Delivered.Stream <= info.State.LastSeq {
		return err
	}
	cause := fmt.Errorf("the consumer has delivered message %d, but the stream has gone back to %d", c.Delivered.Stream, info.State.LastSeq)
	if s.in.Consumer != "" {
		return fmt.Errorf("%w; delete the consumer", cause)
	}
	s.flow.note(cause)
	if err := s.stream.DeleteConsumer(ctx, c.Name); err != nil {
		return err
	}
	return jetstream.ErrConsumerNotFound
}

// create creates the consumer, with the best settings that the server accepts.
func (s *streamSession) create(ctx context.Context, name string) (jetstream.Consumer, error) {
	if err := s.loadFirstStart(ctx); err != nil {
		return nil, fmt.Errorf("read the time of the first start: %w", err)
	}
	config := jetstream.ConsumerConfig{
		Durable: name, Description: "Trunkline bridge " + s.bridge.config.Name, FilterSubject: s.in.Subject, AckPolicy: jetstream.AckAllPolicy,
		AckWait: ackWait, MaxAckPending: importInFlightMax,
	}
	switch {
	case s.in.Start != bridge.StartLatest:
	case s.firstStart.IsZero():
		config.DeliverPolicy = jetstream.DeliverNewPolicy
	case s.firstStart.After(s.stream.CachedInfo().Created) || s.stream.CachedInfo().Config.Mirror != nil: // it may have older messages
		config.DeliverPolicy, config.OptStartTime = jetstream.DeliverByStartTimePolicy, &s.firstStart
	}
	for {
		consumer, err := s.stream.CreateConsumer(ctx, config)
		var refusal *jetstream.APIError
		switch {
		case !errors.As(err, &refusal):
			return consumer, err
		case refusal.ErrorCode == codeAckLimit && config.MaxAckPending != 0:
			config.MaxAckPending = 0 // the server's default
		case config.AckPolicy == jetstream.AckAllPolicy: // work queues and streams with partitions require the other policy
			config.AckPolicy = jetstream.AckExplicitPolicy
		default:
			return nil, err
		}
	}
}

// startKey is the key of the record with the first start of the import.
func (s *streamImport) startKey() string {
	c := &s.bridge.config
	return s.in.From() + " " + c.ConsumerName(s.in, "")
}

// loadFirstStart reads when an import with start: latest has first started. Without this time, each new consumer would
// skip the messages that its stream has already.
func (s *streamSession) loadFirstStart(ctx context.Context) error {
	if s.in.Start != bridge.StartLatest || !s.firstStart.IsZero() {
		return nil
	}
	c, err := s.client.NewConsumer(ctx, []string{s.bridge.config.StartsTopic() + "@earliest"}, trunkline.UntilLatest())
	if errors.Is(err, trunkline.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	defer c.Close()
	for r, err := range c.Records(ctx) {
		if err != nil {
			return err
		}
		if string(r.Key) == s.startKey() {
			s.firstStart = r.Timestamp
			break
		}
	}
	return nil
}

// storeFirstStart stores the time of the first start of an import with start: latest, unless there is one.
func (s *streamSession) storeFirstStart(ctx context.Context, at time.Time) error {
	if err := s.loadFirstStart(ctx); err != nil || s.in.Start != bridge.StartLatest || !s.firstStart.IsZero() {
		return err
	}
	topic := s.bridge.config.StartsTopic()
	if _, err := openTopic(ctx, s.client, topic, ownTopic()); err != nil {
		return err
	}
	producer, err := s.client.NewProducer() // it is closed with the client
	if err != nil {
		return err
	}
	if _, err := producer.ProduceSync(ctx, topic, &trunkline.Message{Key: []byte(s.startKey()), Value: []byte("first start"), Timestamp: at}); err != nil {
		return err
	}
	s.firstStart = at
	return nil
}
