package sim

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestBucketIsAPluginOfTheBroker(t *testing.T) {
	Run(t, func(t *testing.T) {
		l := Start(t, testcluster.Options{Alone: true, Bucket: membucket.New()}).Brokers[0].Line()
		if got := l.Ask("PLUGIN RELOAD objects/s3"); strings.HasPrefix(got, "-ERR") {
			t.Error(got)
		}
	})
}
