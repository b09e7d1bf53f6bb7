package replication

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

func TestBalanceTimerIsDueAfterAnUninterruptedWait(t *testing.T) {
	var none replica.Incarnation
	first := replica.Incarnation{Broker: 1, Number: 1}
	restarted := replica.Incarnation{Broker: 1, Number: 2}
	type step struct {
		second    int64
		preferred replica.Incarnation
		isDue     bool
	}
	for name, steps := range map[string][]step{
		"already balanced": {{0, none, false}, {60, none, false}},
		"repeated attempt": {{0, first, false}, {30, first, false}, {31, first, true}, {32, first, false}, {62, first, true}},
		"left the ISR":     {{0, first, false}, {10, none, false}, {11, first, false}, {31, first, false}, {42, first, true}},
		"restarted":        {{0, first, false}, {31, restarted, false}, {62, restarted, true}},
	} {
		var timer balanceTimer
		for _, s := range steps {
			if got := timer.observe(s.preferred, time.Unix(s.second, 0)); got != s.isDue {
				t.Errorf("%s: due is %v after %d s", name, got, s.second)
			}
		}
	}
}
