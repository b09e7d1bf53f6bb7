package mirror

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMirrorRefusesFieldsByName(t *testing.T) {
	t.Parallel()
	server, from := startSource(t)
	from.create(jetstream.StreamConfig{Name: "S", Compression: jetstream.S2Compression, FirstSeq: 5}, "a")
	from.consumer("S", jetstream.ConsumerConfig{Durable: "pinned", PriorityPolicy: jetstream.PriorityPolicyPinned, PriorityGroups: []string{"a"}})
	from.consumer("S", jetstream.ConsumerConfig{Durable: "paced", ReplayPolicy: jetstream.ReplayOriginalPolicy})
	refused := []jetstream.StreamConfig{
		{Name: "external", Sources: []*jetstream.StreamSource{{Name: "S", Domain: "hub"}}},
		{Name: "allow_msg_schedules", AllowMsgSchedules: true},
	}
	for _, config := range refused {
		from.create(config, "")
	}
	to := startTarget(t, mirrorConfig(server.URL))
	for _, config := range refused {
		to.awaitTopic(config.Name, answer.MirrorRefused, config.Name)
	}
	to.awaitTopic("S", answer.MirrorSynced, "first_seq is not copied")
	to.awaitTopic("S", answer.MirrorSynced, "consumer paced is not copied")
}

func TestOnlyReplacedAndRolledBackStreamsStop(t *testing.T) {
	t.Parallel()
	server, from := startSource(t)
	stopped := map[string]string{"RECREATED": "recreated", "DELETED": "deleted", "SHORTER": "diverged", "REGROWN": "diverged"}
	for name := range stopped {
		from.create(jetstream.StreamConfig{Name: name}, "a")
	}
	from.create(jetstream.StreamConfig{Name: "UPDATED"}, "a")
	server.Kill()
	server.Restart()
	from = newClient(t, server.Connect())
	from.create(jetstream.StreamConfig{Name: "UPDATED", MaxMsgs: 9}, "b")
	snapshot := t.TempDir()
	scenario.Must(t, os.CopyFS(snapshot, os.DirFS(server.Dir())))
	for name := range stopped {
		from.put(name, "b")
	}
	to := startTarget(t, mirrorConfig(server.URL))
	to.awaitSynced()

	server.Kill()
	scenario.Must(t, errors.Join(os.RemoveAll(server.Dir()), os.CopyFS(server.Dir(), os.DirFS(snapshot))))
	server.User = "other" // keeps the mirror out
	server.Restart()
	from = newClient(t, server.Connect())
	scenario.Must(t, errors.Join(from.DeleteStream(t.Context(), "RECREATED"), from.DeleteStream(t.Context(), "DELETED")))
	from.create(jetstream.StreamConfig{Name: "RECREATED"}, "x y z")
	from.put("REGROWN", "y z")
	from.create(jetstream.StreamConfig{Name: "UPDATED", MaxMsgs: 2}, "c")
	server.Kill()
	server.User = ""
	server.Restart()
	for name, reason := range stopped {
		to.awaitTopic(name, answer.MirrorStopped, reason)
		to.awaitCount(name, 2)
	}
	to.awaitSame(newClient(t, server.Connect()), "UPDATED")
	expect(t, "max_msgs", to.stream("UPDATED").CachedInfo().Config.MaxMsgs, 2)
}

