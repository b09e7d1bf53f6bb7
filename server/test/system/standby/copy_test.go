package standby

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestCopyFollowsRecordsSettingsPartitionsAndTrims(t *testing.T) {
	p := start(t, "TRUNKLINE_TOPICS_DEFAULTS_RETENTION_TIME=1s")
	p.atPrimary("trunkline topic create t --set retention.time=-1 --set timestamps=append --set partitioner=jump")
	kafkaconn.NewTransactor(t, p.primary.Kafka, "a").Write("t", "1", "2").Commit().Write("t", "aborted").Abort().Write("t", "3").Commit()
	scenario.Ask(t, p.primary, "TOPIC TRIM t/0@1", "+OK")
	p.mirror()
	p.awaitSameRecords("t")
	p.run("trunkline topic info t --json", `"retention.time":"-1"`, `"timestamps":"append"`, "jump")
	scenario.Ask(t, p.primary, "TOPIC ALTER t partitions=2 accept_reorder=true message.bytes=100", "+OK")
	scenario.Ask(t, p.primary, "TOPIC TRIM t/0@4", "+OK")
	p.atPrimary("trunkline pub t/1 more; trunkline pub later 1")
	p.awaitSameRecords("t")
	p.awaitSameRecords("later")
	p.run("trunkline topic info t --json", `"message.bytes":100`)
}

func TestCopyRefusesAllWritersAlsoAfterARestart(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	p.mirror()
	p.awaitEnds("[1]")
	p.pause()
	p.standby.Kill()
	p.standby.Restart()
	for _, request := range []string{"SEND t x", "TOPIC TRIM t/0@1", "TOPIC ALTER t partitions=2", "TOPIC ALTER t retention.time=1s"} {
		scenario.Ask(t, p.standby, request, "-ERR TOPIC_MIRRORED")
	}
	scenario.Ask(t, p.standby, "TOPIC ALTER t sync=never", "+OK")
	for _, request := range []kmsg.Request{kafkaconn.Produce("t", 0, kafkaconn.Batch("x")), kafkaconn.DeleteRecords("t", 0, 1)} {
		if code := kafkaconn.Code(kafkaconn.Dial(t, p.standby.Kafka).Ask(request)); code != kerr.PolicyViolation.Code {
			t.Errorf("%T: code %d", request, code)
		}
	}
	producer, err := kgo.NewClient(kgo.SeedBrokers(p.standby.Kafka), kgo.TransactionalID("a"), kgo.MaxVersions(kversion.V3_0_0()))
	scenario.Must(t, err)
	defer producer.Close()
	scenario.Must(t, producer.BeginTransaction())
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	if err := producer.ProduceSync(ctx, &kgo.Record{Topic: "t"}).FirstErr(); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("a transaction gets %v", err)
	}
	p.run("trunkline mirror promote old --force; trunkline mirror promote old; trunkline pub t 2", "lag is unknown", "t/0@1")
}

func TestMirrorTakesOverNoLocalTopic(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t theirs; trunkline pub u 1; trunkline pub v 1")
	p.run("trunkline topic create t")
	p.mirror()
	p.await("takes over no topic")
	p.run("trunkline mirror promote old u; trunkline pub t ours; trunkline pub u 2", "t/0@0", "u/0@1")
	p.run("! trunkline pub v 2", "read-only")
	p.run("! trunkline mirror promote old w", "has no topic w")
	p.run("! trunkline mirror promote old", "topic t is not copied", "--force")
	p.run("! trunkline pub v 2", "read-only")
	p.run("trunkline mirror promote old --force", "promoted v", "topic t: it is not copied")
}

func TestOffsetsFollowTheSourceUntilTheGroupIsUsedLocally(t *testing.T) {
	p := start(t)
	seek := func(offset int) {
		p.atPrimary(fmt.Sprintf("for g in joined sought idle; do trunkline group seek $g t/0@%d; done", offset))
	}
	p.atPrimary("seq 9 | trunkline pub t --lines; for g in joined sought idle; do trunkline group create $g; done")
	seek(5)
	p.mirror()
	p.awaitOffset("joined", 5)
	p.awaitOffset("sought", 5)
	scenario.JoinAlone(t, p.standby.Line(), "joined", "t")
	p.run("trunkline group seek sought t/0@7")
	p.standby.Term()
	p.standby.Restart()
	seek(2)
	p.run("trunkline mirror promote old", "group joined keeps its local offsets", "group sought keeps")
	p.awaitOffset("idle", 2)
	p.awaitOffset("joined", 5)
	p.awaitOffset("sought", 7)
}

func TestPromotionWaitsForAnOpenTransaction(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	open := kafkaconn.NewTransactor(t, p.primary.Kafka, "a").Write("t", "2").Position("g", "t", 1)
	p.mirror()
	p.await("open transaction at offset 1")
	scenario.AwaitAnswer(t, p.standby, "MIRROR PROMOTE old", `"promoted":[],"waiting"`)
	open.Commit()
	p.run("trunkline mirror promote old; trunkline pub t 3", "t/0@3")
	p.awaitOffset("g", 1)
}

func TestCopyIsTieredAndRestoredAsAnOrdinaryTopic(t *testing.T) {
	p := start(t, "TRUNKLINE_TIER_URL=file://"+t.TempDir())
	p.atPrimary("seq 100 | trunkline pub t --lines")
	p.mirror()
	p.awaitEnds("[100]")
	scenario.Ask(t, p.standby, "TOPIC ALTER t tier=on local.bytes=0 segment.time=1s", "+OK")
	scenario.Ask(t, p.primary, "TOPIC ALTER t retention.time=30d", "+OK")
	p.atPrimary("seq 100 | trunkline pub t --lines")
	scenario.AwaitAnswer(t, p.standby, "TOPIC INFO t", `"uploaded_end":200`)
	scenario.Ask(t, p.standby, "TIER RELEASE t", "-ERR TOPIC_MIRRORED")
	scenario.Ask(t, p.primary, "TOPIC TRIM t/0@150", "+OK")
	p.awaitSameRecords("t")
	p.run("trunkline backup saved; TRUNKLINE_URL="+harness.Start(t).Client+"; trunkline restore saved; trunkline pub t x", "t/0@200")
}
