package httpapi

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestEveryBrokerAnswersAlsoAfterAFailover(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	var all []user
	env := []string{"TRUNKLINE_STORAGE_RESERVE=1MiB", "TRUNKLINE_CLUSTER_BALANCE=off", "TRUNKLINE_LIMITS_PUBLISH_TIMEOUT=1s"}
	_, _, registry := startRegistry(t, nameSchema)
	env = append(env, registry)
	for id := range 3 {
		all = append(all, user{T: t, server: harness.StartIn(t, env, "--zookeeper", zk.Address, "--broker-id", strconv.Itoa(id))})
	}
	for _, u := range all {
		u.await("GET /cluster", `200 {…"running"…"running"…"running"…`)
	}
	// A repeated creation reports that the name exists, so the tests look at the result.
	harness.Eventually(t, "the topic and the group exist", func() bool {
		all[0].ask(`POST /topics {"name":"orders","settings":{"partitions":3,"replicas":3}}`)
		all[1].ask(`POST /groups {"name":"billing"}`)
		return all[2].ask("GET /topics/orders")[0] == '2' && all[2].ask("GET /groups/billing")[0] == '2'
	})
	for i, u := range all {
		u.await(fmt.Sprintf("POST /topics/orders/records?partition=0&id=%d v%[1]d", i), fmt.Sprintf(`200 {…"offset":%d,…`, i))
		u.await(fmt.Sprintf(`POST /groups/billing/seek {"to":["orders/0@%d"]}`, i), fmt.Sprintf(`200 {…"to":%d}]}`, i))
		u.await(`PATCH /groups/billing {"settings":{"start":"latest"}}`, `200 {"name":"billing"}`)
		u.await(`PATCH /groups/billing {"settings":{"start":"soon"}}`, `400 {"error":{"code":"BAD_SETTING",…"hint":"…earliest…`)
		u.await("GET /cluster/plugins?broker=1", `200 …"filelog"…`)
		u.await("POST /cluster/rebalance?dry_run", `200 {"dry_run":true,…`)
	}
	for _, request := range []string{"POST /cluster/brokers/2/drain?dry_run", "POST /cluster/brokers/2/undrain", "DELETE /cluster/moves?dry_run"} {
		if got := all[0].ask(request); got[0] != '2' && !strings.Contains(got, "replicas") { // three brokers cannot spare one
			t.Errorf("%s: %s", request, got)
		}
	}
	drain(all[1], harness.StartIn(t, env, "--zookeeper", zk.Address, "--broker-id", "3"))
	var group answer.GroupInfo
	harness.Eventually(t, "all replicas are in sync", func() bool {
		var c answer.Cluster
		all[0].decode("GET /cluster", &c)
		return len(c.UnderReplicated)+len(c.Offline)+c.Moving == 0 && c.GroupsMinInSync > 0
	})
	all[0].decode("GET /groups/billing", &group)
	u := all[(*group.Broker+1)%3]
	u.await("GET /topics/orders/records", `200 {…"v0"…"v1"…"v2"…`)
	events := u.follow("GET /topics/orders/records")

	all[*group.Broker].server.Kill()
	u.await("GET /groups/billing/lag", `200 {…"offset":2,…`)
	u.await(`POST /groups/billing/seek {"to":["orders/0@0"]}`, "200 …")
	for p := range 3 { // the killed broker has led one of them
		u.await(fmt.Sprintf("POST /topics/orders/records?partition=%d&id=after%[1]d after%[1]d", p), "200 …")
		events.expect(value(fmt.Sprint("after", p)))
	}
	other := all[(*group.Broker+2)%3].with("Last-Event-ID: " + events.id)
	other.await("POST /topics/orders/records?id=last last", "200 …")
	other.await("GET /topics/orders/records?text=last", `200 {…"last"…`)
	other.follow("GET /topics/orders/records").expect(value("last"))
	other.await("POST /topics/orders/records?id=avro "+anna, "200 …")
	u.await("GET /topics/orders/records?decode&where=name=anna", `200 …"value_decoded":{"name":"anna"}}]…`)

	// Two of three replicas are left, so the leader waits for a paused follower.
	leader := -1
	harness.Eventually(t, "a running broker leads", func() bool {
		var topic answer.Topic
		u.decode("GET /topics/orders", &topic)
		leader = int(topic.Partitions[0].Leader)
		return leader >= 0 && leader != int(*group.Broker)
	})
	defer all[3-leader-int(*group.Broker)].server.Freeze()()
	got := all[leader].ask("POST /topics/orders/records?partition=0 x")
	// On a slow machine the leader may notice the pause first, and refuse the record.
	if !harness.Matches(`503 {"error":{"code":"TIMEOUT",…"outcome":"unknown"}}`, got) && !harness.Matches(refusal(503, "STORAGE_…"), got) {
		t.Errorf("got %s", got)
	}
}

// drain gives a fourth broker the only copy of some records, drains it, and stops it.
func drain(u user, fourth *harness.Server) {
	there := user{T: u.T, server: fourth}
	there.await("GET /cluster", `200 {…"running"…"running"…"running"…"running"…`)
	u.await(`POST /topics {"name":"tips","settings":{"partitions":1,"replicas":1}}`, refusal(400, "TOPIC_EXISTS"))
	u.await("POST /topics/tips/records?id=1 two euros", "200 …")
	harness.Eventually(u, "the fourth broker has the topic", func() bool {
		u.server.Dial().Ask("CLUSTER MOVE tips/0 to=3")
		return strings.Contains(u.ask("GET /topics/tips"), `"replicas":[3]`)
	})
	u.await("POST /cluster/brokers/3/drain?dry_run", `200 {"dry_run":true,…"topic":"tips",…"from":[3],…`)
	u.await("POST /cluster/brokers/3/drain", `200 {"dry_run":false,…`)
	harness.Eventually(u, "the drained broker has no replica", func() bool {
		var c answer.Cluster
		u.decode("GET /cluster", &c)
		return c.Moving == 0 && slices.ContainsFunc(c.Brokers, func(b answer.ClusterBroker) bool { return b.ID == 3 && b.Draining && b.Replicas == 0 })
	})
	fourth.Term()
	u.await("GET /topics/tips/records", `200 {…"two euros"…`)
}
