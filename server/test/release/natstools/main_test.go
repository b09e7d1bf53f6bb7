// Package natstools runs the nats tool, nats-surveyor and prometheus-nats-exporter against real servers. mk/tools.mk has
// their versions.
package natstools

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// startCluster starts three voters whose timeouts a busy machine does not reach.
func startCluster(t *testing.T) *testcluster.Cluster {
	t.Helper()
	c := testcluster.Start(t, testcluster.Options{Quorum: true, Direct: true, Session: 20 * time.Second, LagMax: 10 * time.Second})
	c.WaitVoters(1, 2, 3)
	return c
}

// nameOf returns the name by which the tools know a broker. A server without a cluster has the id 1.
func nameOf(b *testcluster.Broker) string { return fmt.Sprint("trunkline-", max(b.ID, 1)) }

// stream describes a stream with the subject NAME.new, and its only consumer.
type stream struct {
	name, consumer         string
	messages, acknowledged int
}

// shop has 31 messages, of which 25 are pending. No two sums are equal, so that a test notices a wrong field.
var shop = []stream{{"ORDERS", "billing", 17, 4}, {"RETURNS", "refunds", 9, 2}, {"PARCELS", "labels", 5, 0}}

// createStreams creates and fills streams with their consumers.
func createStreams(t *testing.T, nc *nats.Conn, replicas int, streams []stream) {
	t.Helper()
	js, err := scenario.NewJetStream(nc)
	scenario.Must(t, err)
	for _, s := range streams {
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: s.name, Subjects: []string{s.name + ".new"}, Replicas: replicas})
		scenario.Must(t, err)
		consumer, err := js.CreateConsumer(t.Context(), s.name, jetstream.ConsumerConfig{Durable: s.consumer})
		scenario.Must(t, err)
		for range s.acknowledged {
			scenario.Pass(t, js, consumer, s.name+".new")
		}
		publish(t, nc, s.name, s.messages-s.acknowledged)
	}
}

func publish(t *testing.T, nc *nats.Conn, stream string, count int) {
	t.Helper()
	js, err := scenario.NewJetStream(nc)
	scenario.Must(t, err)
	for range count {
		_, err := js.Publish(t.Context(), stream+".new", []byte("two coffees"))
		scenario.Must(t, err)
	}
}

// command prepares a tool with an empty home directory and without the variables of the test, so that it reads no
// context, address or credentials of the developer.
func command(ctx context.Context, t *testing.T, program string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(ctx, testenv.Program(t, program), args...)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"HOME=" + cmd.Dir, "XDG_CONFIG_HOME=" + cmd.Dir, "XDG_DATA_HOME=" + cmd.Dir}
	return cmd
}

// The exit codes of the nats tool.
const (
	passed   = 0
	failed   = 1
	critical = 2 // only for nats server check
)

// natsTool runs the nats tool against one broker.
type natsTool struct {
	t      *testing.T
	broker *testcluster.Broker
	flags  []string // added to each command
}

// run returns the output and the exit code of a command, whose arguments are separated by spaces.
func (n natsTool) run(line string) (output string, code int) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), harness.Patience)
	defer cancel()
	args := append([]string{"--server", n.broker.Address, "--timeout", (harness.Patience / 2).String()}, n.flags...)
	cmd := command(ctx, n.t, "nats", append(args, strings.Fields(line)...)...)
	out, err := cmd.CombinedOutput()
	if _, hasExited := errors.AsType[*exec.ExitError](err); !hasExited {
		scenario.Must(n.t, err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// try returns an error unless a command has an exit code and prints all the texts.
func (n natsTool) try(line string, code int, texts ...string) (string, error) {
	n.t.Helper()
	output, got := n.run(line)
	if got != code {
		return output, fmt.Errorf("nats %s exits with %d instead of %d:\n%s", line, got, code, output)
	}
	return output, containsAll("nats "+line, output, texts...)
}

// expect is try for a state that the server has already reached.
func (n natsTool) expect(line string, code int, texts ...string) string {
	n.t.Helper()
	output, err := n.try(line, code, texts...)
	if err != nil {
		n.t.Error(err)
	}
	return output
}

// await is try for a state that the server is about to reach.
func (n natsTool) await(line string, code int, texts ...string) string {
	n.t.Helper()
	var output string
	testcluster.Await(n.t, "the tool reports the new state", func() (err error) {
		output, err = n.try(line, code, texts...)
		return err
	})
	return output
}

// top returns a snapshot of the connections of a broker, with their subscriptions.
func (n natsTool) top(b *testcluster.Broker) string {
	n.t.Helper()
	path := filepath.Join(n.t.TempDir(), "top")
	output := n.expect("top "+nameOf(b)+" --subs --output="+path, passed)
	snapshot, err := os.ReadFile(path)
	scenario.Must(n.t, err)
	return output + string(snapshot)
}

// containsAll returns an error unless the output of a source contains all the texts.
func containsAll(source, output string, texts ...string) error {
	for _, text := range texts {
		if !strings.Contains(output, text) {
			return fmt.Errorf("%s does not show %q:\n%s", source, text, output)
		}
	}
	return nil
}
