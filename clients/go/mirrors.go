package trunkline

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// promotePause separates the requests of one promotion.
const promotePause = 200 * time.Millisecond

type (
	// Mirror describes the progress of a copy from a Kafka cluster, from JetStream or from another Trunkline cluster.
	Mirror = answer.Mirror
	// MirrorTopic describes one topic or stream of a Mirror.
	MirrorTopic = answer.MirrorTopic
	// Promotion is the result of PromoteMirror.
	Promotion = answer.Promotion
)

// Mirrors lists the mirrors of the cluster.
func (c *Client) Mirrors(ctx context.Context) ([]Mirror, error) {
	var list answer.Mirrors
	if err := c.callJSON(ctx, "MIRROR LIST", &list); err != nil {
		return nil, fmt.Errorf("list mirrors: %w", err)
	}
	return list.Mirrors, nil
}

// MirrorInfo describes one mirror. It returns ErrNotFound if the mirror does not exist.
func (c *Client) MirrorInfo(ctx context.Context, name string) (*Mirror, error) {
	if err := checkField("mirror name", name); err != nil {
		return nil, err
	}
	m := new(Mirror)
	if err := c.callJSON(ctx, "MIRROR INFO "+name, m); err != nil {
		return nil, fmt.Errorf("mirror %s: %w", name, err)
	}
	return m, nil
}

// ResumeMirror lets a mirror with the option trunkline follow its source as it is now, after a restore or a metadata
// recovery of the source has stopped the mirror. Copied groups and users may be replaced by an older state.
func (c *Client) ResumeMirror(ctx context.Context, name string) error {
	if err := checkField("mirror name", name); err != nil {
		return err
	}
	if _, _, err := c.ask(ctx, "MIRROR RESUME "+name); err != nil {
		return fmt.Errorf("resume mirror %s: %w", name, err)
	}
	return nil
}

// PromoteOptions configure PromoteMirror.
type PromoteOptions struct {
	Topics []string // patterns in which * matches any characters; empty: all topics
	Force  bool     // promote the copies as they are, even if records or refused topics may be missing
	// Waiting, unless it is nil, is called every few seconds with the reasons for which the promotion still waits. If it
	// returns an error, the promotion stops with that error.
	Waiting func(reasons []string) error
}

// PromoteMirror waits until the copies of a mirror are complete, and makes them writable. Even with an error, the result
// has the topics and warnings that were reported so far. If ctx ends, the request in flight may still promote topics. The
// call may be repeated.
func (c *Client) PromoteMirror(ctx context.Context, name string, o PromoteOptions) (Promotion, error) {
	result := Promotion{Mirror: name, Promoted: []string{}}
	if err := checkField("mirror name", name); err != nil {
		return result, err
	}
	text := "MIRROR PROMOTE " + name
	for _, topic := range o.Topics {
		if err := checkField("topic name", topic); err != nil {
			return result, err
		}
		if strings.Contains(topic, "=") { // the server would read it as an option
			return result, invalid("topic name %q contains =", topic)
		}
		text += " " + topic
	}
	if o.Force {
		text += " force=true"
	}
	if err := c.promote(ctx, text, o.Waiting, &result); err != nil {
		return result, fmt.Errorf("promote mirror %s: %w", name, err)
	}
	return result, nil
}

func (c *Client) promote(ctx context.Context, text string, waiting func([]string) error, result *Promotion) error {
	warned := make(map[string]bool)
	for begin := time.Now(); ; {
		var last Promotion
		if err := c.callJSON(ctx, fmt.Sprintf("%s waited=%dms", text, time.Since(begin).Milliseconds()), &last); err != nil {
			return err
		}
		result.Promoted = last.Promoted
		result.Waiting = last.Waiting
		for _, warning := range last.Warnings {
			if !warned[warning] {
				warned[warning] = true
				result.Warnings = append(result.Warnings, warning)
			}
		}
		if len(last.Waiting) == 0 {
			return nil
		}
		if waiting != nil {
			if err := waiting(last.Waiting); err != nil {
				return err
			}
		}
		if err := backoff.Sleep(ctx, promotePause); err != nil {
			return err
		}
	}
}
