package kafkaclients

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

const (
	shareTool  = tools + "consumer.group.ShareGroupCommand "
	configTool = "kafka.admin.ConfigCommand --entity-type groups --entity-name "
	groupsTool = tools + "GroupsCommand --list"
	explicit   = " share.acknowledgement.mode=explicit"
)

// shareShell is a running testdata/ShareShell.java.
type shareShell struct {
	*testing.T
	input  io.Writer
	output *os.File
	lines  *bufio.Scanner
}

func startShareShell(t *testing.T, brokers string) *shareShell {
	cmd := kafkad.Find(t).Command(context.Background(), "testdata/ShareShell.java", brokers)
	input, err := cmd.StdinPipe()
	scenario.Must(t, err)
	output, written, err := os.Pipe()
	scenario.Must(t, err)
	t.Cleanup(func() { _ = output.Close() })
	cmd.Stdout = written
	startProgram(t, cmd)
	scenario.Must(t, written.Close())
	return &shareShell{t, input, output, bufio.NewScanner(output)}
}

// run compares the words of a command's output with a pattern.
func (j *shareShell) run(command, want string) {
	j.Helper()
	scenario.Must(j.T, j.output.SetReadDeadline(time.Now().Add(kafkad.Patience)))
	fmt.Fprintln(j.input, command)
	var lines []string
	for j.lines.Scan() && j.lines.Text() != "done" {
		lines = append(lines, j.lines.Text())
	}
	out := strings.Join(lines, "\n")
	if j.lines.Text() != "done" {
		j.Fatalf("%s has not ended: %v\n%s", command, j.lines.Err(), out)
	}
	if !harness.Matches(want, strings.Join(strings.Fields(out), " ")) {
		j.Errorf("%s:\n%s\nwant %s", command, out, want)
	}
}

func TestJavaSharesRecordsAndAdministersShareGroups(t *testing.T) {
	t.Parallel()
	s := start(t)
	j := startShareShell(t, s.Kafka)
	s.play(t, `
		$ trunkline topic create jobs > /dev/null
		$ printf 'accept\nrelease\nreject\nrenew\n' | trunkline pub jobs --lines > /dev/null 2>&1`)
	const each = "…[0:accept#1, 1:release#1, 1:release#2, 2:reject#1, 3:renew#1, 3:renew#1], at most "

	j.run(configTool+"mail --alter --add-config share.auto.offset.reset=earliest,share.record.lock.duration.ms=600000", "Completed …")
	j.run(configTool+"mail --describe", "…share.auto.offset.reset=earliest …share.record.lock.duration.ms=600000 …")
	j.run(configTool+"mail --alter --add-config share.isolation.level=read_uncommitted", "…it is always read_committed…exit 1")
	j.run("open mail jobs client.id=anna"+explicit, "…")
	j.run("work 4", each+"…")
	j.run(shareTool+"--list", "mail")
	j.run(shareTool+"--list --state", "GROUP STATE mail Stable")
	j.run(groupsTool, "GROUP TYPE PROTOCOL mail Share share")
	j.run(shareTool+"--describe --group mail --state", "… mail "+s.Kafka+" (1) Stable 1")
	j.run(shareTool+"--describe --group mail --members", "… mail … /127.0.0.1 anna 1 jobs:0")
	j.run(shareTool+"--delete --group mail", "…not EMPTY…")
	j.run("close", "") // commitSync leaves out the acknowledgements that wait in the client for its next fetch
	j.run(shareTool+"--describe --group mail --offsets", "… START-OFFSET LAG mail jobs 0 4 0")
	j.run(shareTool+"--reset-offsets --group mail --all-topics --to-datetime 2020-01-01T00:00:00.000 --execute", "… mail jobs 0 0")
	j.run(shareTool+"--describe --group mail", "… mail jobs 0 0 4")
	j.run(shareTool+"--delete-offsets --group mail --topic jobs", "… jobs Successful")
	j.run(shareTool+"--describe --group mail", "…no offset information…")
	j.run(shareTool+"--delete --group mail", "Deletion of requested share groups ('mail') was successful.")
	j.run(shareTool+"--list", "")

	s.play(t, `$ trunkline group create jobs:workers --set share=records --set ack=none --set start=earliest > /dev/null`)
	j.run("open jobs:workers jobs", "…")
	j.run("work 1", "…InvalidRequestException: …trunkline group alter jobs:workers --set ack=explicit…")
	j.run("close", "…")
	s.play(t, `$ trunkline group alter jobs:workers --set ack=explicit > /dev/null`)
	j.run(configTool+"jobs:workers --alter --add-config share.record.lock.duration.ms=600000,errors.deadletterqueue.topic.name=failed", "Completed …")
	j.run("open jobs:workers jobs share.acquire.mode=record_limit max.poll.records=1"+explicit, "…")
	j.run("work 4", each+"1 in a poll")
	j.run(shareTool+"--list", "jobs:workers")
	j.run(groupsTool, "GROUP TYPE PROTOCOL jobs:workers Share share")
	j.run(shareTool+"--describe --group jobs:workers", "… jobs:workers jobs 0 4 0")
	j.run("close", "")
	j.run(shareTool+"--delete-offsets --group jobs:workers --topic jobs", "…GROUP SEEK resets its offsets")
	j.run(shareTool+"--reset-offsets --group jobs:workers --topic jobs --to-earliest --execute", "… jobs:workers jobs 0 0")
	j.run("open jobs:workers jobs", "…")
	j.run("work 4", "…[0:accept#1, 1:release#1, 2:reject#1, 3:renew#1], at most …")
	j.run("close", "")
	j.run(shareTool+"--describe --group jobs:workers", "… jobs:workers jobs 0 4 0")
	s.play(t, `
		$ trunkline sub failed@earliest --exit
		reject`)
	j.run(shareTool+"--delete --group jobs:workers", "… was successful.")
}

func TestConfluentKafkaSharesRecords(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.play(t, `
		$ trunkline topic create jobs > /dev/null
		$ printf 'accept\nrelease\nreject\n' | trunkline pub jobs --lines > /dev/null 2>&1`)
	for _, row := range []struct{ group, mode, want string }{
		{"mail", "implicit", "0:accept#1 1:release#1 2:reject#1\n"},
		{"jobs:workers", "explicit", "0:accept#1 1:release#1 1:release#2 2:reject#1\n"},
	} {
		s.play(t, `$ trunkline group create `+row.group+` --set share=records --set ack=explicit --set ack_wait=10m --set start=earliest > /dev/null`)
		cmd := python(t, "testdata/sharer.py", s.Kafka, row.group, row.mode, "3")
		var out, errs strings.Builder
		cmd.Stdout, cmd.Stderr = &out, &errs
		scenario.Must(t, cmd.Start())
		deadline := time.AfterFunc(kafkad.Patience, func() { _ = cmd.Process.Kill() })
		err := cmd.Wait()
		deadline.Stop()
		if err != nil || out.String() != row.want {
			t.Fatalf("%s: %v\n%s%swant %s", row.group, err, out.String(), errs.String(), row.want)
		}
		s.play(t, `$ trunkline group info `+row.group+` --json | grep -Eq '"lag": ?0'`)
	}
}
