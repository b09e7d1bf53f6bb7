package cluster

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestDeathOfABrokerInterruptsOnlyItsShare(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	at, victim := c.Brokers[0], c.Brokers[2]
	nc := scenario.DialNATS(t, at)
	js, err := scenario.NewJetStream(nc)
	scenario.Must(t, err)
	groups, streams, pulls := make(map[int]string), make(map[int]string), make(map[int]*nats.Subscription) // by broker
	for _, name := range []string{"A", "B", "C"} {
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name})
		scenario.Must(t, err)
		for _, consumer := range []string{"c", "d"} {
			_, err = js.CreateConsumer(t.Context(), name, jetstream.ConsumerConfig{Durable: consumer})
			scenario.Must(t, err)
		}
		id := *scenario.GroupAt(t, at, name+":c").Broker
		if other := *scenario.GroupAt(t, at, name+":d").Broker; other != id {
			t.Errorf("the consumers of %s run at the brokers %d and %d", name, id, other)
		}
		streams[id] = name
		pulls[id], err = nc.SubscribeSync(nats.NewInbox())
		scenario.Must(t, err)
		scenario.Must(t, nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+name+".c", pulls[id].Subject, nil))
		pulled, err := js.Consumer(t.Context(), name, "c")
		scenario.Must(t, err)
		harness.Eventually(t, "the request waits", func() bool { return scenario.ConsumerInfo(t, pulled).NumWaiting == 1 })
	}
	scenario.Ask(t, at, "TOPIC CREATE orders", "+OK")
	scenario.Ask(t, at, "SEND orders x", "+OK")
	member, generations := at.Line(), make(map[int]string) // one connection is a member at all three brokers
	for _, name := range []string{"g1", "g2", "g3"} {
		generation := scenario.JoinAlone(t, member, name, "orders")
		id := *scenario.GroupAt(t, at, name).Broker
		groups[id], generations[id] = name, generation
	}
	if len(groups) != 3 || len(streams) != 3 {
		t.Fatalf("the groups run at %v, and the streams at %v", groups, streams)
	}
	scenario.ExpectOK(t, member, "COMMIT "+groups[3]+" "+generations[3]+" orders/0@1")
	for _, b := range c.Brokers { // requests about all groups
		if got := scenario.Query(b, "GROUP LIST"); strings.Count(got, `"name"`) != 9 {
			t.Errorf("GROUP LIST: %s", got)
		}
		for subject, want := range map[string]string{"INFO": `"consumers":6,`, "STREAM.LIST": `"consumer_count":2`} {
			m, err := scenario.DialNATS(t, b).Request("$JS.API."+subject, nil, harness.Patience)
			scenario.Must(t, err)
			if n := strings.Count(string(m.Data), want); n != 1 && subject == "INFO" || n != 3 && subject != "INFO" {
				t.Errorf("%s: %s", subject, m.Data)
			}
		}
	}
	shellAt(t, at)("trunkline group info "+groups[3], true, "…, run by broker 3, the leader of __groups/…")
	scenario.AwaitHealth(t, c)

	victim.Kill()
	if got := member.Read(); !strings.HasPrefix(got, "-ERR ASYNC STALE_GENERATION") || !strings.Contains(got, "JOIN "+groups[3]) {
		t.Errorf("the member gets %q", got)
	}
	if m, err := pulls[3].NextMsg(harness.Patience); err != nil || m.Header.Get("Status") != "409" {
		t.Errorf("the request at the dead broker ends with %v, %v", m, err)
	}
	scenario.AwaitAnswer(t, at, "COMMITTED "+groups[3], `"offset":1`)
	for id := 1; id <= 2; id++ { // the memberships and requests from before the failover
		scenario.ExpectOK(t, member, "COMMIT "+groups[id]+" "+generations[id]+" orders/0@0")
		scenario.AwaitAnswer(t, at, "SEND "+streams[id]+" x", "+OK")
		if m, err := pulls[id].NextMsg(harness.Patience); err != nil || string(m.Data) != "x" || m.AckSync() != nil {
			t.Errorf("the request at broker %d gets %v, %v", id, m, err)
		}
		if got := scenario.Query(at, "GROUP SEEK "+groups[id]+" from="+groups[3]+" dry_run=true"); !strings.Contains(got, `"from":0,"to":1`) {
			t.Errorf("GROUP SEEK: %s", got)
		}
	}
}

func TestGroupsOfASingleBrokerStayInTheFirstPartition(t *testing.T) {
	t.Parallel()
	zk, data := zookeepertest.Start(t), t.TempDir()
	alone := harness.StartOn(t, data)
	scenario.Ask(t, alone, "SEND orders x", "+OK")
	scenario.CommitBilling(t, alone, "orders/0@0", "orders/0@1")
	old := []string{"billing", "orders:workers", "audit"}
	for _, name := range old[1:] {
		scenario.Ask(t, alone, "GROUP CREATE "+name+" ack=none", "+OK")
		scenario.Ask(t, alone, "GROUP SEEK "+name+" from=billing", "DATA")
	}
	alone.Term()
	first := harness.StartOn(t, data, "--zookeeper", zk.Address)
	if g := scenario.GroupAt(t, first, "billing"); g.Home != "__groups/0" {
		t.Fatalf("%+v", g)
	}
	second := harness.Start(t, "--zookeeper", zk.Address)
	added := scenario.CreateElsewhere(t, second, "billing")
	scenario.Ask(t, second, "GROUP CREATE orders:late ack=none", "+OK") // it belongs to the groups of its topic
	for _, name := range append(old, "orders:late") {
		scenario.Ask(t, second, "GROUP CREATE "+name+" ack=none", "-ERR GROUP_EXISTS")
		if g := scenario.GroupAt(t, second, name); g.Home != "__groups/0" {
			t.Errorf("%+v", g)
		}
	}
	zk.Kill() // the brokers know the homes
	for _, b := range []*harness.Server{first, second} {
		for _, name := range old {
			scenario.AwaitAnswer(t, b, "COMMITTED "+name, `"offset":1`)
		}
		if g := scenario.GroupAt(t, b, added); g.Home != "__groups/1" {
			t.Errorf("%+v", g)
		}
	}
}
