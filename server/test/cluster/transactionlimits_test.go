package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestConfigurationLimitsTheTimeoutOfTransactions(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{Alone: true}, true)
		p.do(p.Init(24*time.Hour), kerr.InvalidTransactionTimeout)
		scenario.Ask(t, p.served, "BEGIN timeout=24h", "-ERR BAD_ARGS")
		sim.Reload(p.cluster, "limits: {transaction_timeout: 24h}")
		p.do(p.Init(24*time.Hour), nil)
		p.do(p.Init(25*time.Hour), kerr.InvalidTransactionTimeout)
		scenario.Ask(t, p.served, "BEGIN timeout=24h", "+OK")
	})
}

func TestLimitOfOpenTransactionsIsLoggedAndReported(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{Alone: true}, true)
		p.cluster.CreateTopic("a", "partitions=1")
		nc, err := p.cluster.DialContext(t.Context(), "tcp", p.served.Kafka)
		scenario.Must(t, err)
		k := kafkaconn.New(t, nc)
		for i := range 5000 {
			other := kafkaconn.Transaction{ID: fmt.Sprint(i), NewEpochs: true}
			other.Follow(k.Ask(other.Init(time.Hour)))
			k.Ask(other.Produce("a", 0, "x"))
		}
		p.do(p.Produce("a", 0, "x"), kerr.NotEnoughReplicas)
		scenario.AwaitAnswer(t, p.served, "CLUSTER INFO", "a/0 has reached the limit of 5000 open transactions")
		if !strings.Contains(p.served.Log(), "limit of open transactions") {
			t.Error("the log does not name the limit")
		}
	})
}

func TestNewIDsAndFirstTransactionsNeedNoMetadataStore(t *testing.T) {
	for _, newEpochs := range []bool{false, true} {
		sim.Run(t, func(t *testing.T) {
			p := startTransactor(t, testcluster.Options{}, newEpochs)
			c := p.cluster
			c.CreateTopic("a", "partitions=1")
			c.WaitReplicated()
			<-time.After(time.Second)
			c.Stores[0].Kill()
			<-time.After(20 * time.Second)
			for i := range 8 {
				p.ID = fmt.Sprint("job-", i)
				p.do(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: p.ID, CoordinatorType: 1}, nil)
				p.do(p.Init(time.Minute), nil)
				p.write("a", fmt.Sprint(i))
				p.do(p.End(i%4 == 3), nil)
			}
			for _, b := range c.Brokers {
				awaitVisible(t, b, "a", "3", "7")
			}
			testcluster.PowerLoss(c.Brokers...)
			c.Stores[0].Restart()
			c.StartAll()
			awaitVisible(t, c.Brokers[0], "a", "3", "7")
			harness.Eventually(t, "the metadata store has the flag", func() bool {
				e, _ := sim.Metadata(c).Get(t.Context(), "/topics/a")
				return strings.Contains(string(e.Value), `"transactions":true`)
			})
		})
	}
}

func TestFirstTransactionInAnOutageNeedsAllBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{}, false)
		c := p.cluster
		c.CreateTopic("a", "partitions=1")
		c.WaitReplicated()
		running := c.Brokers[:2]
		<-time.After(20 * time.Second)
		var requests []kmsg.Request
		for i := range 8 {
			p.ID = fmt.Sprint("job-", i)
			p.do(p.Init(time.Hour), nil)
			requests = append(requests, p.AddPartition("a", 0))
		}
		c.Stores[0].Kill()
		<-time.After(20 * time.Second)
		c.Brokers[2].Kill()
		for _, b := range running {
			nc, err := c.DialContext(t.Context(), "tcp", b.Kafka)
			scenario.Must(t, err)
			k := kafkaconn.New(t, nc)
			for _, r := range requests {
				if err := kerr.ErrorForCode(kafkaconn.Code(k.Ask(r))); !kerr.IsRetriable(err) && err != kerr.ConcurrentTransactions {
					t.Errorf("got %v, want a retriable error", err)
				}
			}
		}
	})
}
