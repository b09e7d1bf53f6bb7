// Package standby tests mirrors whose source is another Trunkline.
package standby

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const guides = "../../../../docs/guides/"

// pair is a primary server and its standby. Commands go to the standby unless they name another server.
type pair struct {
	t                *testing.T
	primary, standby *harness.Server
	console          *harness.Console
}

// start starts both servers without a mirror. env is that of the standby.
func start(t *testing.T, env ...string) *pair {
	t.Parallel()
	p := &pair{t: t, console: harness.NewConsole(t, "")}
	scenario.Must(t, os.WriteFile(filepath.Join(p.console.Dir, "primary.yaml"), []byte("mirrors: []"), 0o600))
	p.primary = harness.Start(t, "-c", filepath.Join(p.console.Dir, "primary.yaml"), "--listen", harness.FreeAddress(t), "--kafka", harness.FreeAddress(t))
	p.writeConfig("mirrors: []")
	p.standby = harness.StartIn(t, env, "-c", filepath.Join(p.console.Dir, "trunkline.yaml"), "--kafka", harness.FreeAddress(t))
	return p
}

func (p *pair) writeConfig(text string) {
	here := strings.NewReplacer("primary.example.com:9092", p.primary.Kafka, "primary.example.com:8765", p.primary.Client,
		"kafka.example.com:9092", p.primary.Kafka, "nats.example.com:4222", p.primary.Client)
	scenario.Must(p.t, os.WriteFile(filepath.Join(p.console.Dir, "trunkline.yaml"), []byte(here.Replace(text)), 0o600))
}

func (p *pair) configure(text string) {
	p.writeConfig(text)
	scenario.Must(p.t, syscall.Kill(p.standby.PID(), syscall.SIGHUP))
}

// configurePrimary works like configure.
func (p *pair) configurePrimary(text string) {
	text = strings.ReplaceAll(text, "standby.example.com:8765", p.standby.Client)
	scenario.Must(p.t, os.WriteFile(filepath.Join(p.console.Dir, "primary.yaml"), []byte(text), 0o600))
	scenario.Must(p.t, syscall.Kill(p.primary.PID(), syscall.SIGHUP))
}

// copyCluster starts the mirror primary with the option trunkline, and further options.
func (p *pair) copyCluster(options ...string) {
	p.configure(`mirrors: [{name: primary, trunkline: "primary.example.com:8765", ` + strings.Join(options, ", ") + "}]")
}

// link gives each server an entry for the other, and waits until both have a role.
func (p *pair) link(options ...string) {
	p.t.Helper()
	p.copyCluster(options...)
	p.configurePrimary(`mirrors: [{name: standby, trunkline: "standby.example.com:8765", ` + strings.Join(options, ", ") + "}]")
	p.eventually("trunkline mirror info primary --json", `"peer_role":"primary"`, `"state":"synced"`)
}

// eventually repeats a command until it succeeds and prints the texts.
func (p *pair) eventually(command string, texts ...string) {
	p.t.Helper()
	testcluster.Await(p.t, command, func() error {
		out, code := p.try(command)
		if code != "0" || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
			return fmt.Errorf("exit status %s, want %q in:\n%s", code, texts, out)
		}
		return nil
	})
}

// mirror starts the mirror old, with more options.
func (p *pair) mirror(options ...string) {
	p.configure(`mirrors: [{name: old, kafka: "primary.example.com:9092", ` + strings.Join(options, ", ") + "}]")
}

// pause removes the mirror from the configuration.
func (p *pair) pause() {
	p.configure("mirrors: []")
	p.await("no running broker has this mirror")
}

func (p *pair) try(command string) (out, code string) {
	p.console.Set("TRUNKLINE_URL", p.standby.Client)
	p.console.Set("STANDBY", p.standby.Client)
	p.console.Set("PRIMARY", p.primary.Client)
	return p.console.Run(p.t, "set -e; "+command)
}

// run runs a command, which must succeed and print the texts.
func (p *pair) run(command string, texts ...string) string {
	p.t.Helper()
	out, code := p.try(command)
	if code != "0" || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
		p.t.Fatalf("%s: exit status %s, want %q in:\n%s", command, code, texts, out)
	}
	return out
}

func (p *pair) atPrimary(command string) string {
	p.t.Helper()
	return p.run("TRUNKLINE_URL=$PRIMARY; " + command)
}

func (p *pair) await(text string) {
	p.t.Helper()
	scenario.AwaitAnswer(p.t, p.standby, "MIRROR LIST", text)
}

func (p *pair) awaitEnds(ends string) {
	p.t.Helper()
	p.await(`"ends":` + ends)
}

func (p *pair) awaitOffset(group string, offset int) {
	p.t.Helper()
	scenario.AwaitAnswer(p.t, p.standby, "COMMITTED "+group, fmt.Sprintf(`"offset":%d}`, offset))
}

func (p *pair) awaitSameRecords(topic string) {
	p.t.Helper()
	read := "trunkline sub " + topic + "@earliest --exit --json | sort"
	want := p.atPrimary(read)
	harness.Eventually(p.t, "the copy of "+topic+" has\n"+want[:min(len(want), 1000)], func() bool {
		got, _ := p.try(read)
		return got == want
	})
}

// idOf returns the id of a topic at the server with an address.
func (p *pair) idOf(topic, address string) string {
	p.t.Helper()
	return p.run("trunkline topic info " + topic + " --json -s " + address + ` | grep -o '"id":"[0-9a-f]*"'`)
}
