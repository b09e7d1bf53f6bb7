package standby

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

const streamMirror = `mirrors: [{name: old, nats: "primary.example.com:8765"}]`

func (p *pair) check() string {
	return "trunkline-server mirror check -c trunkline.yaml --data " + p.standby.Data
}

func TestStreamOfKafkaClientsIsFullyPromotedOrReportsDifferences(t *testing.T) {
	p := start(t)
	js, _ := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}})
	scenario.Publish(t, js, "s.a", "first")
	p.atPrimary("trunkline pub s.a keyed --key k; trunkline topic alter S --set retention.time=30d --set timestamps=append")
	p.configure(streamMirror)
	p.awaitEnds("[2]")
	if out := p.run(p.check() + "; trunkline mirror info old"); strings.Contains(out, "a null key") {
		t.Errorf("no record has changed:\n%s", out)
	}

	open := kafkaconn.NewTransactor(t, p.primary.Kafka, "a").Write("S", "undecided")
	scenario.Publish(t, js, "s.a", "acknowledged")
	p.await("open transaction")
	p.run("trunkline mirror info old --json", `"state":"copying"`, `"lag":2`)
	scenario.AwaitAnswer(t, p.standby, "MIRROR PROMOTE old", `"promoted":[],"waiting"`)
	open.Commit()
	p.awaitEnds("[5]")

	p.atPrimary("trunkline sub S --group billing --count 1")
	p.run("! "+p.check(), "group billing: it is no JetStream consumer", "a null key")
	p.await("group billing is not copied")
	p.run("! trunkline mirror promote old --wait 1s", "group billing is not copied")
	p.run("trunkline mirror promote old --force", "group billing is not copied", "a null key")
	p.run("trunkline get S/0@3; trunkline topic info S --json", "acknowledged", `"retention.time":"30d"`, `"timestamps":"append"`)
	kafkaconn.NewTransactor(t, p.standby.Kafka, "a").Write("S", "next").Commit()
}

func TestOffsetsFollowInTopicsThatNoLocalMemberHasRead(t *testing.T) {
	p := start(t)
	p.atPrimary("for t in a b; do seq 9 | trunkline pub $t --lines; done; trunkline group create g; trunkline group seek g a/0@1 b/0@1")
	p.mirror()
	p.awaitOffset("g a", 1)
	p.awaitOffset("g b", 1)
	scenario.JoinAlone(t, p.standby.Line(), "g", "a")
	p.atPrimary("trunkline group seek g a/0@5 b/0@8")
	if out := p.run("trunkline mirror promote old", "topic a: group g keeps", "trunkline group seek g a/0@5\n"); strings.Contains(out, "topic b:") {
		t.Error(out)
	}
	p.awaitOffset("g a", 1)
	p.awaitOffset("g b", 8)
}

func TestPromotedCopyOfAnotherTopicIsRefused(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	p.mirror()
	p.awaitEnds("[1]")
	p.run("trunkline mirror promote old --force")
	p.run(p.check(), "its copy is promoted")
	scenario.Ask(t, p.primary, "TOPIC DELETE t", "+OK")
	p.atPrimary("trunkline pub t other")
	p.await("promoted copy of another source topic")
	p.run("! "+p.check(), "promoted copy of another source topic")
	p.run("trunkline mirror ls", "refused", "unknown")
	p.run("! trunkline mirror promote old --force", "no copy to promote")
	scenario.Ask(t, p.standby, "TOPIC DELETE t", "+OK")
	p.awaitSameRecords("t")
}

func TestTopicThatAnUpdateMakesAStreamStaysWithOneMirror(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline topic create shop --set 'subjects=shop.>'")
	js, err := scenario.NewJetStream(scenario.DialNATS(t, p.primary))
	scenario.Must(t, err)
	update := func(maxMsgs int64) {
		_, err := js.UpdateStream(t.Context(), jetstream.StreamConfig{Name: "shop", Subjects: []string{"shop.>"}, MaxMsgs: maxMsgs})
		scenario.Must(t, err)
		scenario.Publish(t, js, "shop.a", "x")
	}
	p.configure(twoMirrors)
	p.awaitEnds("[0]")
	update(0)
	p.await("its stream configuration is not copied")
	p.awaitEnds("[1]")
	update(9)
	p.await("has become a JetStream stream")
	scenario.Ask(t, p.standby, "TOPIC DELETE shop", "+OK")
	scenario.AwaitAnswer(t, p.standby, "MIRROR INFO streams", `"ends":[2]`)
}
