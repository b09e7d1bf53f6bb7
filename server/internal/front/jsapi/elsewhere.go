package jsapi

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// Peers reaches the other brokers.
type Peers interface {
	// PassToGroups sends a message to the broker that runs its stream. It returns false if that broker cannot be reached.
	PassToGroups(broker int32, m *jetstream.Message) bool
	// FlushToGroups returns when a broker has received the messages that were passed on, or ctx has ended.
	FlushToGroups(ctx context.Context, broker int32)
}

// coordinators sends requests of the API to the brokers that run the streams, as the user of one client.
type coordinators struct {
	api      *API
	client   *service.Client
	failures map[int32]*streams.Fault // by broker
}

// ownInbox begins the reply subjects of these requests, which do not count as calls of the API.
const ownInbox = "_INBOX.overview."

// askTime limits the wait for one answer of another broker.
const askTime = 3 * time.Second

// consumers returns the consumers of a stream. A broker that has failed is not asked again.
func (c *coordinators) consumers(ctx context.Context, broker int32, stream string) (all []streams.ConsumerInfo, _ *streams.Fault) {
	for c.failures[broker] == nil {
		var got struct {
			Error *streams.Fault `json:"error"`
			consumerPage
		}
		err := c.ask(ctx, broker,
			&jetstream.Message{Subject: []byte(apiPrefix + "CONSUMER.LIST." + stream), Payload: fmt.Appendf(nil, `{"offset":%d}`, len(all))}, &got)
		switch {
		case err != nil:
			c.noteFailure(broker, streams.Unavailable(err))
		case got.Error.IsOffline(): // only this stream has failed
			return nil, got.Error
		case got.Error != nil && got.Error.ErrCode != streams.ErrNoStream.ErrCode:
			c.noteFailure(broker, got.Error)
		default:
			all = append(all, got.Consumers...)
			if len(all) >= got.Total || len(got.Consumers) == 0 {
				return all, nil
			}
		}
	}
	return nil, c.failures[broker]
}

func (c *coordinators) noteFailure(broker int32, fault *streams.Fault) {
	if c.failures == nil {
		c.failures = make(map[int32]*streams.Fault)
	}
	c.failures[broker] = fault
}

// answers receives the first message of an inbox.
type answers chan []byte

// Deliver implements live.Subscriber.
func (a answers) Deliver(m *live.Message) bool {
	select {
	case a <- bytes.Clone(m.Payload):
	default:
	}
	return true
}

// ask sends a request and decodes the answer.
func (c *coordinators) ask(ctx context.Context, broker int32, m *jetstream.Message, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	inbox, got := ownInbox+rand.Text(), make(answers, 1)
	defer c.api.service.Listen(inbox, got)()
	if m.Reply, m.User = []byte(inbox), c.client.Owner(); !c.api.peers.PassToGroups(broker, m) {
		return errors.New("no running broker has the consumer groups")
	}
	select {
	case text := <-got:
		return json.Unmarshal(text, answer)
	case <-ctx.Done():
		return fmt.Errorf("wait for broker %d: %w", broker, ctx.Err())
	}
}
