package cluster

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// groupAt waits until a broker describes a group.
func groupAt(t *testing.T, s *harness.Server, name string) (g trunkline.Group) {
	t.Helper()
	harness.Eventually(t, "the group "+name+" is described", func() bool { return json.Unmarshal([]byte(query(s, "GROUP INFO "+name)), &g) == nil })
	return g
}

// createElsewhere creates groups until one has another coordinator than the group other, and returns its name.
func createElsewhere(t *testing.T, s *harness.Server, other string) (name string) {
	t.Helper()
	n := 0
	harness.Eventually(t, "a new group runs at another broker", func() bool {
		n++
		name = fmt.Sprint("elsewhere", n)
		ask(t, s, "GROUP CREATE "+name, "+OK")
		return *groupAt(t, s, name).Broker != *groupAt(t, s, other).Broker
	})
	return name
}

// joinAlone makes a connection the only member of a group, and returns the generation of its assignment.
func joinAlone(t *testing.T, l *harness.Line, group, topic string) (generation string) {
	t.Helper()
	if got := l.Ask("JOIN " + group + " " + topic + " session=1h"); !strings.HasPrefix(got, "+OK m-") {
		t.Fatal(got)
	}
	return strings.Fields(l.Read())[2]
}

func expectOK(t *testing.T, l *harness.Line, request string) {
	t.Helper()
	if got := l.Ask(request); got != "+OK" {
		t.Fatalf("%s: %s", request, got)
	}
}

func TestDeathOfABrokerInterruptsOnlyItsShare(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	at, victim := c.brokers[0], c.brokers[2]
	nc := dial(t, at)
	js, err := newJetStream(nc)
	succeed(t, err)
	groups, streams, pulls := make(map[int]string), make(map[int]string), make(map[int]*nats.Subscription) // by broker
	for _, name := range []string{"A", "B", "C"} {
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name})
		succeed(t, err)
		for _, consumer := range []string{"c", "d"} {
			_, err = js.CreateConsumer(t.Context(), name, jetstream.ConsumerConfig{Durable: consumer})
			succeed(t, err)
		}
		id := *groupAt(t, at, name+":c").Broker
		if other := *groupAt(t, at, name+":d").Broker; other != id {
			t.Errorf("the consumers of %s run at the brokers %d and %d", name, id, other)
		}
		streams[id] = name
		pulls[id], err = nc.SubscribeSync(nats.NewInbox())
		succeed(t, err)
		succeed(t, nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+name+".c", pulls[id].Subject, nil))
	}
	ask(t, at, "TOPIC CREATE orders", "+OK")
	ask(t, at, "SEND orders x", "+OK")
	member, generations := at.Dial(), make(map[int]string) // one connection is a member at all three brokers
	for _, name := range []string{"g1", "g2", "g3"} {
		generation := joinAlone(t, member, name, "orders")
		id := *groupAt(t, at, name).Broker
		groups[id], generations[id] = name, generation
	}
	if len(groups) != 3 || len(streams) != 3 {
		t.Fatalf("the groups run at %v, and the streams at %v", groups, streams)
	}
	expectOK(t, member, "COMMIT "+groups[3]+" "+generations[3]+" orders/0@1")
	for _, b := range c.brokers { // requests about all groups
		if got := query(b, "GROUP LIST"); strings.Count(got, `"name"`) != 9 {
			t.Errorf("GROUP LIST: %s", got)
		}
		for subject, want := range map[string]string{"INFO": `"consumers":6,`, "STREAM.LIST": `"consumer_count":2`} {
			m, err := dial(t, b).Request("$JS.API."+subject, nil, harness.Patience)
			succeed(t, err)
			if n := strings.Count(string(m.Data), want); n != 1 && subject == "INFO" || n != 3 && subject != "INFO" {
				t.Errorf("%s: %s", subject, m.Data)
			}
		}
	}
	shellAt(t, at)("trunkline group info "+groups[3], true, "…, run by broker 3, the leader of __groups/…")
	c.awaitHealth()

	victim.Kill()
	if got := member.Read(); !strings.HasPrefix(got, "-ERR ASYNC STALE_GENERATION") || !strings.Contains(got, "JOIN "+groups[3]) {
		t.Errorf("the member gets %q", got)
	}
	if m, err := pulls[3].NextMsg(harness.Patience); err != nil || m.Header.Get("Status") != "409" {
		t.Errorf("the request at the dead broker ends with %v, %v", m, err)
	}
	awaitAnswer(t, at, "COMMITTED "+groups[3], `"offset":1`)
	for id := 1; id <= 2; id++ { // the memberships and requests from before the failover
		expectOK(t, member, "COMMIT "+groups[id]+" "+generations[id]+" orders/0@0")
		awaitAnswer(t, at, "SEND "+streams[id]+" x", "+OK")
		if m, err := pulls[id].NextMsg(harness.Patience); err != nil || string(m.Data) != "x" || m.AckSync() != nil {
			t.Errorf("the request at broker %d gets %v, %v", id, m, err)
		}
		if got := query(at, "GROUP SEEK "+groups[id]+" from="+groups[3]+" dry_run=true"); !strings.Contains(got, `"from":0,"to":1`) {
			t.Errorf("GROUP SEEK: %s", got)
		}
	}
}

