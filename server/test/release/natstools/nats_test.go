package natstools

import (
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// The limits for silence are too long to be reached, so that timing decides no check.
const (
	checkMeta      = "server check meta --expect 3 --lag-critical 10 --seen-critical 1h"
	checkJetStream = "server check jetstream --replica-lag-critical 10 --replica-seen-critical 1h"
	checkStream    = "server check stream --peer-expect 3 --peer-lag-critical 10 --peer-seen-critical 1h --stream "
)

func TestToolsDescribeOneServer(t *testing.T) {
	t.Parallel()
	server := testcluster.BrokerOf(t, harness.Start(t, "--nats"))
	brokers := []*testcluster.Broker{server}
	openShop(t, brokers)
	compareExporters(t, brokers)
	describe(t, brokers)
	natsTool{t: t, broker: server}.expect("server check stream --stream ORDERS", passed, "OK ORDERS")
	expectMeta(t, server, critical, "no cluster information")
}

func TestToolsDescribeCluster(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	openShop(t, c.Brokers)
	c.WaitReplicated()
	compareExporters(t, c.Brokers)
	describe(t, c.Brokers)
	controller := c.WaitConnected()
	for _, b := range c.Brokers {
		natsTool{t: t, broker: b}.expect(checkStream+"ORDERS", passed, "3 peers", "replicas are current")
		expectMeta(t, b, passed, "3 peers led by "+nameOf(controller))
	}
}

// expectMeta runs the check of the brokers. It repeats only a check that has timed out, because the tool ignores --timeout
// and waits one second, which a busy machine can exceed.
func expectMeta(t *testing.T, b *testcluster.Broker, code int, text string) {
	t.Helper()
	var err error
	harness.Eventually(t, "the check gets an answer in time", func() bool {
		var output string
		output, err = natsTool{t: t, broker: b}.try(checkMeta, code, text)
		return containsAll("", output, nats.ErrTimeout.Error()) != nil
	})
	if err != nil {
		t.Error(err)
	}
}

// openShop creates the streams of shop, and leaves n clients with a subscription connected to the nth broker.
func openShop(t *testing.T, brokers []*testcluster.Broker) {
	t.Helper()
	nc := scenario.DialNATS(t, brokers[0])
	createStreams(t, nc, len(brokers), shop)
	nc.Close()
	for i, b := range brokers {
		for range i + 1 {
			subscribe(t, scenario.DialNATS(t, b, nats.Name("till-at-"+nameOf(b))), "prices.changed")
		}
	}
}

func subscribe(t *testing.T, nc *nats.Conn, subject string) {
	t.Helper()
	_, err := nc.SubscribeSync(subject)
	scenario.Must(t, err)
	scenario.Must(t, nc.FlushTimeout(harness.Patience))
}

// describe runs the commands that work with and without a cluster, all through the last broker.
func describe(t *testing.T, brokers []*testcluster.Broker) {
	t.Helper()
	tool := natsTool{t: t, broker: brokers[len(brokers)-1]}
	var names, clients []string
	for _, b := range brokers {
		name := nameOf(b)
		names = append(names, name)
		clients = append(clients, "till-at-"+name)
		tool.expect("server info "+name, passed, "Server information for "+name, "Connections:")
		tool.expect("server check server --js-required --name "+name, passed, "OK "+name)
		if err := containsAll("nats top", tool.top(b), "till-at-"+name, "prices.changed"); err != nil {
			t.Error(err)
		}
	}
	// Without the number of servers, the tool would stop waiting soon after the first answer.
	count := fmt.Sprint(" ", len(brokers))
	tool.expect("server ls --no-compact"+count, passed, names...)
	tool.expect("server report cpu"+count, passed, names...)
	tool.expect("server report mem"+count, passed, names...)
	tool.expect("server report connections"+count, passed, clients...)
	tool.expect("server report accounts $G"+count, passed, "$G")
	tool.expect("server report health"+count, passed, fmt.Sprintf("ok: %d / err: 0", len(brokers)))
	if len(brokers) > 1 {
		tool.expect("server report routes"+count, passed, names...)
	}
	report := tool.expect("server report jetstream --no-compact"+count, passed)
	for _, name := range names {
		row := regexp.MustCompile(name + `\*? +│[^│]*│ 3 +│ 3 +│ 31 +│`) // after the cluster: streams, consumers and messages
		if !row.MatchString(report) {
			t.Errorf("no row matches %s:\n%s", row, report)
		}
	}

	tool.expect("server check connection --connect-warn 1m --connect-critical 2m --rtt-warn 1m --rtt-critical 2m --req-warn 1m --req-critical 2m", passed)
	tool.expect(checkJetStream, passed, "replicas_ok=3")
	const checkConsumer = "server check consumer --stream ORDERS --consumer billing --unprocessed-critical "
	tool.expect(checkConsumer+"14", passed, "pending=13")
	tool.expect(checkConsumer+"12", critical, "pending=13")
}

// startHealthy starts three voters with the streams of shop, and waits until the checks pass.
func startHealthy(t *testing.T, o testcluster.Options) *testcluster.Cluster {
	t.Helper()
	o.Quorum = true
	c := testcluster.Start(t, o)
	c.WaitVoters(1, 2, 3)
	createStreams(t, scenario.DialNATS(t, c.Brokers[0]), 3, shop)
	awaitHealthy(natsTool{t: t, broker: c.Brokers[0]})
	return c
}

func awaitHealthy(tool natsTool) {
	tool.t.Helper()
	tool.await(checkMeta, passed, "3 peers")
	tool.await(checkJetStream, passed, "replicas_ok=3")
	tool.await("server report health 3", passed, "ok: 3 / err: 0")
}

// The link between a leader and a follower is cut. Both still reach the controller, so no broker is down.
func TestChecksFailWhileReplicaLags(t *testing.T) {
	t.Parallel()
	c := startHealthy(t, testcluster.Options{Session: 20 * time.Second, LagMax: 3 * time.Second, Env: []string{testcluster.NoSilenceTimeout}})
	controller := c.WaitConnected()
	at := slices.IndexFunc(shop, func(s stream) bool { return c.WaitInSync(s.name)[0].Leader != controller.ID })
	if at < 0 {
		t.Fatal("the controller leads all streams")
	}
	name := shop[at].name
	leader := c.Broker(c.WaitInSync(name)[0].Leader)
	follower := c.Broker(1 + 2 + 3 - leader.ID - controller.ID)

	c.Cut(leader.ID, follower.ID)
	publish(t, scenario.DialNATS(t, leader), name, 20)
	controller.WaitFor(name, "the follower is out of sync", func(p testcluster.Partition) bool { return len(p.ISR) == 2 })
	tool := natsTool{t: t, broker: controller}
	tool.expect(checkStream+name, critical, "1 replicas lagged")
	tool.expect(checkJetStream, critical, "unhealthy streams", "replicas_fail=0")
	tool.await(checkMeta, critical, "not current", "peer_offline=0")
	tool.await("server report health 3", passed, "ok: 0 / err: 3", name+"/0 has 2 of 3 replicas in sync")

	c.Heal()
	awaitHealthy(tool)
	tool.await(checkStream+name, passed, "replicas are current")
}

func TestChecksFailWithoutBrokerAndWithoutMajority(t *testing.T) {
	t.Parallel()
	c := startHealthy(t, testcluster.Options{Direct: true, Session: 6 * time.Second, LagMax: 3 * time.Second})
	survivor := c.WaitConnected()
	others := c.Others(survivor)
	tool := natsTool{t: t, broker: survivor}

	others[0].Kill()
	tool.await(checkMeta, critical, "1 offline")
	tool.await(checkStream+"ORDERS", critical, "1 replicas offline")
	tool.await(checkJetStream, critical, "3 unhealthy streams")
	tool.await("server report health 2", passed, "ok: 0 / err: 2", fmt.Sprintf("broker %d is down", others[0].ID))
	tool.expect("server ls --no-compact 2", passed, nameOf(survivor), nameOf(others[1]))

	others[1].Kill()
	tool.await("server report health 1", passed, "ok: 0 / err: 1", "the metadata store is unavailable")
	expectMeta(t, survivor, critical, "No leader")
	tool.expect("server report jetstream 1", passed, "No cluster meta leader found")
	tool.expect("server ls --no-compact 1", passed, nameOf(survivor))

	c.StartAll()
	awaitHealthy(tool)
}
