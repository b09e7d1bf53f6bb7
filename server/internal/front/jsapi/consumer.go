package jsapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// createConsumer answers CONSUMER.CREATE.<stream>[.<consumer>[.<filter>]] and
// CONSUMER.DURABLE.CREATE.<stream>.<consumer>. It also changes consumers.
func (c call) createConsumer(ctx context.Context) (any, *streams.Fault) {
	action, config, fault := parseConsumer(c.names, c.Payload)
	if fault != nil {
		return nil, fault
	}
	return c.streams.CreateConsumer(ctx, c.Client, c.names[0], action, config)
}

// parseConsumer parses a request to create a consumer, and checks that its subject agrees with it.
func parseConsumer(names []string, payload []byte) (action string, c streams.ConsumerConfig, _ *streams.Fault) {
	bad := func(errCode int, text string) *streams.Fault {
		return &streams.Fault{Code: 400, ErrCode: errCode, Description: text}
	}
	var ask struct {
		Stream   string          `json:"stream_name"`
		Action   string          `json:"action"`
		Config   json.RawMessage `json:"config"`
		Pedantic bool            `json:"pedantic"`
	}
	if err := json.Unmarshal(payload, &ask); err != nil {
		return "", c, streams.InvalidJSON(err)
	}
	if len(ask.Config) == 0 {
		return "", c, bad(10078, "consumer config required")
	}
	switch fault := parseConfig(ask.Config, &c, consumerHints); {
	case fault != nil:
		return "", c, fault
	case ask.Stream != names[0]:
		return "", c, errNameMismatch
	case len(names) > 1 && c.Durable != "" && c.Durable != names[1]:
		return "", c, bad(10017, "consumer name in subject does not match durable name in request")
	case len(names) == 1 && c.Durable != "" && c.Name != "" && c.Durable != c.Name:
		return "", c, bad(10132, "Consumer Durable and Name have to be equal if both are provided")
	case len(names) > 2 && strings.Join(names[2:], ".") != c.Filter:
		return "", c, bad(10131, "Consumer create request did not match filtered subject from create subject")
	case len(names) > 1:
		c.Name = names[1]
	}
	c.IsPedantic = ask.Pedantic
	return ask.Action, c, nil
}

// consumerInfo answers CONSUMER.INFO.<stream>.<consumer>.
func (c call) consumerInfo(ctx context.Context) (any, *streams.Fault) {
	return c.streams.Consumer(ctx, c.Client, c.names[0], c.names[1])
}

// consumerPage is the answer to CONSUMER.LIST.
type consumerPage struct {
	page
	Consumers []streams.ConsumerInfo `json:"consumers"`
	Others    *streams.OtherReaders  `json:"trunkline,omitempty"` // only for a mirror
}

// consumers returns the page of consumers that a request selects.
func (c call) consumers(ctx context.Context, limit int) (page, []streams.ListedConsumer, *streams.Fault) {
	var ask listRequest
	if fault := c.parse(&ask); fault != nil {
		return page{}, nil, fault
	}
	all, fault := c.streams.ListConsumers(ctx, c.Client, c.names[0])
	p, listed := cut(all, ask.Offset, limit)
	return p, listed, fault
}

// consumerNames answers CONSUMER.NAMES.<stream>.
func (c call) consumerNames(ctx context.Context) (any, *streams.Fault) {
	p, listed, fault := c.consumers(ctx, namesLimit)
	names := make([]string, len(listed))
	for i := range names {
		names[i] = listed[i].Name
	}
	return struct {
		page
		Consumers []string `json:"consumers"`
	}{p, names}, fault
}

// consumerList answers CONSUMER.LIST.<stream>.
func (c call) consumerList(ctx context.Context) (any, *streams.Fault) {
	p, listed, fault := c.consumers(ctx, listLimit)
	if fault != nil {
		return nil, fault
	}
	infos, fault := streams.DescribeConsumers(ctx, listed)
	result := consumerPage{page: p, Consumers: infos}
	if fault == nil && p.Offset == 0 && c.isFromMirror() {
		result.Others, fault = c.streams.OtherReaders(ctx, c.Client, c.names[0])
	}
	return result, fault
}

// deleteConsumer answers CONSUMER.DELETE.<stream>.<consumer>.
func (c call) deleteConsumer(ctx context.Context) (any, *streams.Fault) {
	return success{true}, c.streams.DeleteConsumer(ctx, c.Client, c.names[0], c.names[1])
}

// pauseConsumer answers CONSUMER.PAUSE.<stream>.<consumer>.
func (c call) pauseConsumer(ctx context.Context) (any, *streams.Fault) {
	var ask struct {
		Until time.Time `json:"pause_until"`
	}
	if fault := c.parse(&ask); fault != nil {
		return nil, fault
	}
	return c.streams.PauseConsumer(ctx, c.Client, c.names[0], c.names[1], ask.Until)
}

// unpinConsumer answers CONSUMER.UNPIN.<stream>.<consumer>.
func (c call) unpinConsumer(ctx context.Context) (any, *streams.Fault) {
	var ask struct {
		Group string `json:"group"`
	}
	if fault := c.parse(&ask); fault != nil {
		return nil, fault
	}
	return struct{}{}, c.streams.UnpinConsumer(ctx, c.Client, c.names[0], c.names[1], ask.Group)
}

// resetConsumer answers CONSUMER.RESET.<stream>.<consumer>.
func (c call) resetConsumer(ctx context.Context) (any, *streams.Fault) {
	var ask struct {
		Seq uint64 `json:"seq"`
	}
	if fault := c.parse(&ask); fault != nil {
		return nil, fault
	}
	return c.streams.ResetConsumer(ctx, c.Client, c.names[0], c.names[1], ask.Seq)
}

func parsePull(payload []byte) (q streams.PullRequest, err error) {
	text := bytes.TrimSpace(payload)
	if len(text) > 0 && text[0] == '{' {
		err = json.Unmarshal(text, &q)
	} else if n, bad := strconv.Atoi(string(text)); bad == nil {
		q.Batch = n
	}
	q.Batch = max(q.Batch, 1)
	if err == nil && q.Heartbeat > 0 && 2*q.Heartbeat > q.Expires {
		err = errors.New("heartbeat value too large")
	}
	return q, err
}

// next handles CONSUMER.MSG.NEXT.<stream>.<consumer>. The messages and statuses follow on the reply subject.
func (c call) next(ctx context.Context) (any, *streams.Fault) {
	if len(c.Reply) == 0 {
		return nil, nil
	}
	q, err := parsePull(c.Payload)
	if err != nil {
		return c.status("400 Bad Request - " + err.Error())
	}
	q.Reply, q.From, q.Remote = string(c.Reply), c.From, c.Remote
	switch fault := c.streams.Pull(ctx, c.Client, c.names[0], c.names[1], q); fault {
	case nil:
		return nil, nil
	case streams.ErrMoved:
		return c.status(streams.StatusMoved)
	case streams.ErrNoStream, streams.ErrNoConsumer:
		return c.status(noResponders)
	default:
		return c.status("409 " + fault.Description)
	}
}

// EndPulls ends the waiting requests for messages, before the server closes its connections.
func (s *API) EndPulls() { s.streams.EndPulls() }
