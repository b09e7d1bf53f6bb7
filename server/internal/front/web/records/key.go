package records

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// ChangeKey puts or deletes a key of a key-value store, and waits for the outcome.
func (l *Log) ChangeKey(ctx context.Context, client *service.Client, c natsbucket.Change) (none natsbucket.Receipt, _ *errcode.Error) {
	subject, err := c.Subject()
	if err != nil {
		return none, err
	}
	if c.IsDelete && c.Expected == nil {
		_, err = service.DoStep(ctx, client, request.GetKey{Bucket: c.Bucket, Key: c.Key})
		if err != nil && err.Code != errcode.NotAllowed { // a deletion needs only the permission to publish
			return none, err
		}
	}
	m := Message{Topic: subject, Value: c.Value}
	for _, h := range c.Headers() {
		m.Headers = append(m.Headers, h[0]+": "+h[1])
	}
	stored, err := l.Publish(ctx, client, m)
	switch {
	case err == nil:
		return c.Receipt(stored.Offset), nil
	case err.Code == errcode.UnknownTopic, err.Code == errcode.NotSupported && !client.IsStored([]byte(subject)):
		bucket := natsbucket.Keys(c.Bucket)
		if t, err := service.DoStep(ctx, client, request.TopicInfo{Name: bucket.Topic}); err == nil && t.IsKept {
			return none, natsbucket.Kept(bucket)
		}
		return none, natsbucket.Unknown(bucket)
	case err.Code == errcode.ExpectationFailed && c.Expected != nil:
		return none, errcode.New(err.Code, fmt.Sprintf("the key %s has changed, and is not at revision %d", c.Key, *c.Expected),
			"nothing was stored; read the current value, and try again")
	}
	return none, err
}
