package trunkline

import (
	"context"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

type (
	// TieredTopics lists the topics in the bucket of tiered storage.
	TieredTopics = answer.TieredTopics
	// TieredTopic describes the uploaded records of a topic.
	TieredTopic = answer.TieredTopic
)

// TieredTopics lists the topics that any cluster has in the bucket of the server's tier.url.
func (c *Client) TieredTopics(ctx context.Context) (*TieredTopics, error) {
	list := new(TieredTopics)
	if err := c.callJSON(ctx, "TIER LIST", list); err != nil {
		return nil, fmt.Errorf("list tiered topics: %w", err)
	}
	return list, nil
}

// AttachTopic serves a topic from that bucket, read-only. source is its name or tier id. Unless as is empty, it is the
// topic's name in this cluster. The call may be repeated.
func (c *Client) AttachTopic(ctx context.Context, source, as string) (*TieredTopic, error) {
	t, err := c.attach(ctx, "ATTACH", source, TakeoverOptions{As: as})
	if err != nil {
		return nil, fmt.Errorf("attach %s: %w", source, err)
	}
	return t, nil
}

// TakeoverOptions configure TakeOverTopic.
type TakeoverOptions struct {
	As           string // the topic's name in this cluster; empty: the same
	DiscardLocal bool   // if a log differs from the bucket or has no leader, set the local logs of all partitions aside
	Force        bool   // if the owner has not released the topic, accept the loss of the records that it has not uploaded
}

// TakeOverTopic attaches a topic, and lets this cluster write to it. Its former owner can upload no more. A topic that
// this owner has not released needs TakeoverOptions.Force. After an error, repeat the call.
func (c *Client) TakeOverTopic(ctx context.Context, source string, o TakeoverOptions) (*TieredTopic, error) {
	t, err := c.attach(ctx, "TAKEOVER", source, o)
	if err != nil {
		return nil, fmt.Errorf("take over %s: %w", source, err)
	}
	return t, nil
}

// PreviewTakeover changes nothing. The Warning of its result says what TakeOverTopic would lose or change.
func (c *Client) PreviewTakeover(ctx context.Context, source string, o TakeoverOptions) (*TieredTopic, error) {
	t, err := c.attach(ctx, "TAKEOVER", source, o, "dry_run=true")
	if err != nil {
		return nil, fmt.Errorf("take over %s: %w", source, err)
	}
	return t, nil
}

// ReleaseTopic ends the writes to a tiered topic and uploads all its records, so that another cluster can take it over
// without a loss. The topic stays attached. After an error, repeat the call, or cancel the release with TakeOverTopic.
func (c *Client) ReleaseTopic(ctx context.Context, name string) (*TieredTopic, error) {
	t, err := c.attach(ctx, "RELEASE", name, TakeoverOptions{})
	if err != nil {
		return nil, fmt.Errorf("release %s: %w", name, err)
	}
	return t, nil
}

func (c *Client) attach(ctx context.Context, word, source string, o TakeoverOptions, options ...string) (*TieredTopic, error) {
	if err := checkField("topic name", source); err != nil {
		return nil, err
	}
	text := strings.Join(append([]string{"TIER", word, source}, options...), " ")
	if o.As != "" {
		if err := checkField("topic name", o.As); err != nil {
			return nil, err
		}
		text += " as=" + o.As
	}
	if o.Force {
		text += " force=true"
	}
	if o.DiscardLocal {
		text += " discard_local=true"
	}
	t := new(TieredTopic)
	return t, c.callJSON(ctx, text, t)
}
