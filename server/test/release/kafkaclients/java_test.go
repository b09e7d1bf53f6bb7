package kafkaclients

import (
	"context"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

const tools = "org.apache.kafka.tools."

func TestJavaProducesConsumesAndMovesAGroup(t *testing.T) {
	t.Parallel()
	java, s := kafkad.Find(t), start(t)
	run := func(stdin, command, want string) {
		t.Helper()
		words := strings.Fields(command)
		if out, errs := java.Run(t, stdin, tools+words[0], append(words[1:], "--bootstrap-server", s.Kafka)...); !harness.Matches(want, out) {
			t.Fatalf("%s:\n%s%swant\n%s", command, out, errs, want)
		}
	}
	s.play(t, `$ trunkline topic create orders --partitions 2 > /dev/null`)
	run("table:7\tanna\ttea\ntable:9\tanna\tcake\n",
		"ConsoleProducer --topic orders --compression-codec snappy --reader-property parse.key=true --reader-property parse.headers=true", "…")
	// Both clients choose the same partition for a key.
	s.play(t, `
		$ trunkline pub orders soup --key anna -H table:3
		orders/1@2 disk`)
	run("", "consumer.ConsoleConsumer --topic orders --group billing --from-beginning --max-messages 2 --isolation-level read_committed "+
		"--formatter-property print.key=true --formatter-property print.headers=true", "…table:7\tanna\ttea\ntable:9\tanna\tcake\n…")
	run("", "consumer.group.ConsumerGroupCommand --describe --group billing", "…billing … orders … 1 … 2 … 3 … 1 …")
	run("", "consumer.group.ConsumerGroupCommand --reset-offsets --group billing --topic orders:1 --to-offset 1 --execute", "…billing … orders … 1 … 1…")
	s.play(t, `
		$ trunkline sub orders --group billing --exit
		cake
		soup`)
}

// If the server returned a retriable error, the client would exceed the deadline, or report a timeout instead of the
// reason.
func TestJavaReportsMissingFeaturesAndEnds(t *testing.T) {
	t.Parallel()
	java, s := kafkad.Find(t), start(t)
	s.play(t, `$ trunkline topic create orders > /dev/null && trunkline group create orders:workers --set share=records --set ack=none > /dev/null`)
	for _, row := range []struct{ name, command, want string }{
		{"a group that shares records",
			"consumer.ConsoleConsumer --topic orders --group orders:workers --command-property group.protocol=consumer", "share=records"},
		{"ACLs without users", "AclCommand --list", "this server has no users"},
	} {
		t.Run(row.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
			defer cancel()
			words := strings.Fields(row.command)
			out, _ := java.Command(ctx, tools+words[0], append(words[1:], "--bootstrap-server", s.Kafka)...).CombinedOutput() // some exit with 0
			if ctx.Err() != nil || !strings.Contains(string(out), row.want) {
				t.Errorf("deadline: %v\n%swant %q", ctx.Err(), out, row.want)
			}
		})
	}
}
