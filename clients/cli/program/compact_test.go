package program

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

func TestTopicCompactFailsIfABrokerLeavesDuringThePass(t *testing.T) {
	info := func(state string, unanswered int) string {
		const topic = `{"name":"t","partitions":[{"partition":0,"log_end":0,"cleaning":{"state":%q,"unanswered":%d}}]}`
		return "> TOPIC INFO t\n" + data(fmt.Sprintf(topic, state, unanswered))
	}
	for _, tc := range []struct{ before, during int }{{0, 0}, {1, 0}, {0, 1}} {
		script := named + info("idle", tc.before) + "> TOPIC COMPACT t\n< +OK t\n" + info("running", tc.during) + info("idle", 0)
		got := runWith(t, t.Context(), nil, "topic", "compact", "t", "-s", scripted.Start(t, script))
		if got.code != tc.during || strings.Contains(got.err, "may not be compacted") != (tc.during > 0) {
			t.Errorf("%+v: got %+v", tc, got)
		}
	}
}
