package console

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestAnyBrokerShowsTheCluster(t *testing.T) {
	t.Parallel()
	o := scenario.Options(2, "cluster: {balance: off, move_rate: 4KiB}")
	o.Session = 20 * time.Second
	o.Env = rarePings
	cluster := testcluster.Start(t, o)
	first, second := cluster.Broker(1).Server, cluster.Broker(2).Server
	c := dial(t, first, connectAs("till"))
	c.must("TOPIC CREATE orders partitions=4 replicas=1", "TOPIC CREATE payments partitions=2 replicas=2")
	c.order("orders", 0, 40)
	c.must("GROUP CREATE billing", "GROUP SEEK billing orders@earliest")
	var b *tab
	for _, s := range []*harness.Server{second, first} { // one of them does not run the group
		b = newTab(t, s)
		b.open("/topics/orders", "40 records, newest first")
		b.open("/groups/billing/seek?to=latest")
		b.follow("Reset offsets", "Lag 0 records")
		b.open("/connections", "till")
		b.open("/plugins", "Broker 1", "Broker 2")
		b.open("/brokers", "2 of 2", "controller", first.Client, second.Client)
	}
	watchMove(b, c)
	cluster.Broker(2).Kill()
	b.open("/brokers", "1 of 2", "down", "offline")
	b.looksWhole("broker-down")
	b.open("/topics/orders", "Records are missing")
	b.open("/topics/orders/partitions", "offline")
	b.looksWhole("offline")
	b.open("/topics", "broker 2 is down")
	b.open("/", "The charts may be too low")
	b.open("/topics/orders/delete", "and the records of 2 partitions that cannot be read")
}

// watchMove begins a move that would take many minutes, and cancels it.
func watchMove(b *tab, c conn) {
	c.must("TOPIC CREATE archive partitions=1 replicas=1 sync=never")
	for range 512 {
		c.must(fmt.Sprintf("PUB archive %d\r\n%s", 4<<10, strings.Repeat("x", 4<<10)))
	}
	from, to := 1, 2
	if strings.Contains(c.must("METADATA archive"), `"leader":2`) {
		from, to = to, from
	}
	c.must(fmt.Sprint("CLUSTER MOVE archive/0 to=", to))
	harness.Eventually(b.t, "the move has made progress", func() bool {
		return regexp.MustCompile(`"copied":[1-9]\d*,"state":"copying"`).MatchString(c.must("CLUSTER MOVES"))
	})
	b.open("/moves", "Pending moves 1", fmt.Sprintf("archive/0 copying %d %d", from, to), "of 2")
	b.await(`(p => p.value > 0 && p.value < p.max)(document.querySelector("td progress"))`)
	b.looksWhole("moving")
	b.open("/brokers", "Moving 1")
	c.must("CLUSTER CANCEL")
	harness.Eventually(b.t, "the move has ended", func() bool { return strings.Contains(c.must("CLUSTER MOVES"), `"moves":[]`) })
	b.open("/moves", "No replicas are moving")
}

func TestBridgeWithoutItsServer(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "trunkline.yaml")
	config := fmt.Sprintf("bridges:\n  - name: edge\n    nats: nats://%s\n    export:\n      - topic: orders\n        subject: shop.orders\n",
		harness.FreeAddress(t))
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	b := newTab(t, harness.Start(t, "--config", file))
	b.open("/bridges", "edge", "export orders shop.orders")
	b.looksWhole("bridge")
}
