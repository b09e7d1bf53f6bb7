package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// A partition stalls because its followers are paused. It receives more records than it can write ahead and queue.
func TestStalledPartitionDoesNotDelayOtherPartitions(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const records, recordBytes = 256, 64 << 10
		c := startTrouble(t, testcluster.Options{
			Session: 20 * time.Second, LagMax: time.Minute, PublishTimeout: 10 * time.Minute, Env: []string{"TRUNKLINE_LIMITS_PENDING=64MiB"},
		})
		c.CreateTopic("fine", "partitions=6 replicas=1")
		fine := fmt.Sprint("fine/", slices.IndexFunc(c.WaitInSync("fine"), func(p testcluster.Partition) bool { return p.Leader == c.Leader.ID }))
		c.Await("+OK", func() testcluster.Answer { return c.Leader.Ask("SEND " + fine + " first") })
		conn := c.Dial(c.Leader)
		expect := func(prefix, inPayload string) {
			t.Helper()
			line, err := conn.ReadLine()
			if line == "PONG" && strings.HasPrefix(prefix, "MSG _INBOX.t.") { // it follows the last outcome, but may precede acknowledgements
				line, err = conn.ReadLine()
			}
			payload := ""
			if strings.HasPrefix(line, "MSG ") {
				payload, err = conn.ReadLine()
			}
			if err != nil || !strings.HasPrefix(line, prefix) || !strings.Contains(payload, inPayload) {
				t.Fatalf("got %q %q (%v), want %q with %q", line, payload, err, prefix, inPayload)
			}
		}
		conn.Send(`CONNECT {"lang":"go","verbose":false,"addresses":true}` + "\r\nSUB _INBOX.> 1\r\nPING")
		expect("PONG", "")
		next := len(c.Leader.ReadAll("t", 0))

		c.Follower.Pause()
		c.Third.Pause()
		for i := range records {
			conn.Send(fmt.Sprintf("PUB t/0 _INBOX.t.%d %d\r\n%s", i, recordBytes, strings.Repeat("v", recordBytes)))
		}
		conn.Send("PING\r\nPUB _INBOX.live 2\r\nhi\r\nPUB " + fine + " _INBOX.fine 1\r\nx")
		expect("MSG _INBOX.live ", "hi")
		expect("MSG _INBOX.fine ", `"durability":"disk"`)

		c.Follower.Resume()
		c.Third.Resume()
		for i := range records {
			expect(fmt.Sprintf("MSG _INBOX.t.%d ", i), fmt.Sprintf(`"offset":%d,`, next+i))
		}
	})
}
