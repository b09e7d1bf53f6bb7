package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// table is a compacted topic. Its tombstones may go after a second, so most faults last longer.
const table = "table"

const wrongState anomaly = "wrong-state"

// state is the result of all acknowledged writes to the table.
type state struct {
	mu     sync.Mutex
	values map[string]string
	writes int
}

// write changes and deletes keys until ctx ends. It leaves each key after a while, so that no later write hides an error.
func (s *state) write(ctx context.Context, t *testing.T, client *trunkline.Client) {
	p, err := client.NewProducer()
	if err != nil {
		t.Error(err)
		return
	}
	for n := 0; pause(ctx, 25*time.Millisecond); n++ {
		m := &trunkline.Message{Key: fmt.Append(nil, "key.", n/10+rand.IntN(20))}
		if rand.IntN(2) == 0 {
			m.Value = fmt.Appendf(nil, "%d %300s", n, "")
		}
		// The Producer keeps the order, and retries each record until it is acknowledged.
		err := p.Produce(context.WithoutCancel(ctx), table, m, func(_ trunkline.Ack, err error) {
			if err != nil {
				t.Errorf("%s the Producer gave up %s: %v", clock(time.Now()), m.Key, err)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			s.values[string(m.Key)] = string(m.Value)
			s.writes++
		})
		if err != nil {
			t.Error(err)
		}
	}
	closing, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	if err := p.Close(closing); err != nil {
		t.Errorf("close the Producer of the table: %v", err)
	}
}

// check waits until every replica has one record for each key that is not deleted. The last record may be a tombstone.
func (s *state) check(t *testing.T, c *testcluster.Cluster) findings {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := findings{}
	for _, id := range c.WaitInSync(table)[0].Replicas {
		var got testcluster.Replayed
		err := testcluster.Retry(func() error {
			if got = c.Broker(id).Replay(table, 0); got.Records > len(got.State)+1 {
				return fmt.Errorf("it has %d records, %d of them tombstones, for %d keys", got.Records, got.Tombstones, len(got.State))
			}
			return got.Compare(s.values)
		})
		if err != nil || s.writes == 0 {
			found.add(wrongState, "broker %d after %d writes: %v", id, s.writes, err)
		}
		t.Logf("broker %d has %d of %d records of the table", id, got.Records, s.writes)
	}
	return found
}
