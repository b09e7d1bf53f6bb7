package backup

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestSourcesContinueAfterRestores(t *testing.T) {
	t.Parallel()
	first, second := harness.Start(t), harness.Start(t)
	from, to := connect(t, first.Client), connect(t, second.Client)
	dir := t.TempDir()
	from.run("seq 4 | trunkline pub t --lines", 0)
	scenario.DeclareStream(t, first, "CREATE", "ALL", `"sources":[{"name":"t"}],"max_msgs":3,"discard":"new"`)
	scenario.AwaitStream(t, first, "ALL", `"messages":3,`)
	scenario.API(t, first, "STREAM.PURGE.ALL", `{"seq":2}`)
	scenario.AwaitSourced(t, first, "ALL", "2 3 4")
	from.run("trunkline pub t 5", 0)
	from.summary("trunkline backup " + dir)

	to.run("trunkline restore "+dir+" && trunkline pub t 6", 0)
	scenario.DeclareStream(t, second, "UPDATE", "ALL", `"sources":[{"name":"t"}]`)
	scenario.AwaitSourced(t, second, "ALL", "2 3 4 5 6")

	// The stream waits at offset 7, while its origin goes back to offset 5 and passes offset 7 again.
	from.run("trunkline pub t lost --count 2", 0)
	scenario.DeclareStream(t, first, "UPDATE", "ALL", `"sources":[{"name":"t"}]`)
	scenario.AwaitSourced(t, first, "ALL", "2 3 4 5 lost lost")
	scenario.DeclareStream(t, first, "UPDATE", "ALL", `"subjects":["all"]`)
	from.run("trunkline topic rm t --yes && trunkline restore "+dir+" --topic t && seq 6 8 | trunkline pub t --lines", 0)
	scenario.DeclareStream(t, first, "UPDATE", "ALL", `"sources":[{"name":"t"}]`)
	scenario.AwaitSourced(t, first, "ALL", "2 3 4 5 lost lost 6 7 8")
	scenario.AwaitStream(t, first, "ALL", "the offsets 5 to 6 of t/0 were lost")

	restore := "trunkline topic rm t --yes && trunkline restore " + dir + " --topic t && trunkline pub t "
	from.run(restore+"9", 0)
	scenario.AwaitSourced(t, first, "ALL", "2 3 4 5 lost lost 6 7 8 9")
	from.run("trunkline topic rm t --yes && trunkline pub t stray", 0)
	scenario.AwaitSourced(t, first, "ALL", "2 3 4 5 lost lost 6 7 8 9 stray")
	from.run(restore+"10", 0)
	scenario.AwaitSourced(t, first, "ALL", "2 3 4 5 lost lost 6 7 8 9 stray 10")
}
