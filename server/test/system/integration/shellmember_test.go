package integration

import (
	"bytes"
	"context"
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// shellMember returns the command for the example script, whose PATH has only nc.
func shellMember(t *testing.T, s *harness.Server, group string) *exec.Cmd {
	t.Helper()
	testenv.Program(t, "nc")
	host, port, err := net.SplitHostPort(s.Client)
	scenario.Must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Patience)
	t.Cleanup(cancel)
	const withOnlyNC = `ln -s "$(command -v nc)" "$0" && PATH=$0 exec "$BASH" ../../../../clients/examples/shell/consume.sh "$@"`
	return exec.CommandContext(ctx, "bash", "-c", withOnlyNC, t.TempDir(), host, port, group, "mails")
}

func TestShellMemberCommitsEachRecordAndEndsWithItsServer(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	for _, publish := range []string{"SEND mails ", "PUB mails 5\r\na\x00b\x00\x00", "PUB mails 16\r\n\r\nMSG x/0@9 g 1\n", `SEND mails#anna grüß * \n`} {
		scenario.Request(t, l, publish, "+OK mails/0@…")
	}
	cmd := shellMember(t, s, "senders")
	var out bytes.Buffer
	cmd.Stdout = &out
	scenario.Must(t, cmd.Start())
	scenario.AwaitAnswer(t, s, "COMMITTED senders", `"offset":4`)
	s.Kill()
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 {
		t.Errorf("the script has ended with %v", err)
	}
	if want := "mails/0@0 \nmails/0@1 ab\nmails/0@2 \r\nMSG x/0@9 g 1\n\nmails/0@3 grüß * \\n\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestShellMemberFailsIfItCannotJoin(t *testing.T) {
	t.Parallel()
	out, err := shellMember(t, harness.Start(t), "no/name").CombinedOutput()
	if err == nil || !strings.HasPrefix(string(out), "-ERR BAD_NAME") {
		t.Errorf("got %q, %v", out, err)
	}
}