func TestGroupsOfASingleBrokerStayInTheFirstPartition(t *testing.T) {
	t.Parallel()
	zk, data := zookeepertest.Start(t), t.TempDir()
	alone := harness.StartOn(t, data)
	ask(t, alone, "SEND orders x", "+OK")
	commitBilling(t, alone, "orders/0@0", "orders/0@1")
	old := []string{"billing", "orders:workers", "audit"}
	for _, name := range old[1:] {
		ask(t, alone, "GROUP CREATE "+name, "+OK")
		ask(t, alone, "GROUP SEEK "+name+" from=billing", "DATA")
	}
	alone.Term()
	first := harness.StartOn(t, data, "--zookeeper", zk.Address)
	if g := groupAt(t, first, "billing"); g.Home != "__groups/0" {
		t.Fatalf("%+v", g)
	}
	second := harness.Start(t, "--zookeeper", zk.Address)
	added := createElsewhere(t, second, "billing")
	ask(t, second, "GROUP CREATE orders:late", "+OK") // it belongs to the groups of its topic
	for _, name := range append(old, "orders:late") {
		ask(t, second, "GROUP CREATE "+name, "-ERR GROUP_EXISTS")
		if g := groupAt(t, second, name); g.Home != "__groups/0" {
			t.Errorf("%+v", g)
		}
	}
	zk.Kill() // the brokers know the homes
	for _, b := range []*harness.Server{first, second} {
		for _, name := range old {
			awaitAnswer(t, b, "COMMITTED "+name, `"offset":1`)
		}
		if g := groupAt(t, b, added); g.Home != "__groups/1" {
			t.Errorf("%+v", g)
		}
	}
}

func TestStreamKeepsTheRecordsOfAGroupAtAnotherBroker(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	js, err := newJetStream(dial(t, c.brokers[0]))
	succeed(t, err)
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.InterestPolicy, MaxMsgs: 100})
	succeed(t, err)
	_, err = js.CreateConsumer(t.Context(), "JOBS", jetstream.ConsumerConfig{Durable: "c"})
	succeed(t, err)
	slow := createElsewhere(t, c.brokers[0], "JOBS:c")
	at, away := coordinator(t, c.brokers, "JOBS:c"), coordinator(t, c.brokers, slow)
	js, err = newJetStream(dial(t, at))
	succeed(t, err)
	consumer, err := js.Consumer(t.Context(), "JOBS", "c")
	succeed(t, err)
	wantFirst := func(seq uint64) { // STREAM.INFO trims what it can
		t.Helper()
		stream, err := js.Stream(t.Context(), "JOBS")
		succeed(t, err)
		if got := stream.CachedInfo().State.FirstSeq; got != seq {
			t.Fatalf("the stream begins at %d, want %d", got, seq)
		}
	}
	member := at.Dial()
	generation := joinAlone(t, member, slow, "JOBS")
	for range 3 {
		pass(t, js, consumer, "JOBS")
	}
	wantFirst(1)
	expectOK(t, member, "COMMIT "+slow+" "+generation+" JOBS/0@1")
	awaitAnswer(t, at, "TOPIC INFO JOBS", `"log_start":1,`)
	c.awaitHealth()
	away.Kill()
	harness.Eventually(t, "the stream is described during the failover", func() bool { _, err := js.Stream(t.Context(), "JOBS"); return err == nil })
	awaitAnswer(t, at, "COMMITTED "+slow, `"offset":1`)
	awaitAnswer(t, at, "SEND JOBS x", "+OK")
	wantFirst(2)
	awaitAnswer(t, at, "GROUP DELETE "+slow, "+OK")
	awaitAnswer(t, at, "TOPIC INFO JOBS", `"log_start":3,`)
}

func TestRestoreLeavesTheGroupsOfOtherPartitions(t *testing.T) {
	t.Parallel()
	brokers, store := startOn(t, 2)
	ask(t, brokers[0], "SEND orders x", "+OK")
	commitBilling(t, brokers[0], "orders/0@0", "orders/0@1")
	lost := createElsewhere(t, brokers[0], "billing")
	ask(t, brokers[0], "GROUP RESTORE", "-ERR BAD_ARGS")
	interrupted := "/restoring/groups-1" // the key that an interrupted restore leaves
	if groupAt(t, brokers[0], lost).Home == "__groups/0" {
		interrupted = "/restoring/groups"
	}
	_, err := store.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: interrupted, Value: []byte("{}")}}})
	succeed(t, err)
	old := coordinator(t, brokers, lost)
	old.Term()
	old.Restart()
	awaitAnswer(t, old, "GROUP RESTORE", `{"groups":[{"name":"`+lost+`","partitions":0,"lag":0}]}`)
	groupAt(t, old, lost)
	awaitAnswer(t, old, "COMMITTED billing", `"offset":1`)
}

func TestJetStreamAnswersAtABrokerThatHasJustStarted(t *testing.T) {
	t.Parallel()
	brokers := start(t, 3)
	ask(t, brokers[0], "GROUP CREATE JOBS:any", "+OK")
	at := brokers[*groupAt(t, brokers[0], "JOBS:any").Broker%len(brokers)] // the one after the coordinator
	at.Kill()
	at.Restart()
	_, err := dial(t, at).Request("$JS.API.CONSUMER.NAMES.JOBS", nil, harness.Patience)
	succeed(t, err)
}
