package program

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/groupcmd"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func TestSubOfAQueueGroupContinuesOnAnotherConnection(t *testing.T) {
	server, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	ctx, at := t.Context(), server.Address()
	run := func(args ...string) outcome { return runWith(t, ctx, nil, append(args, "-s", at)...) }
	run("pub", "t", "one")
	run("group", "create", "t:workers", "--set", "share=records", "--set", "ack=explicit")
	var got outcome
	var reading sync.WaitGroup
	reading.Go(func() { got = run("sub", "t", "--group", "t:workers", "--ack", "-c", "2") })
	for deadline := time.Now().Add(time.Minute); ; {
		lag := run("group", "lag", "t:workers").out
		if strings.HasPrefix(lag, "t:workers: lag 0 records\n") && strings.Contains(lag, "t/0") { // it has no partitions before it has members
			break
		}
		if time.Now().After(deadline) {
			t.Fatal("the first record is not acknowledged")
		}
	}
	server.Disconnect()
	run("pub", "t", "two")
	reading.Wait()
	if got.code != 0 || got.out != "one\ntwo\n" || !strings.Contains(got.err, "again, resuming with the unprocessed records") {
		t.Errorf("%+v", got)
	}
}

func TestSubFailsIfItsAcknowledgementsAreRefused(t *testing.T) {
	for _, end := range []string{"--count=1", "--exit"} {
		server, err := tlfake.New()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = server.Close() })
		run := func(args ...string) outcome {
			return runWith(t, t.Context(), nil, append(args, "-s", server.Address())...)
		}
		run("pub", "t", "one")
		run("group", "create", "t:workers", "--set", "share=records", "--set", "ack=explicit")
		server.Fail(errcode.NotAllowed, 1, line.Pub)
		if got := run("sub", "t", "--group", "t:workers", "--ack", end); got.code == 0 || !strings.Contains(got.err, "may be delivered again") {
			t.Errorf("%s: %+v", end, got)
		}
	}
}

func TestGroupSeekFailsAfterFirstRequest(t *testing.T) {
	var all []string
	for p := range 500 {
		all = append(all, fmt.Sprintf("t/%d@1", p))
	}
	split := groupcmd.SplitSeek(all)
	script := "> GROUP SEEK g " + strings.Join(split[0], " ") + "\n" +
		data(`{"group":"g","dry_run":false,"moves":[{"topic":"t","partition":0,"from":7,"to":1}]}`) +
		"> GROUP SEEK g " + strings.Join(split[1], " ") + "\n< -ERR UNKNOWN_PARTITION 'there is none'\n" +
		"> GROUP LAG g\n" + data(`{"name":"g","partitions":[{"topic":"t","partition":0,"log_start":8}]}`)
	at := scripted.Start(t, named+script)
	got := runWith(t, t.Context(), nil, append([]string{"group", "seek", "g", "-s", at}, all...)...)
	want := outcome{5, "PARTITION  COMMITTED  NEW OFFSET\nt/0        7          1\n",
		"undo: trunkline group seek g t/0@8 -s " + at + "\n" + taught("trunkline: seek group g: UNKNOWN_PARTITION: there is none", "")}
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestASuggestedNameWithALeadingDashIsNoFlag(t *testing.T) {
	server, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	name := strings.ReplaceAll(errcode.Quote("--json"), `\`, "") // as a shell reads it
	for _, step := range []struct {
		args []string
		want string
	}{
		{[]string{"pub", name, " -5"}, "--json/0@0 "},
		{[]string{"get", name + "/0@0"}, " -5\n"},
		{[]string{"group", "create", name}, "created --json"},
		{[]string{"group", "rm", name, "--yes"}, "deleted --json"},
	} {
		got := runWith(t, t.Context(), nil, append(step.args, "-s", server.Address())...)
		if got.code != 0 || !strings.HasPrefix(got.out, step.want) {
			t.Errorf("%q: got %+v, want %q", step.args, got, step.want)
		}
	}
}
