package integration

import (
	"strconv"
	"testing"

	client "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestClosedQueueConsumerReturnsUnseenRecords(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	scenario.CreateJobs(t, s, "max_deliver=1")
	scenario.PublishNumbers(t, connectNATS(t, s), "jobs", 0, 30)
	c, err := client.Dial(t.Context(), s.Client)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	for i := range 4 {
		q, err := c.NewQueueConsumer(t.Context(), "jobs:workers")
		if err != nil {
			t.Fatal(err)
		}
		if i > 0 { // the first one looks at nothing
			got, err := q.Poll(t.Context(), 1)
			if err != nil || string(got[0].Value) != strconv.Itoa(i-1) || got[0].Ack() != nil {
				t.Fatalf("consumer %d: %v, %v", i, got, err)
			}
		}
		if err := q.Close(); err != nil {
			t.Fatal(err)
		}
	}
	l := scenario.SubscribeJobs(t, s)
	for i := 3; i < 10; i++ {
		scenario.NextJob(t, l, i, 1)
	}
	scenario.AwaitJobsInfo(t, s, `"given_up":0`)
	scenario.Request(t, s.Dial(), "UNSUB 1 seen=none", "+OK")
}
