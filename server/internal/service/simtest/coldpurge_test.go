package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestColdPurgeCountsOnlyMessages(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		wantPurge := func(b *testcluster.Broker, request, want string) {
			t.Helper()
			m, err := scenario.DialNATS(t, b).Request("$JS.API.STREAM.PURGE.t", []byte(request), time.Minute)
			scenario.Must(t, err)
			if !strings.Contains(string(m.Data), want) {
				t.Errorf("%s: %s, want %s", request, m.Data, want)
			}
		}
		w := newStepwise(t, c.Cluster, "one")
		for range 3 { // objects with five offsets and two messages
			scenario.Ask(t, c.leader(), "TOPIC ALTER t segment.time=1h", "+OK")
			w.send("aborted").end(false)
			w.send("a").send("b").end(true)
			<-time.After(time.Second) // the marker is written
			scenario.Ask(t, c.leader(), "TOPIC ALTER t segment.time=1s", "+OK")
			c.evict()
		}
		scenario.Ask(t, c.leader(), "TOPIC ALTER t segment.time=1h", "+OK")
		w.send("local").end(true)
		c.failDownloads()
		c.move() // the new leader cannot read which offsets are hidden
		other := c.Others(c.leader())[0]
		wantPurge(other, `{"seq":6}`, `"purged":2}`)
		wantPurge(other, `{"seq":9}`, "service unavailable")
		c.bucket.Intercept(nil)
		<-time.After(2 * time.Second)
		wantPurge(c.leader(), `{"seq":9}`, `"purged":1}`)
		wantPurge(other, `{}`, `"purged":4}`)
		wantPurge(other, `{}`, `"purged":0}`)
	})
}
