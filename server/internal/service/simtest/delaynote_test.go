package simtest

import (
	"cmp"
	"io"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestLagAndConsoleNameTheTransactionThatDelaysAGroup(t *testing.T) {
	aloneAndInCluster(t, func(t *testing.T, c *testcluster.Cluster) {
		scenario.Ask(t, c.Brokers[0], "TOPIC CREATE t", "+OK")
		scenario.JoinAlone(t, c.Brokers[0].Line(), "g", "t")
		newStepwise(t, c, "till").send("a").send("b")
		for _, b := range c.Brokers {
			scenario.AwaitAnswer(t, b, "GROUP LAG g", `"delayed":2`)
			scenario.AwaitAnswer(t, b, "OFFSETS t", `"delayed":2`)
			for _, path := range []string{"/groups/g", "/topics/t"} {
				res, err := b.HTTPClient().Get("http://" + b.HTTP + path)
				scenario.Must(t, err)
				page, err := io.ReadAll(res.Body)
				scenario.Must(t, cmp.Or(err, res.Body.Close()))
				if !strings.Contains(string(page), "The records from t/0@0 on wait for an open transaction: till,") {
					t.Errorf("%s has no note:\n%s", path, page)
				}
			}
		}
	})
}
