package backup

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/record"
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
	from.run("trunkline topic copy plain part", 1, "may lack the records from plain/0@2 on")
}

func TestRestoreHidesMarkersThatBackupDoesNotDeclare(t *testing.T) {
	t.Parallel()
	to := connect(t, harness.Start(t).Client)
	to.run("trunkline topic create model", 0)
	model, err := to.TopicInfo(patient(t), "model")
	must(t, err)
	topic, err := json.Marshal(map[string]any{"name": "t", "origin": "o", "plan": model.Plan, "logs": []backup.Log{{Start: 1, End: 5}}})
	must(t, err)
	answer, err := to.Command(patient(t), "RESTORE BEGIN 0", topic)
	must(t, err)
	var state backup.RestoreProgress
	must(t, json.Unmarshal(answer, &state))
	empty := kafkaconn.Batch("aborted").AppendEmpty(nil)
	for i, b := range []record.Batch{empty, empty, empty, kafkaconn.Batch("a"), record.Marker{Commit: true}.Batch(-1)} {
		b.SetBase(record.Offset(i))
		_, err = to.Command(patient(t), "RESTORE WRITE 0", fmt.Appendf(nil, "{\"topic\":\"t\",\"id\":%q,\"start\":1}\n%s", state.ID, b))
		must(t, err)
	}
	_, err = to.Command(patient(t), "RESTORE END 0", topic)
	must(t, err)
	to.run("trunkline topic info t --json && trunkline get t@-1 --json", 0, `"hidden":3`, `"value":"a"`)
}

func TestCommandsReportOpenTransaction(t *testing.T) {
	t.Parallel()
	server := harness.Start(t, "--kafka", "127.0.0.1:0")
	s := connect(t, server.Client)
	s.run("trunkline group create g && echo a | trunkline pub t --lines --atomic", 0, "1 record committed")
	kafkaconn.NewTransactor(t, server.Kafka, "w").Write("t", "open").Position("g", "t", 1)
	s.run("trunkline pub t b && trunkline topic info t", 0, "from t/0@2 on wait")
	s.run("trunkline topic rm t --dry-run", 0, "lost: 3,")
	s.run("trunkline topic trim t/0@2 --dry-run", 0, "lost: 1")
	s.run("! trunkline topic trim t/0@3 --dry-run", 0, "would be refused")
	s.run("! trunkline topic trim t/0@latest --dry-run", 0, "would delete 1 record and stop")
	s.run("! trunkline group rm g --yes", 0, `transaction "w"`, "transaction abort, or add --force")
	const late = "t/0@2200-01-01T00:00:00Z"
	s.run("trunkline sub --exit "+late, 1, "from t/0@2 on wait")
	s.run("trunkline group create h && trunkline group seek h "+late, 0)
	s.run("trunkline sub t --group h --exit", 1, "from t/0@2 on wait")
	s.run("! trunkline topic trim --yes "+late, 0, "only up to offset 2")
}

func TestReadingCommandsNameTheTransactionThatDelaysThem(t *testing.T) {
	t.Parallel()
	source := harness.Start(t, "--kafka", "127.0.0.1:0")
	from := connect(t, source.Client)
	from.run("trunkline topic create t --set 'subjects=s.*' && trunkline pub s.a first", 0)
	kafkaconn.NewTransactor(t, source.Kafka, "till").Write("t", "undecided")
	const note = "the records from t/0@1 on wait for an open transaction: till, which began"
	for _, command := range []string{
		"get t --until latest", "get t --until 2", "get t --where a=b", "sub t@earliest --exit --json", "sub s.a@earliest --exit",
		"sub t --group g --exit", "sub t --group t:q --ack --exit",
	} {
		from.run("trunkline "+command+" 2>&1 > /dev/null", 1, "the output is incomplete", note)
	}
	from.run("trunkline get t --until 1 && trunkline sub t@earliest --exit -c 1 && trunkline sub t/0@2 --exit", 0, "first")
	for _, command := range []string{"get t", "get s.a", "group lag g", "topic offsets t", "topic info t"} {
		from.run("trunkline "+command+" 2>&1 > /dev/null", 0, note)
	}
	const whileRunning = `cd %s; touch err; trunkline sub t 2> err & until grep till err; do sleep 0.1; done; kill $!`
	from.run(fmt.Sprintf(whileRunning, t.TempDir()), 0, note)
}

func TestStreamWithTransactionsAndRemovalsMayChangeDuringABackup(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct{ before, during, want string }{
		"limit":    {`UPDATE.t' '{"name":"t","subjects":["t","u"],"max_msgs_per_subject":1}'`, "trunkline pub t c", ": kept c :"},
		"deletion": {`MSG.DELETE.t' '{"seq":2,"no_erase":true}'`, "echo c | trunkline pub t --lines --atomic && trunkline get t", ": kept b c :"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			source := harness.Start(t, "--kafka", "127.0.0.1:0")
			from, to, dir := connect(t, source.Client), connect(t, harness.Start(t).Client), t.TempDir()
			const request = "trunkline request '$JS.API.STREAM."
			from.run(request+`CREATE.t' '{"name":"t","subjects":["t","u"]}' && trunkline pub u kept`, 0)
			kafkaconn.NewTransactor(t, source.Kafka, "w").Write("t", "a", "b").Commit().Write("t", "aborted").Abort()
			from.run(request+row.before, 0)
			from.run("trunkline backup "+dir+" -s "+intercept(t, source.Client, "BACKUP LOG", func() bool {
				from.run(row.during, 0)
				return false
			}), 0)
			to.run("trunkline restore "+dir, 0)
			to.run("echo : $(trunkline sub t@earliest --exit) :", 0, row.want)
		})
	}
}
