package standby

import (
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestStandbyHasTheRecordsAndGroupsOfAllKindsOfClients(t *testing.T) {
	p := start(t)
	js, stream := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}})
	scenario.Publish(t, js, "s.a", "1", "2", "3", "4")
	kafkaconn.NewTransactor(t, p.primary.Kafka, "a").Write("S", "aborted").Abort().Write("S", "5").Position("billing", "S", 2).Commit()
	consumer := scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "d"})
	scenario.PullOne(t, consumer)
	scenario.Must(t, scenario.PullOne(t, consumer).DoubleAck(t.Context()))
	p.atPrimary("trunkline topic create wide --set partitions=3 --set partitioner=jump --set retention.time=30d; seq 30 | trunkline pub wide --lines")
	p.copyCluster()
	p.awaitSameRecords("S")
	p.awaitSameRecords("wide")
	p.awaitOffset("billing", 2)
	p.run("trunkline topic info wide --json", `"retention.time":"30d"`, "jump")
	p.run("! trunkline group seek billing S/0@0", "read-only")

	scenario.Ask(t, p.primary, "TOPIC ALTER wide partitions=4 accept_reorder=true", "+OK")
	p.atPrimary("trunkline pub wide/3 more; trunkline topic trim wide/0@1 --yes; trunkline pub later 1")
	p.awaitSameRecords("wide")
	p.awaitSameRecords("later")
	p.run("trunkline mirror promote primary")
	_, consumer = scenario.Reopen(t, p.standby, "S", "d")
	scenario.WantFetch(t, consumer, "s.a=1", "s.a=3", "s.a=4")
}

func TestStandbyFollowsRemovedMessagesAndWorkQueues(t *testing.T) {
	p := start(t)
	js, stream := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}})
	scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "LAST", Subjects: []string{"last.*"}, MaxMsgsPerSubject: 1})
	_, queue := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "Q", Subjects: []string{"q"}, Retention: jetstream.WorkQueuePolicy})
	worker := scenario.CreateConsumer(t, queue, jetstream.ConsumerConfig{Durable: "w"})
	scenario.Publish(t, js, "s.a", "1", "2", "3")
	scenario.Publish(t, js, "last.a", "a1", "a2")
	scenario.Publish(t, js, "last.b", "b1")
	scenario.Publish(t, js, "q", "1", "2", "3")
	p.copyCluster()
	p.awaitSameRecords("LAST")
	scenario.Must(t, stream.DeleteMsg(t.Context(), 2))
	scenario.Publish(t, js, "last.b", "b2")
	scenario.PullOne(t, worker)
	scenario.Must(t, scenario.PullOne(t, worker).DoubleAck(t.Context()))
	p.run("trunkline mirror promote primary")
	scenario.WantMessages(t, p.standby, "S", "1 3")
	scenario.WantMessages(t, p.standby, "LAST", "a2 b2")
	_, worker = scenario.Reopen(t, p.standby, "Q", "w")
	scenario.WantFetch(t, worker, "q=1", "q=3")
}

func TestLocalGroupFinishesNoJobOfACopiedQueue(t *testing.T) {
	p := start(t)
	js, _ := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "Q", Subjects: []string{"q"}, Retention: jetstream.WorkQueuePolicy})
	scenario.Publish(t, js, "q", "1", "2", "3")
	p.copyCluster()
	p.awaitEnds("[3]")
	p.run("! trunkline sub Q --group try --exit", "no local group can read Q")
	p.run("trunkline group create sought; ! trunkline group seek sought Q/0@3", "no local group can read Q")
	scenario.Ask(t, p.standby, "GROUP CREATE Q:workers ack=none", "-ERR TOPIC_MIRRORED")
	p.await("the local group try has offsets in the queue Q")
	p.run("trunkline mirror promote primary --force")
	scenario.WantMessages(t, p.standby, "Q", "1 2 3")
}

func TestSchedulesAndDeadLettersContinueAfterThePromotion(t *testing.T) {
	p := start(t)
	scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, AllowMsgSchedules: true})
	scenario.CreateJobs(t, p.primary, "dead_letter=failed")
	p.atPrimary("trunkline pub jobs 1; trunkline pub jobs 2")
	nc := scenario.DialNATS(t, p.primary)
	scenario.StartWorker(t, nc, true)
	scenario.AwaitJobsInfo(t, p.primary, `"given_up":1`, `"lag":0`)
	nc.Close()
	p.copyCluster()
	p.awaitSameRecords("failed")
	p.atPrimary("trunkline pub s.due later --after 2d; trunkline pub s.due soon --after 4s")
	p.eventually("trunkline schedule ls S --json", `"waiting":2`)
	scenario.Ask(t, p.standby, "SCHEDULE CANCEL S s.any", "-ERR TOPIC_MIRRORED")
	p.eventually("trunkline group info jobs:workers --json", `"given_up":1`, `"lag":0`)
	p.primary.Kill()
	p.run("trunkline mirror promote primary --force")
	p.eventually("trunkline schedule ls S --json", `"waiting":1,"stuck":0`)
	if got := p.run("trunkline sub S@earliest --exit"); got != "later\nsoon\n" {
		t.Errorf("the stream has %q", got)
	}
	got := scenario.StartWorker(t, scenario.DialNATS(t, p.standby), false)
	p.run("trunkline group redrive jobs:workers")
	harness.Eventually(t, "the dead letter is delivered", func() bool { return strings.Join(got(), " ") == "1" })
}

