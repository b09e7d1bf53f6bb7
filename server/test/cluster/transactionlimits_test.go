package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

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
