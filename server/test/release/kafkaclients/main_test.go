// Package kafkaclients runs unmodified clients of Kafka against a server: kcat, kafka-go, and the Java client in Kafka's
// own tools. Streams, franz-go and confluent-kafka process records exactly once. Package kafkawire has more of franz-go.
package kafkaclients

import (
	"log"
	"os"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) {
	if seeds := os.Getenv(copierEnv); seeds != "" {
		log.Fatal(copyWithFranz(seeds))
	}
	os.Exit(harness.Main(m))
}

// shell is a server with a console in which $KAFKA is the address for Kafka's clients, and $DATA the data directory.
type shell struct {
	*harness.Server
	console *harness.Console
}

// start starts a server. env has more KEY=VALUE pairs.
func start(t *testing.T, env ...string) *shell {
	t.Helper()
	s := harness.StartIn(t, env, "--kafka", harness.FreeAddress(t))
	console := harness.NewConsole(t, s.Client)
	console.Set("KAFKA", s.Kafka)
	console.Set("DATA", s.Data)
	return &shell{s, console}
}

// play runs a console session, whose commands must succeed unless it names an exit code. Its lines may be indented.
func (s *shell) play(t *testing.T, session string) {
	t.Helper()
	var text strings.Builder
	for line := range strings.Lines(strings.TrimSpace(session) + "\n") {
		text.WriteString(strings.TrimLeft(line, "\t"))
	}
	steps := harness.Steps(t, text.String())
	for i := range steps {
		if steps[i].Code == "" {
			steps[i].Code = "0"
		}
	}
	s.console.Play(t, steps, strings.NewReplacer())
}
