// Package smoke is the part of the first tier that runs the real programs with their plugins. It stays small, because it
// runs again in every make test.
package smoke

import (
	"os"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// The test stops at the bridge example. That example needs more servers, so system/readme runs it.
func TestReadmeExamplesWorkOnOneServer(t *testing.T) {
	t.Parallel()
	server := harness.Start(t)
	console := harness.NewConsole(t, server.Client)
	played := map[string]int{}
	for _, block := range manual.Blocks(t, "../../../README.md") {
		if block.File == "bridge.yaml" {
			break
		}
		played[block.Kind]++
		want, startsServer := strings.CutPrefix(block.Text, "$ make run\n")
		switch {
		case startsServer:
			if !harness.Matches(server.Ports().Replace(want), server.Stderr()) {
				t.Errorf("the server prints\n%swant\n%s", server.Stderr(), want)
			}
		case block.Kind == "nc":
			typeSession(t, server, block.Text)
		default:
			console.Play(t, harness.Steps(t, block.Text), server.Ports())
		}
	}
	if played["nc"] < 1 || played["console"] < 2 {
		t.Errorf("played the blocks %v, want the start, a netcat session and commands", played)
	}
	for _, kind := range []string{"storage", "partitioner", "metadata"} {
		if server.Plugins()[kind] == 0 {
			t.Errorf("the %s plugin has no process", kind)
		}
	}
}

// typeSession sends the lines marked with ">", and expects those marked with "<". The marks "2>" and "2<" are for a second
// connection.
func typeSession(t *testing.T, server *harness.Server, session string) {
	t.Helper()
	first, second := server.DialRaw(), server.Dial()
	if !strings.HasPrefix(session, "< INFO") {
		first.Read()
	}
	for line := range strings.Lines(session) {
		conn := first
		if strings.HasPrefix(line, "2") {
			conn = second
		}
		mark, text, _ := strings.Cut(strings.TrimPrefix(line, "2"), " ")
		if mark == ">" {
			conn.Send(text)
		} else if got := conn.Read() + "\n"; !harness.Matches(text, got) {
			t.Fatalf("got %q, want %q", got, text)
		}
	}
}
