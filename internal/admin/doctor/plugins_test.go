package doctor

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// hashing is a broker that lists its plugins after this time.
type hashing time.Duration

func (h hashing) Ask(ctx context.Context, _ request.Admin) (any, error) {
	return answer.Plugins{}, backoff.Sleep(ctx, time.Duration(h))
}

func TestComparePluginsWaitsForTheFirstListAndWarnsWithoutOne(t *testing.T) {
	for delay, warns := range map[time.Duration]bool{2 * Patience: false, time.Hour: true} {
		synctest.Test(t, func(t *testing.T) {
			d := Report{source: hashing(delay), members: []answer.ClusterBroker{member(1, "a", answer.StateRunning), member(2, "b", answer.StateRunning)}}
			d.comparePlugins(t.Context())
			if (len(d.findings) > 0) != warns {
				t.Errorf("after %s: %+v", delay, d.findings)
			}
		})
	}
}
