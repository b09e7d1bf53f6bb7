package backup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func TestExportedAndAdoptedLogHasOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	source, target := harness.Start(t, "--kafka", "127.0.0.1:0"), harness.Start(t)
	from, to := connect(t, source.Client), connect(t, target.Client)
	from.run("trunkline topic create t", 0)
	kafkaconn.NewTransactor(t, source.Kafka, "w").Write("t", "a", "b").Commit().Write("t", "aborted")
	source.Term()
	exported := target.Data + "/adopt/t-0"
	export := "trunkline log export " + source.Data + "/logs/t-0 --to " + exported
	from.run(export, 1, "open transaction at offset 3")
	source.Restart()
	from = connect(t, source.Client)
	from.run("trunkline transaction abort w", 0)
	harness.Eventually(t, "the marker is written", func() bool {
		at, err := from.Offsets(patient(t), "t/0@latest")
		return err == nil && at[0].Offset == 5
	})
	source.Term()
	from.run(export+" && trunkline log verify "+exported+" && trunkline log dump "+exported, 0, "control commit", "control abort")
	from.run("grep -r aborted "+exported, 1)

	must(t, os.CopyFS(target.Data+"/adopt/tx-0", os.DirFS("../integration/testdata/kafka/tx-0")))
	for topic, last := range map[string]string{"t": `"value":"b"`, "tx": "5 EUR to bert"} {
		to.run("trunkline topic create --set adopt=true "+topic, 0)
		to.run("trunkline sub "+topic+" --json --exit --group "+topic, 0, last)
		to.run("trunkline group lag --json "+topic, 0, `"lag":0`)
		to.run("trunkline get --json "+topic+"@-1", 0, last)
		to.run("trunkline request '$JS.API.STREAM.INFO."+topic+"' '{}'", 0, `"messages":2,`)
	}
}

func TestRepairThatLosesAMarkerShowsNoAbortedRecord(t *testing.T) {
	t.Parallel()
	server := harness.Start(t, "--kafka", "127.0.0.1:0")
	s := connect(t, server.Client)
	s.run("trunkline topic create t", 0)
	kafkaconn.NewTransactor(t, server.Kafka, "w").Write("t", "aborted").Abort().Write("t", "committed").Commit()
	harness.Eventually(t, "the commit has ended", func() bool { return len(s.read("t")) > 0 })
	server.Term()
	segment := filepath.Join(server.Data, "logs/t-0", kafkalog.SegmentName(0))
	batches, err := os.ReadFile(segment)
	must(t, err)
	batches[record.Batch(batches).Size()+record.HeaderBytes]++
	must(t, os.WriteFile(segment, batches, 0o600))
	aside := t.TempDir()
	log := filepath.Dir(segment)
	s.run("ls "+server.Data+"/dedup/*/0.transactions.* && trunkline log verify "+log, 1, "damaged")
	s.run("mv "+log+" "+aside+" && trunkline log repair "+aside+"/t-0 --to "+log, 0, "lost offsets 1 to 1")
	s.run("trunkline log export "+log+" --to "+aside+"/out; grep -rh aborted "+aside+"/out", 1, "markers may be lost: 1")

	server.Restart()
	s = connect(t, server.Client)
	s.run("trunkline sub t@earliest --exit | xargs echo :", 0, ": committed")
	fetch := kafkaconn.Fetch("t", 0, 0)
	fetch.IsolationLevel = 1
	got := kafkaconn.Dial(t, server.Kafka).Ask(fetch).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	if len(got.AbortedTransactions) > 0 || len(got.RecordBatches) == 0 || record.Batch(got.RecordBatches).BaseOffset() != 2 {
		t.Errorf("Kafka's consumers get %+v", got)
	}
}

func TestExportOfAStreamOmitsAbortedMessagesAndRefusesDeletedOnes(t *testing.T) {
	t.Parallel()
	server := harness.Start(t, "--kafka", "127.0.0.1:0")
	s := connect(t, server.Client)
	s.run(`trunkline request '$JS.API.STREAM.CREATE.t' '{"name":"t"}'`, 0)
	w := kafkaconn.NewTransactor(t, server.Kafka, "w")
	w.Write("t", "=first", "=cleaned").Commit().Write("t", "=aborted").Abort()
	s.run(`trunkline request '$JS.API.STREAM.MSG.DELETE.t' '{"seq":2,"no_erase":true}'`, 0, `"success":true`)
	s.run("trunkline topic compact t", 0)
	w.Write("t", "=aborted").Abort().Write("t", "=deleted", "=last").Commit()
	harness.Eventually(t, "the commit has ended", func() bool { return len(s.read("t")[0]) == 3 })
	s.run(`trunkline request '$JS.API.STREAM.MSG.DELETE.t' '{"seq":8,"no_erase":true}'`, 0, `"success":true`)
	s.run("trunkline topic create copy --set retention.time=-1 && trunkline topic copy t copy", 0)
	server.Term()
	export := func(topic string) string {
		to := t.TempDir() + "/t-0"
		return "trunkline log export " + server.Data + "/logs/" + topic + "-0 --to " + to +
			" && echo : $(grep -aohE '=(first|cleaned|aborted|deleted|last)' " + to + "/*.log | uniq) :"
	}
	s.run(export("t"), 1, "deleted messages", "trunkline topic copy")
	s.run(export("copy"), 0, ": =first =last :")
}
