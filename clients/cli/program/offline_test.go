package program

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// offlineTopic returns the address of a cluster of three brokers with the topic t. Each of its partitions has one
// record. Broker 3, which leads partition 2, is offline.
func offlineTopic(t *testing.T) (*tlfake.Server, string) {
	t.Helper()
	s, err := tlfake.New(tlfake.WithBrokers(3), tlfake.WithPartitions(3))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	for id := range 3 {
		if got := runWith(t, t.Context(), nil, "pub", fmt.Sprintf("t/%d", id), fmt.Sprint("value ", id), "-s", s.Address()); got.code != 0 {
			t.Fatal(got)
		}
	}
	s.SetOffline(3, true)
	return s, s.Address()
}

func TestSubExitReadsOtherPartitionsAndFails(t *testing.T) {
	const unread = "trunkline: STORAGE_UNAVAILABLE: not read, because offline: t/2: broker 3 cannot be reached: the test has taken it offline\n"
	for _, args := range []string{"t@earliest", "t --group g", "t@earliest --until latest"} {
		t.Run(args, func(t *testing.T) {
			s, at := offlineTopic(t)
			command := append([]string{"sub", "--exit", "-s", at}, strings.Fields(args)...)
			got := runWith(t, t.Context(), nil, command...)
			lines := strings.Split(got.out, "\n")
			slices.Sort(lines)
			if got.code != shell.ExitFailed || !slices.Equal(lines, []string{"", "value 0", "value 1"}) || !strings.Contains(got.err, unread) {
				t.Errorf("got %+v", got)
			}
			s.SetOffline(3, false)
			if strings.Contains(args, "group") {
				if got := runWith(t, t.Context(), nil, command...); got.code != 0 || got.out != "value 2\n" {
					t.Errorf("after the return: got %+v", got)
				}
			}
		})
	}
}

func TestLimitDoesNotHideSkippedPartition(t *testing.T) {
	_, at := offlineTopic(t)
	got := runWith(t, t.Context(), nil, "sub", "t/2@earliest", "t/0@earliest", "--exit", "-c", "1", "-s", at)
	if got.code != 0 || got.out != "value 0\n" || !strings.Contains(got.err, "not read, because offline: t/2") {
		t.Errorf("got %+v", got)
	}
}

func TestSubWarnsOfOfflinePartition(t *testing.T) {
	for args, want := range map[string]string{
		"t@earliest":  "trunkline: STORAGE_UNAVAILABLE: SUB t: t/2 cannot be read now: broker 3 cannot be reached",
		"t --group g": "trunkline: STORAGE_UNAVAILABLE: not read, because offline: t/2: broker 3 cannot be reached",
	} {
		t.Run(args, func(t *testing.T) {
			_, at := offlineTopic(t)
			got := runWith(t, t.Context(), nil, append([]string{"sub", "-c", "2", "-s", at}, strings.Fields(args)...)...)
			if got.code != 0 || strings.Count(got.err, want) != 1 {
				t.Errorf("got %+v", got)
			}
		})
	}
}

func TestTopicListCountsOfflinePartitions(t *testing.T) {
	s, at := offlineTopic(t)
	if got := runWith(t, t.Context(), nil, "topic", "ls", "-s", at); !strings.HasSuffix(strings.SplitN(got.out, "\n", 2)[0], "  OFFLINE PARTITIONS") ||
		!strings.HasSuffix(got.out, "  1\n") {
		t.Errorf("got %+v", got)
	}
	s.SetOffline(3, false)
	if got := runWith(t, t.Context(), nil, "topic", "ls", "-s", at); strings.Contains(got.out, "OFFLINE") {
		t.Errorf("after the return: got %+v", got)
	}
}

func TestTopicCopyRefusesOfflinePartition(t *testing.T) {
	_, at := offlineTopic(t)
	got := runWith(t, t.Context(), nil, "topic", "copy", "t", "u", "-s", at)
	if got.code != shell.ExitFailed || !strings.Contains(got.err, "t/2 is offline") {
		t.Errorf("got %+v", got)
	}
	if got := runWith(t, t.Context(), nil, "topic", "info", "u", "-s", at); got.code != shell.ExitNotFound {
		t.Errorf("the destination was created: %+v", got)
	}
}

func TestPubLinesRetriesUnknownOutcomes(t *testing.T) {
	s, at := offlineTopic(t)
	s.Fail(errcode.StorageUnknown, 1, line.Produce)
	s.FailAfter(errcode.Timeout, 1, line.Produce)
	if got := runWith(t, t.Context(), strings.NewReader("a\nb\n"), "pub", "t/0", "--lines", "-s", at); got.code != 0 || strings.Contains(got.err, "twice") {
		t.Errorf("got %+v", got)
	}
	if got := runWith(t, t.Context(), nil, "sub", "t/0@1", "--exit", "-s", at); got.out != "a\nb\n" {
		t.Errorf("got %+v", got)
	}
}

func TestCommandsSkipUnresponsiveFirstServer(t *testing.T) {
	s, at := offlineTopic(t)
	s.SetOffline(3, false)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	for command, want := range map[string]string{"pub t/0 x": "t/0@1", "sub t/1@0 --exit": "value 1", "doctor": at + " answers"} {
		got := runWith(t, t.Context(), nil, append(strings.Fields(command), "-s", silent.Addr().String()+","+at)...)
		if !strings.Contains(got.out, want) {
			t.Errorf("%s: got %+v", command, got)
		}
	}
}

func TestNumericFlagCompletesNoFiles(t *testing.T) {
	if got := runWith(t, t.Context(), nil, "__complete", "topic", "alter", "x", "--replicas", ""); got.out != ":4\n" {
		t.Errorf("got %+v", got)
	}
}
