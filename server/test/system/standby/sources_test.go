package standby

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestSourcesContinueExactlyAcrossSwitchovers(t *testing.T) {
	p := start(t)
	p.atPrimary("seq 3 | trunkline pub t --lines")
	scenario.DeclareStream(t, p.primary, "CREATE", "ALL", `"sources":[{"name":"t"}]`)
	scenario.DeclareStream(t, p.primary, "CREATE", "JOBS", `"sources":[{"name":"ALL"}],"max_msgs":2,"discard":"new"`)
	scenario.AwaitSourced(t, p.primary, "ALL", "1 2 3")
	scenario.AwaitStream(t, p.primary, "JOBS", `"messages":2,`)
	scenario.API(t, p.primary, "STREAM.PURGE.ALL", `{"seq":2}`)
	p.link()
	p.atPrimary("trunkline pub t 4")
	scenario.AwaitStream(t, p.standby, "ALL", "inactive", `"last_seq":4,`)
	p.atPrimary("trunkline pub t 5")
	p.run("trunkline mirror switchover primary; trunkline pub t 6")
	scenario.AwaitSourced(t, p.standby, "ALL", "2 3 4 5 6")
	scenario.AwaitStream(t, p.primary, "ALL", "inactive", `"last_seq":6,`)
	p.atPrimary("trunkline mirror switchover standby; trunkline pub t 7")
	scenario.AwaitSourced(t, p.primary, "ALL", "2 3 4 5 6 7")
	scenario.DeclareStream(t, p.primary, "UPDATE", "JOBS", `"sources":[{"name":"ALL"}]`)
	scenario.AwaitSourced(t, p.primary, "JOBS", "1 2 3 4 5 6 7")
	p.run("trunkline mirror switchover primary; trunkline pub t 8")
	scenario.AwaitSourced(t, p.standby, "JOBS", "1 2 3 4 5 6 7 8")
	p.atPrimary("trunkline mirror switchover standby; trunkline pub t 9")
	scenario.AwaitSourced(t, p.primary, "JOBS", "1 2 3 4 5 6 7 8 9")
}
