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

func TestScheduleCommandsExplainMistakes(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	c := connect(t, s.Client)
	api(t, dialNATS(s), "STREAM.CREATE.I", `{"name":"I","subjects":["i"],"retention":"interest"}`)
	c.run("trunkline schedule enable I && trunkline pub i x --after 1h", 1, "I is an interest stream")
	c.run("trunkline topic create plain && trunkline schedule enable plain", 1, "records no subjects")
	c.run("trunkline topic create wide --partitions 2 && trunkline schedule enable wide", 1, "has 2 partitions")
	c.run("trunkline topic create S --set 'subjects=s.>' && trunkline schedule enable S", 1, "default retention of 7d")
	c.run("trunkline topic alter S --set retention.time=8d && trunkline schedule enable S", 0)
	c.run("trunkline pub s.a x --after 30d", 2, "would remove the schedule after 8d")
	c.run("trunkline pub s.a x --after 1h --schedule mine", 1, "later.NAME.s.a")
	c.run("trunkline pub s.a x --after 2h -H Nats-Msg-Id:k --count 2", 0, "the time of the first attempt")
	c.run("trunkline pub s.first x --after 1h >/dev/null && trunkline schedule ls S | head -2", 0, "s.first")
}

func TestTopicCopyRefusesWaitingSchedules(t *testing.T) {
	t.Parallel()
	c, other := connect(t, harness.Start(t).Client), harness.Start(t).Client
	c.run("trunkline schedule enable S 's.>' && trunkline pub s.a x --after 1h --schedule later.1.s.a", 0)
	c.run("trunkline topic copy S S --to "+other, 1, "S has waiting schedules", "backup and restore")
	c.run("trunkline topic info S -s "+other, 5)
	c.run("trunkline schedule cancel S later.1.s.a && trunkline topic copy S S --to "+other, 0, "copied S to S")
}
