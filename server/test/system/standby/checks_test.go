package standby

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestCopyThatStartsAfterItsSourceNeverShortensTheSource(t *testing.T) {
	p := start(t, "TRUNKLINE_TIER_URL=file://"+t.TempDir())
	p.atPrimary("seq 100 | trunkline pub t --lines")
	p.link()
	scenario.Ask(t, p.standby, "TOPIC ALTER t tier=on local.bytes=0 segment.time=1s", "+OK")
	scenario.AwaitAnswer(t, p.standby, "TOPIC INFO t", `"local_start":100`)
	p.run("trunkline mirror switchover primary --dry-run")
	scenario.Ask(t, p.standby, "TOPIC ALTER t tier=off accept_delete=true", "+OK")
	p.run("! trunkline mirror switchover primary --force; trunkline mirror info primary --json", "starts at offset 100", `"state":"waiting"`)

	p.run("trunkline mirror promote primary --force", "starts at offset 100")
	p.run("! trunkline mirror switchover primary", "lacked the records below offset 100", "sub t/0@0")
	p.atPrimary("trunkline get t/0@0")
}

func TestSwitchoverDoesNotFenceWhileATransactionIsSlow(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	open := kafkaconn.NewTransactor(t, p.primary.Kafka, "job").Write("t", "2")
	p.copyCluster()
	p.await("has been open for over")
	p.configurePrimary(`mirrors: [{name: standby, trunkline: "standby.example.com:8765"}]`)
	p.await(`"peer_role":"primary"`)
	p.run("trunkline mirror switchover primary --dry-run --force", "warning", "has been open for over")
	p.run("! trunkline mirror switchover primary --wait 4s; trunkline pub u 1 -s $PRIMARY")
	open.Commit()
	p.run("trunkline mirror switchover primary")
}

func TestSwitchoverNeedsForceForAConsumerInMemoryOfAnInterestStream(t *testing.T) {
	p := start(t, "TRUNKLINE_LIMITS_PAYLOAD=512KiB")
	js, stream := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Retention: jetstream.InterestPolicy})
	p.link()
	p.run("TRUNKLINE_LIMITS_PAYLOAD=512KiB "+p.check(), "limits.payload")
	if out := p.run("! trunkline pub s x", "TOPIC_MIRRORED"); strings.Contains(out, "promote") {
		t.Errorf("the hint leads to two primaries: %s", out)
	}
	scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Name: "brief", MemoryStorage: true, InactiveThreshold: time.Hour})
	scenario.Publish(t, js, "s", "1")
	p.run("! trunkline mirror switchover primary; trunkline pub s 2 -s $PRIMARY", "consumer brief", "--force")
	p.run("trunkline mirror switchover primary --force", "switched over", "consumer brief")
}

func TestSwitchoverRefusesAnOwnerThatIsNotCopied(t *testing.T) {
	p := start(t)
	scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, AllowMsgSchedules: true})
	p.addUsers()
	p.run("trunkline user add root --admin --password-file password")
	p.console.Set("TRUNKLINE_USER", "root")
	p.console.Set("TRUNKLINE_PASSWORD", "a-long-password")
	p.link(standbyLogin)
	p.run("trunkline mirror switchover primary --dry-run")
	p.atPrimary("trunkline pub s.due later --after 2d")
	p.run("! trunkline mirror switchover primary", "user root is not copied", "schedules in S")
	p.run("trunkline user add local --admin --password-file password; " + as("local") + "trunkline user rm root --yes")
	p.eventually("trunkline user whoami")
	p.run("trunkline mirror switchover primary")
}

func TestRepeatedForcedPromotionNamesTheLossAgain(t *testing.T) {
	p := start(t)
	p.atPrimary("seq 3 | trunkline pub t --lines")
	p.link()
	p.awaitSameRecords("t")
	for range 2 {
		p.run("trunkline mirror promote primary --force", "topic t: ", "records from the offsets [3] on may be missing",
			"recent committed offsets", "the former primary accepts writes")
	}
}

func TestRestartedFormerPrimaryEndsItsLastTransactionAgain(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	kafkaconn.NewTransactor(t, p.primary.Kafka, "job").Write("t", "2").Commit()
	p.link()
	p.run("trunkline mirror switchover primary; trunkline topic rm t --yes")
	p.primary.Kill()
	p.primary.Restart()
	scenario.AwaitAnswer(t, p.primary, "TXN LIST", `"transactions":[]`)
}

func TestNewPrimaryDoesNotAdviseDeletingATopicThatTheFormerPrimaryHasReplaced(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	p.link()
	p.primary.Kill()
	p.run("trunkline mirror promote primary --force")
	p.restartCutOff("trunkline topic rm t --yes; trunkline pub t 2")
	out, _ := p.try("trunkline mirror switchover primary; true") // it lists the differences
	if !strings.Contains(out, "does not continue") {
		t.Fatalf("the switchover prints:\n%s", out)
	}
	if out := p.run("trunkline mirror info primary --json"); strings.Contains(out, "refused") {
		t.Errorf("the primary reports %s", out)
	}
}
