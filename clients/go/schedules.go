package trunkline

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Schedules is a part of the messages that wait for their time in a stream, in the protocol's JSON.
type Schedules = answer.Schedules

// Schedules lists up to 1,000 schedules of a stream from an offset on. Continue at the result's Next, unless that is 0.
func (c *Client) Schedules(ctx context.Context, stream string, from Offset) (*Schedules, error) {
	if err := checkField("stream", stream); err != nil {
		return nil, err
	}
	list := new(Schedules)
	if err := c.callJSON(ctx, fmt.Sprintf("SCHEDULE LIST %s %d", stream, from), list); err != nil {
		return nil, fmt.Errorf("list the schedules of %s: %w", stream, err)
	}
	return list, nil
}

// CancelSchedule removes the schedule of a subject, and reports whether there was one.
func (c *Client) CancelSchedule(ctx context.Context, stream, subject string) (bool, error) {
	if err := cmp.Or(checkField("stream", stream), checkField("subject", subject)); err != nil {
		return false, err
	}
	var result answer.Cancellation
	if err := c.callJSON(ctx, "SCHEDULE CANCEL "+stream+" "+subject, &result); err != nil {
		return false, fmt.Errorf("cancel the schedule %s: %w", subject, err)
	}
	return result.Cancelled, nil
}
