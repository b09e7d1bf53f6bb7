package standby

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestBackupOfAStandbySplitsNoTransaction(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline topic create debits && trunkline topic create credits && trunkline pub plain a")
	p.copyCluster()
	p.awaitSameRecords("plain")
	refused := func(reason string) {
		t.Helper()
		out, code := p.try("trunkline backup saved --wait 3s")
		if code != "1" || !strings.Contains(out, "--allow-split") || !strings.Contains(out, reason) {
			t.Fatalf("the backup exits with %s, want a refusal with %q:\n%s", code, reason, out)
		}
	}

	// The open transaction keeps the credit of the committed one from the standby.
	open := kafkaconn.NewTransactor(t, p.primary.Kafka, "open").Write("credits", "other")
	kafkaconn.NewTransactor(t, p.primary.Kafka, "transfer").Write("debits", "debit").Write("credits", "credit").Commit()
	p.eventually("trunkline sub debits@earliest --exit", "debit")
	refused("credits")
	p.run("trunkline backup saved --allow-split", "as run 1")

	open.Abort()
	p.run("trunkline backup saved", "as run 2")
	restored := " -s " + harness.Start(t).Client
	p.run("trunkline restore saved" + restored)
	p.run("echo : $(trunkline sub debits@earliest --exit"+restored+") $(trunkline sub credits@earliest --exit"+restored+") :", ": debit credit :")

	p.primary.Kill()
	refused("no run is stored")
}

func TestBackupOfAStandbyWithoutTransactionsNeedsNoPrimary(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub plain a")
	p.copyCluster()
	p.awaitSameRecords("plain")
	p.primary.Kill()
	p.run("trunkline backup saved", "as run 1")
}

func TestBackupOfAStandbyHasEachJobOrItsResults(t *testing.T) {
	p := start(t)
	js, queue := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "Q", Subjects: []string{"q"}, Retention: jetstream.WorkQueuePolicy})
	worker := scenario.CreateConsumer(t, queue, jetstream.ConsumerConfig{Durable: "w"})
	p.atPrimary("trunkline topic create results && trunkline topic create dropped")
	p.copyCluster()
	scenario.Publish(t, js, "q", "job")
	p.awaitSameRecords("Q")
	p.atPrimary("trunkline pub results done && trunkline topic rm dropped --yes")
	scenario.Must(t, scenario.PullOne(t, worker).DoubleAck(t.Context()))

	p.run("trunkline backup saved --skip-inactive", "as run 1")
	restored := " -s " + harness.Start(t).Client
	p.run("trunkline restore saved" + restored)
	p.run("trunkline sub results@earliest --exit"+restored, "done")

	p.primary.Kill()
	if out, code := p.try("trunkline backup saved --skip-inactive --wait 3s"); code != "1" || !strings.Contains(out, "the results of a finished job") {
		t.Fatalf("the backup without a primary exits with %s:\n%s", code, out)
	}
	p.run("trunkline backup saved --skip-inactive --allow-split", "as run 2")
}
