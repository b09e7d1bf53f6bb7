package backup

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestRestoreKeepsOnlyWaitingSchedules(t *testing.T) {
	t.Parallel()
	source, other := harness.Start(t), harness.Start(t)
	from, to, dir := connect(t, source.Client), connect(t, other.Client), t.TempDir()
	l := dialNATS(source)
	api(t, l, "STREAM.CREATE.S", `{"name":"S","subjects":["s.>"]}`)
	from.write("data", "Nats-Subject:s.old", "Nats-Schedule:@yearly", "Nats-Schedule-Target:s.due", "Nats-Schedule-Author:$local")
	from.run("trunkline schedule enable S && trunkline pub s.due waiting --after 2d && trunkline pub s.due stored --at 2020-01-01", 0)
	harness.Eventually(t, "the due message", func() bool { return strings.Contains(api(t, l, "STREAM.INFO.S", ""), `"last_seq":4,`) })
	from.summary("trunkline backup " + dir)
	to.run("trunkline restore "+dir, 0)
	to.run("trunkline schedule ls S --json", 0, `"waiting":1,"stuck":0`)
	to.expectMessages("0:data 1:waiting 3:stored")
}
