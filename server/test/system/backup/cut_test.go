package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// The transactions overlap without a pause, so the logs never have an end at which none is open.
func TestBackupSplitsNoneOfOverlappingTransactions(t *testing.T) {
	t.Parallel()
	source := harness.Start(t, "--kafka", "127.0.0.1:0")
	from, dir := connect(t, source.Client), t.TempDir()
	from.run("trunkline topic create debits && trunkline topic create credits && trunkline topic create table --set cleanup=compact", 0)
	from.run("trunkline topic create input && seq 100000 | trunkline pub input --lines", 0)
	ids := []string{"a", "b"}
	var producers []*kafkaconn.Transactor
	for _, id := range ids {
		producers = append(producers, kafkaconn.NewTransactor(t, source.Kafka, id).Write("debits", id+"1"))
	}
	transfer := func(n int) {
		for i, id := range ids {
			producers[i].Write("credits", fmt.Sprint(id, n)).Write("table", id).Position(id, "input", int64(n)).Commit().Write("debits", fmt.Sprint(id, n+1))
		}
	}
	transfer(1)
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	load.Go(func() {
		for n := 2; ctx.Err() == nil; n++ {
			transfer(n)
		}
	})
	defer load.Wait()
	defer stop()
	const runs = 3
	for range runs {
		from.run("trunkline backup "+dir, 0)
	}
	stop()

	for run := 1; run <= runs; run++ {
		to := connect(t, harness.Start(t).Client)
		to.run(fmt.Sprint("trunkline restore ", dir, " --run ", run), 0)
		for _, id := range ids {
			count := func(topic string) string {
				return fmt.Sprintf("$(trunkline sub %s@earliest --exit | grep -c ^%s)", topic, id)
			}
			lag, err := to.GroupLag(patient(t), id)
			must(t, err)
			offset := strconv.Itoa(int(lag.Partitions[0].Offset))
			to.run("echo : "+count("debits")+" "+count("credits")+" :", 0, ": "+strings.Repeat(offset+" ", 2)+":")
		}
	}
}

func TestBackupAtACutHasTheOutputOfEachCommittedOffset(t *testing.T) {
	t.Parallel()
	source := harness.Start(t, "--kafka", "127.0.0.1:0")
	from, to, dir := connect(t, source.Client), connect(t, harness.Start(t).Client), t.TempDir()
	from.run(`trunkline request '$JS.API.STREAM.CREATE.Q' '{"name":"Q","subjects":["q"],"retention":"workqueue"}'`, 0)
	from.run("trunkline topic create out && trunkline pub in a && trunkline group create g", 0)
	kafkaconn.NewTransactor(t, source.Kafka, "first").Write("out", "first").Commit()
	var open *kafkaconn.Transactor
	atCut := intercept(t, source.Client, "BACKUP CUT", func() bool {
		open = kafkaconn.NewTransactor(t, source.Kafka, "open").Write("out", "undecided")
		from.run("trunkline pub out plain && trunkline pub q job && trunkline group seek g in/0@1", 0)
		return false
	})
	var committing sync.WaitGroup
	atRelease := intercept(t, atCut, "BACKUP RELEASE", func() bool {
		committing.Go(func() { open.Commit() })
		return false
	})
	from.run("trunkline backup "+dir+" -s "+atRelease, 0)
	committing.Wait()
	to.run("trunkline restore "+dir, 0)
	to.run("echo : $(trunkline sub out@earliest Q@earliest --exit) :", 0, ": first plain job :")
}

func TestBackupHasEachJobOrItsResult(t *testing.T) {
	t.Parallel()
	for name, results := range map[string]string{"the result is a record": "limits", "the result is the next job": "workqueue"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			source := harness.Start(t)
			from, to, dir := connect(t, source.Client), connect(t, harness.Start(t).Client), t.TempDir()
			worker := dialNATS(source)
			api(t, worker, "STREAM.CREATE.JOBS", `{"name":"JOBS","retention":"workqueue"}`)
			api(t, worker, "STREAM.CREATE.DONE", `{"name":"DONE","retention":"`+results+`"}`)
			api(t, worker, "CONSUMER.CREATE.JOBS.workers", `{"stream_name":"JOBS","config":{"durable_name":"workers","ack_policy":"explicit"}}`)
			from.run("trunkline pub JOBS job", 0)
			worker.Send("PUB $JS.API.CONSUMER.MSG.NEXT.JOBS.workers _INBOX.a 0\r\n\r\n")
			ack, _ := message(worker)
			from.run("trunkline backup "+dir+" -s "+intercept(t, source.Client, "BACKUP READ", func() bool {
				from.run("trunkline pub DONE done && trunkline request '"+ack+"' +ACK", 0)
				from.run(`trunkline request '$JS.API.STREAM.INFO.JOBS' ''`, 0, `"messages":0`)
				return false
			}), 0)
			to.run("trunkline restore "+dir, 0)
			to.run("echo : $(trunkline sub JOBS@earliest DONE@earliest --exit) :", 0, ": done :")
		})
	}
}

func TestCutDelaysTheDeletionOfFinishedJobs(t *testing.T) {
	t.Parallel()
	source := harness.Start(t)
	from := connect(t, source.Client)
	worker := dialNATS(source)
	api(t, worker, "STREAM.CREATE.JOBS", `{"name":"JOBS","retention":"workqueue"}`)
	api(t, worker, "CONSUMER.CREATE.JOBS.workers", `{"stream_name":"JOBS","config":{"durable_name":"workers","ack_policy":"explicit"}}`)
	from.run("trunkline pub JOBS job", 0)
	worker.Send("PUB $JS.API.CONSUMER.MSG.NEXT.JOBS.workers _INBOX.a 0\r\n\r\n")
	ack, _ := message(worker)
	cut, err := from.Command(patient(t), "BACKUP CUT", nil)
	must(t, err)
	var held backup.Cut
	must(t, json.Unmarshal(cut, &held))
	from.run("trunkline request '"+ack+"' +ACK", 0)
	worker.Send("PUB $JS.API.STREAM.INFO.JOBS _INBOX.a 0\r\n\r\n") // it deletes the finished jobs first
	from.run("echo : $(trunkline sub JOBS@earliest --exit) :", 0, ": job :")
	_, err = from.Command(patient(t), fmt.Sprint("BACKUP RELEASE ", held.Hold), nil)
	must(t, err)
	if _, info := message(worker); !strings.Contains(info, `"messages":0`) {
		t.Errorf("after the release, the stream is %s", info)
	}
}
