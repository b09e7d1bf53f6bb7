// Package examples tests the programs in its folders.
package examples

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/clients/go/tltest"
)

// runTwice runs a program twice against a new server. It returns both outputs, and a client of that server.
func runTwice(t *testing.T, name string) (string, *trunkline.Client) {
	t.Helper()
	program := filepath.Join(t.TempDir(), name)
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, "./"+name).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	var options []tltest.Option
	if dir := os.Getenv("TRUNKLINE_TEST_BIN"); dir != "" {
		options = append(options, tltest.WithProgram(filepath.Join(dir, "trunkline-server")))
	}
	server := tltest.Start(t, options...)
	var outputs string
	for range 2 {
		cmd := exec.CommandContext(t.Context(), program)
		cmd.Env = append(os.Environ(), "TRUNKLINE_URL="+server.Address, "KAFKA_BROKERS="+server.Kafka[0])
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		outputs += string(out)
	}
	client, err := trunkline.Dial(t.Context(), server.Address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return outputs, client
}

func wantCount(t *testing.T, text, part string, want int) {
	t.Helper()
	if got := strings.Count(text, part); got != want {
		t.Errorf("got %q %d times, want %d times, in\n%s", part, got, want, text)
	}
}

func wantNoLag(t *testing.T, client *trunkline.Client, group string) {
	t.Helper()
	if lag, err := client.GroupLag(t.Context(), group); err != nil || lag.Lag != 0 {
		t.Errorf("group %s has the lag %+v: %v", group, lag, err)
	}
}

func TestGroupContinuesAtItsCommittedOffsets(t *testing.T) {
	t.Parallel()
	out, client := runTwice(t, "group")
	for _, order := range []string{"anna: two coffees", "ben: one tea", "anna: a cake"} {
		wantCount(t, out, order, 2)
	}
	wantNoLag(t, client, "kitchen")
}

func TestQueueGivesEachJobToOneWorker(t *testing.T) {
	t.Parallel()
	out, client := runTwice(t, "queue")
	wantCount(t, out, "JetStream worker", 10)
	wantCount(t, out, "Kafka worker", 10)
	for i := range 10 {
		wantCount(t, out, fmt.Sprintf("picture %d\n", i), 2)
	}
	wantNoLag(t, client, "jobs:workers")
}

func TestTransactionBillsEachOrderOnce(t *testing.T) {
	t.Parallel()
	_, client := runTwice(t, "transaction")
	wantNoLag(t, client, "billing")
	consumer, err := client.NewConsumer(t.Context(), []string{"bills@earliest"}, trunkline.UntilLatest())
	if err != nil {
		t.Fatal(err)
	}
	defer consumer.Close()
	var bills string
	for record, err := range consumer.Records(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		bills += string(record.Value) + "\n"
	}
	if want := strings.Repeat("bill for two coffees\nbill for one tea\nbill for a cake\n", 2); bills != want {
		t.Errorf("got\n%swant\n%s", bills, want)
	}
}
