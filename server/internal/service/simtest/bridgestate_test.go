package simtest

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestUserThatIsAddedAgainBeginsItsOwnImport(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, _ := startAlone(t)
		scenario.Ask(t, b, "TOPIC CREATE t", "+OK")
		var state bridging.State
		scenario.Must(t, b.Query("BRIDGE STATE t f", &state))
		begin := fmt.Sprintf(`BRIDGE STORE t {"name":"f","topic_id":%q,"import":{}}`, state.TopicID)
		scenario.Ask(t, b, "USER ADD root admin=true password=x", "DATA")
		root := loggedIn(t, b, "root x")
		for range 2 {
			wantAnswer(t, root, "USER ADD anna password=x", "anna")
			wantAnswer(t, root, "ACL ADD anna produce topic:t", "")
			anna := loggedIn(t, b, "anna x")
			wantAnswer(t, anna, begin, `"positions":[{}]`)
			wantAnswer(t, anna, begin, "PRODUCER_FENCED")
			wantAnswer(t, root, "USER DELETE anna", "+OK")
		}
		wantAnswer(t, root, "BACKUP TOPICS", `"owner":"anna (removed)"`)
	})
}