func TestMirrorSurvivesLossOfSourceLeader(t *testing.T) {
	t.Parallel()
	servers := natsd.StartCluster(t, 3)
	from := newClient(t, servers[0].Connect())
	testcluster.Await(t, "the source has three peers", func() error {
		return errorOf(from.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"S.>"}, Replicas: 3}))
	})
	leaderOf := func(info *jetstream.ClusterInfo) *natsd.Server {
		i, err := strconv.Atoi(info.Leader)
		scenario.Must(t, err)
		return servers[i]
	}
	// The clients connect to the leaders, because the other servers get their subscriptions later.
	leader := leaderOf(from.stream("S").CachedInfo().Cluster)
	from = newClient(t, leader.Connect())
	from.put("S", "a b c")
	config := jetstream.ConsumerConfig{Durable: "reader"}
	reader := newClient(t, leaderOf(from.consumer("S", config).CachedInfo().Cluster).Connect())
	reader.receive(reader.consumer("S", config), "a")
	to := startTarget(t, mirrorConfig(strings.Join([]string{servers[0].URL, servers[1].URL, servers[2].URL}, ",")))
	to.awaitSynced()
	scenario.Must(t, from.stream("S").DeleteMsg(t.Context(), 2))
	from.put("S", "d")
	leader.Kill()
	to.promote()
	to.receive(to.consumer("S", config), "c d")
	expect(t, "the next sequence", to.put("S", "e").Sequence, 5)
}

func TestMirrorCopiesStreamsOfTrunkline(t *testing.T) {
	t.Parallel()
	server := harness.Start(t)
	from := newClient(t, scenario.DialNATS(t, server))
	s := from.create(jetstream.StreamConfig{Name: "S", MaxMsgsPerSubject: 1}, "a b b c d")
	from.create(jetstream.StreamConfig{Name: "LATER", AllowMsgSchedules: true}, "")
	from.create(jetstream.StreamConfig{Name: "WIDE"}, "")
	for _, command := range []string{"TOPIC ALTER WIDE partitions=2 accept_reorder=true", "TOPIC CREATE plain.topic"} {
		if reply := server.Dial().Ask(command); strings.HasPrefix(reply, "-ERR") {
			t.Fatal(reply)
		}
	}
	to := startTarget(t, mirrorConfig("nats://"+server.Client))
	to.awaitTopic("LATER", answer.MirrorRefused, "schedules")
	to.awaitTopic("WIDE", answer.MirrorRefused, "several partitions")
	to.awaitTopic("plain.topic", answer.MirrorRefused, "kafka")
	to.awaitSame(from, "S")
	scenario.Must(t, s.DeleteMsg(t.Context(), 4))
	from.put("S", "d")
	to.awaitSame(from, "S")
}

func TestPromotionKeepsLargeMessagesAndShortLivedConsumersOfQueues(t *testing.T) {
	t.Parallel()
	server := natsd.StartWith(t, "max_payload: 8MB")
	from := newClient(t, server.Connect())
	brief := jetstream.ConsumerConfig{Name: "brief", InactiveThreshold: 30 * time.Minute}
	interest := jetstream.StreamConfig{Name: "INTEREST", Retention: jetstream.InterestPolicy}
	from.create(interest, "")
	from.consumer("INTEREST", brief)
	from.put("INTEREST", "a b")
	from.create(jetstream.StreamConfig{Name: "LOG"}, "")
	from.consumer("LOG", brief)
	from.create(jetstream.StreamConfig{Name: "AUDIT"}, "")
	scenario.Must(t, errorOf(from.UpdateStream(t.Context(), jetstream.StreamConfig{Name: "AUDIT", Subjects: []string{"$JS.EVENT.ADVISORY.>"}})))
	to := startTarget(t, mirrorConfig(server.URL)+"limits: {payload: 4MiB}")
	to.awaitTopic("LOG", answer.MirrorSynced, "are not copied: brief")
	to.await("the limit and the growing stream are named", func(m answer.Mirror) bool {
		return strings.Contains(strings.Join(m.Notes, ""), "limits.payload is 4194304") && strings.Contains(m.Topics[0].Pending, "own requests")
	})
	to.promote("INTEREST", "LOG")
	to.receive(to.consumer("INTEREST", brief), "a b")
	to.create(interest, "") // an update without max_msg_size keeps the limit
	scenario.Must(t, errorOf(to.Publish(t.Context(), "INTEREST.a", make([]byte, 3<<20))))
}
