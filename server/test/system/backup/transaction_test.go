package backup

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func TestBackupAndCopyHaveOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"cleanup=delete", "cleanup=compact", "storage=archive"} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			source, target := harness.Start(t, "--kafka", "127.0.0.1:0"), harness.Start(t)
			from, to, dir := connect(t, source.Client), connect(t, target.Client), t.TempDir()
			backUp := func(records int) {
				t.Helper()
				if got := from.summary("trunkline backup --verify " + dir); got.Records != records || len(got.Notes)+len(got.Missed) > 0 {
					t.Errorf("got %+v, want %d records", got, records)
				}
			}
			clean := func() {
				if setting == "cleanup=compact" {
					from.run("trunkline topic compact t", 0)
				}
			}
			from.run("trunkline topic create t --set "+setting, 0)
			w := kafkaconn.NewTransactor(t, source.Kafka, "w").Write("t", "aborted").Abort()
			clean() // before the first pass, holes cause a complete copy
			backUp(0)
			w.Write("t", "a").Commit().Write("t", "a", "aborted").Abort()
			backUp(1)
			clean()
			backUp(0)
			w.Write("t", "b").Commit().Write("t", "aborted")
			source.Kill()
			source.Restart()
			from = connect(t, source.Client)
			from.run("trunkline pub t --key c c && trunkline transaction abort w", 0)
			backUp(2)
			from.run("grep -r aborted "+dir, 1)

			if got := to.summary("trunkline restore " + dir); got.Records != 3 {
				t.Errorf("restored %+v", got)
			}
			from.run("trunkline topic copy t copy && trunkline sub copy@earliest --exit | xargs echo :", 0, ": a b c")
			for _, group := range []string{"before", "after"} {
				to.equals(from, "t")
				to.run("trunkline sub t --exit --group "+group+" | xargs echo :", 0, ": a b c")
				to.run("trunkline group lag --json "+group, 0, `"lag":0`)
				to.run("trunkline topic info t --json && trunkline get t@-1 --json", 0, `"hidden":9`, `"value":"c"`)
				target.Kill()
				target.Restart()
				to = connect(t, target.Client)
			}
		})
	}
}

func TestBackupWaitsOnlyForEarlierTransactions(t *testing.T) {
	t.Parallel()
	source := harness.Start(t, "--kafka", "127.0.0.1:0")
	from, dir := connect(t, source.Client), t.TempDir()
	from.run("trunkline topic create plain && trunkline topic create table --set cleanup=compact", 0)
	early := kafkaconn.NewTransactor(t, source.Kafka, "early").Write("plain", "early").Write("table", "early")
	from.run("trunkline pub plain after && trunkline backup --wait 3s "+dir, 1, "open transaction at offset 0", "transaction abort")
	info, err := from.TopicInfo(patient(t), "table")
	must(t, err)
	if got := source.Dial().Ask("BACKUP READ " + info.ID + " 0 0"); !strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE") {
		t.Error(got)
	}

	cmd := exec.CommandContext(patient(t), harness.Binary("trunkline"), "backup", dir, "-s", source.Client)
	cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+t.TempDir())
	warnings, err := cmd.StderrPipe()
	must(t, err)
	must(t, cmd.Start())
	if line, _ := bufio.NewReader(warnings).ReadString('\n'); !strings.Contains(line, "open transaction") {
		t.Error(line)
	}
	kafkaconn.NewTransactor(t, source.Kafka, "late").Write("plain", "late").Write("table", "late")
	early.Commit()
	must(t, cmd.Wait())
	to := connect(t, harness.Start(t).Client)
	to.run("trunkline restore "+dir, 0, "3 records")
	to.equals(from, "plain", "table")
	from.run("trunkline topic copy plain part", 0, "may lack the records from plain/0@2 on")
}
