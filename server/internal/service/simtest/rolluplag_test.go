package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestRollupNeedsItsPermissionAtABrokerWithOldSettings(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Session: 20 * time.Second})
		scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"a"}, MaxMsgs: 10})
		entry := c.Others(c.Broker(c.WaitInSync("S")[0].Leader))[0]
		entry.Ask("USER ADD root admin=true password=secret")
		c.SetLogin("root", "secret")
		entry.Ask("USER ADD app password=secret")
		entry.Ask("ACL ADD app produce topic:>")
		c.SetLogin("app", "secret")
		rollup := testcluster.Produce("S/0", packedBatch(t, withHeaders("", "Nats-Rollup", "all", "Nats-Subject", "a")))
		if got := entry.Ask(rollup).Line; !strings.HasPrefix(got, "+OK") {
			t.Fatalf("as data: %s", got)
		}

		c.Cut(entry.ID, testcluster.ZooKeeper)
		store := sim.Metadata(c)
		topic, err := store.Get(t.Context(), "/topics/S")
		scenario.Must(t, err)
		changed := strings.Replace(string(topic.Value), `"allow_rollup_hdrs":false`, `"allow_rollup_hdrs":true`, 1)
		_, err = store.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: topic.Key, Value: []byte(changed)}}})
		scenario.Must(t, err)
		<-time.After(time.Second)
		if got := entry.Ask(rollup).Line; !strings.Contains(got, "allow_rollup_hdrs") {
			t.Errorf("got %s with the topic %s", got, changed)
		}
	})
}
