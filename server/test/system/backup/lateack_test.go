package backup

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestLateAcknowledgementAfterARestoreFinishesOnlyItsOwnJob(t *testing.T) {
	t.Parallel()
	first, second := harness.Start(t), harness.Start(t)
	from, to := connect(t, first.Client), connect(t, second.Client)
	dir := filepath.Join(t.TempDir(), "backup")
	const pull = "PUB $JS.API.CONSUMER.MSG.NEXT.JOBS.workers _INBOX.a 0\r\n\r\n"
	worker := dialNATS(first)
	api(t, worker, "STREAM.CREATE.JOBS", `{"name":"JOBS","retention":"workqueue"}`)
	api(t, worker, "CONSUMER.CREATE.JOBS.workers", `{"stream_name":"JOBS","config":{"durable_name":"workers","ack_policy":"explicit"}}`)
	from.run("trunkline pub JOBS saved", 0)
	worker.Send(pull)
	saved, _ := message(worker)
	from.run("trunkline backup "+dir, 0)
	from.run("trunkline pub JOBS lost", 0)
	worker.Send(pull)
	lost, _ := message(worker)

	to.run("trunkline restore "+dir, 0)
	to.run("trunkline pub JOBS new", 0, "JOBS/0@1")
	worker = dialNATS(second)
	worker.Send("SUB _INBOX.b 2\r\nPUB " + lost + " _INBOX.a 4\r\n+ACK\r\nPUB " + saved + " _INBOX.b 4\r\n+ACK\r\n")
	line := worker.Read()
	for !strings.HasPrefix(line, "MSG") {
		line = worker.Read()
	}
	if !strings.HasPrefix(line, "MSG _INBOX.b ") {
		t.Fatalf("the acknowledgement of the lost job is confirmed: %s", line)
	}
	worker.Send("SUB _INBOX.c-or-refusal 3\r\nPUB " + lost + " _INBOX.c-or-refusal 4\r\n+ACK\r\n")
	for line = worker.Read(); !strings.HasPrefix(line, "MSG"); {
		line = worker.Read()
	}
	if reason := worker.Read(); !strings.Contains(reason, "its record was lost") {
		t.Errorf("the refusal is %q", reason)
	}
	worker.Send(pull)
	if _, job := message(worker); job != "new" {
		t.Errorf("the next job is %q", job)
	}
}
