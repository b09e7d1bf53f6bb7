package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestStageStoresAWholeBatchOrNothing(t *testing.T) {
	for name, row := range map[string]struct{ user, first, want string }{
		"complete":                  {"alice", "", "[a b]"},
		"committed by another user": {"bob", "", "[]"},
		"failed expectation":        {"alice", "Nats-Expected-Last-Sequence=5", "[]"},
		"refused message":           {"alice", "Nats-Expected-Stream=u", "[]"},
	} {
		f := withTopics(t, `t subjects=s.* {"allow_atomic":true}`)
		stage := func(c *Client, text string) *AtomicBatch {
			c.SetDialect(Dialect{Library: true})
			addr := f.address("s.a")
			route, err := c.Resolve(addr.Topic)
			f.must(err)
			batch, _ := route.Stage(t.Context(), addr, messageTo(addr, text+" Nats-Batch-Id=1"))
			return batch
		}
		stage(f.allow("all"), "a Nats-Batch-Sequence=1 "+row.first)
		if batch := stage(f.svc.NewClient(row.user, nil), "b Nats-Batch-Sequence=2 Nats-Batch-Commit=1"); batch != nil {
			done := make(commitlog.Outcomes, 2)
			batch.Publish(nil, done)
			if o := <-done; o.Err == nil {
				expect(t, name+": acknowledged offset", o.Base, 1)
			}
		}
		expect(t, name, f.read("t"), row.want)
	}
}