func TestOpenTransactionDelaysOnlyItsPartition(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1; trunkline pub u 1")
	open := kafkaconn.NewTransactor(t, p.primary.Kafka, "a").Write("t", "2")
	p.copyCluster()
	p.await("open transaction at offset 1")
	p.atPrimary("trunkline pub u 2")
	p.awaitSameRecords("u")
	open.Commit()
	p.awaitSameRecords("t")
}

func TestStandbyDeletesGroupsButKeepsTopicsAndLocalGroups(t *testing.T) {
	p := start(t)
	p.atPrimary("seq 5 | trunkline pub t --lines; trunkline pub gone 1; for g in a b; do trunkline group create $g; trunkline group seek $g t/0@2; done")
	p.run("trunkline group create local")
	p.copyCluster()
	p.awaitOffset("a", 2)
	p.awaitOffset("b", 2)
	p.atPrimary("trunkline group rm a --yes; trunkline topic rm gone --yes; trunkline group rm b --yes; trunkline group create b; trunkline group seek b t/0@1")
	p.eventually("! trunkline group info a", "UNKNOWN_GROUP")
	p.awaitOffset("b", 1)
	p.eventually("trunkline mirror info primary --json", `"kept":["gone"]`)
	p.run("trunkline get gone/0@0; trunkline group seek local t/0@3")
	p.atPrimary("trunkline group create local; trunkline group seek local t/0@3")
	p.await("because a local group has that name")
	p.run("trunkline group seek local t/0@4; trunkline group rm local --yes")
	p.awaitOffset("local", 3)
}

func TestPrimaryFromASnapshotStopsTheWholeMirror(t *testing.T) {
	for name, row := range map[string]struct{ later, evidence string }{
		"records": {"trunkline pub t 2", "t/0 has lost committed records"},
		"a group": {"trunkline group create h", "the source lacks group h"},
		"a topic": {"trunkline pub newer 1", "the source lacks topic newer"},
	} {
		t.Run(name, func(t *testing.T) {
			p := start(t)
			p.atPrimary("trunkline pub t 1; trunkline group create g")
			p.primary.Term()
			p.run("cp -a " + p.primary.Data + " snapshot")
			p.primary.Restart()
			p.atPrimary(row.later + "; trunkline group seek g t/0@1")
			p.copyCluster()
			p.awaitOffset("g", 1)
			p.await(`"state":"synced"`)
			p.primary.Term()
			scenario.Must(t, os.RemoveAll(p.primary.Data))
			p.run("mv snapshot " + p.primary.Data)
			p.primary.Restart()
			p.await(row.evidence)
			p.awaitOffset("g", 1)
			p.run("! trunkline mirror promote primary", row.evidence)
			p.atPrimary("trunkline pub u 1")
			p.run("trunkline mirror resume primary")
			p.awaitSameRecords("u")
		})
	}
}

func TestPrimaryFromABackupStopsTheWholeMirror(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1; trunkline backup saved; trunkline group create g")
	p.copyCluster()
	p.eventually("trunkline group info g")
	p.primary.Term()
	scenario.Must(t, os.RemoveAll(p.primary.Data))
	p.primary.Restart()
	p.atPrimary("trunkline restore saved")
	p.await("so it was restored from a backup")
	p.run("trunkline mirror resume primary")
	p.await("the source topic was restored from a backup")
	p.run("trunkline group info g")
}

func TestMirrorWithTopicsCopiesOnlyTheirGroups(t *testing.T) {
	p := start(t)
	p.atPrimary("for t in a b; do seq 3 | trunkline pub $t --lines; trunkline group create of-$t; trunkline group seek of-$t $t/0@1; done")
	p.copyCluster("topics: [a]")
	p.awaitOffset("of-a", 1)
	p.run("! trunkline group info of-b; ! trunkline topic info b; ! trunkline mirror switchover primary", "selects topics or groups")
	p.run("trunkline mirror promote primary; trunkline group seek of-a a/0@2; trunkline pub a 4", "a/0@3")
}
