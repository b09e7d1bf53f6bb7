package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestFullDiskShowsNoRefusedPosition(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		expectAnswer(t, l, "SEND t a", "+OK")
		expectAnswer(t, l, "SEND t b", "+OK")
		expectAnswer(t, l, "GROUP CREATE t:q share=records ack=explicit", "+OK")
		expectAnswer(t, l, "JOIN g t", "+OK")
		generation := strings.Fields(l.Read())[2]
		s.FillDisk(0)
		for strings.HasPrefix(l.Ask("COMMIT g "+generation+" t/0@0"), "+OK") { // uses up the allocated space
		}
		expectAnswer(t, l, "COMMIT g "+generation+" t/0@2", "STORAGE_FULL")
		expectAnswer(t, l, "GROUP SEEK g t@1 force=true", "STORAGE_FULL")
		expectAnswer(t, l, "LEAVE g", "+OK")
		expectAnswer(t, l, "GROUP DELETE g topic=t", "STORAGE_FULL")
		expectAnswer(t, l, "COMMITTED g", `"offset":0`)
		expectAnswer(t, l, "GROUP LAG g", `"lag":2`)
		expectAnswer(t, l, "BACKUP GROUP g", `"next":0`)

		nc := scenario.DialNATS(t, s)
		if _, err := nc.Request(callAPI(t, nc, "CONSUMER.MSG.NEXT.t.q", "1").Reply, nil, time.Second); err == nil {
			t.Error("an acknowledgement is confirmed")
		}
		expectAnswer(t, l, "COMMITTED t:q", `"offset":0`)
		callAPI(t, nc, "CONSUMER.CREATE.t.c", `{"stream_name":"t","config":{"name":"c","mem_storage":true}}`)
		if m := callAPI(t, nc, "CONSUMER.MSG.NEXT.t.c", "1"); string(m.Data) != "a" {
			t.Errorf("a consumer in memory got %q", m.Data)
		}
	})
}

func TestRefusedAcknowledgementCountsWhenItIsStored(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "")
		nc := scenario.DialNATS(t, s)
		sub, err := nc.QueueSubscribeSync("jobs", "workers")
		scenario.Must(t, err)
		var replies []string
		for range 4 {
			expectAnswer(t, l, "SEND jobs a", "+OK")
			m, err := sub.NextMsg(time.Minute)
			scenario.Must(t, err)
			replies = append(replies, m.Reply)
		}
		scenario.Acknowledge(t, s, replies[1], "+ACK")
		expectAnswer(t, l, "GROUP CREATE filler", "+OK")
		free := s.FillDisk(0)
		for strings.HasPrefix(l.Ask("GROUP SEEK filler jobs@0"), "DATA") { // uses up the allocated space
			l.Read()
		}
		scenario.Must(t, nc.Publish(replies[0], nil))
		scenario.Must(t, nc.Publish(replies[3], nil))
		scenario.Must(t, sub.Unsubscribe())
		<-time.After(time.Minute)
		expectAnswer(t, l, "GROUP LAG jobs:workers", `"lag":3,`)
		expectAnswer(t, l, "BACKUP GROUP jobs:workers", `"next":0,"done":[[1,2]]`)
		free()
		<-time.After(time.Minute)
		expectAnswer(t, l, "GROUP LAG jobs:workers", `"lag":1,`)
		expectAnswer(t, l, "COMMITTED jobs:workers", `"offset":2`)
	})
}

// A group with order=key keeps its goroutine for a while after its last member has left.
func TestGroupWithoutMembersPausesBetweenRefusedSaves(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "order=key")
		nc := scenario.DialNATS(t, s)
		for range 3 {
			_, err := nc.RequestMsg(&nats.Msg{Subject: "jobs", Header: nats.Header{"Key": {"k"}}}, time.Minute)
			scenario.Must(t, err)
		}
		first := callAPI(t, nc, "CONSUMER.MSG.NEXT.jobs.workers", "2")
		expectAnswer(t, l, "GROUP CREATE filler", "+OK")
		free := s.FillDisk(0)
		for strings.HasPrefix(l.Ask("GROUP SEEK filler jobs@0"), "DATA") { // uses up the allocated space
			l.Read()
		}
		<-time.After(3 * time.Second)
		scenario.Must(t, nc.Publish(first.Reply, nil))
		<-time.After(5 * time.Second) // a busy loop would stop the fake clock
		if attempts := strings.Count(s.Log(), "was not stored; will retry"); attempts == 0 || attempts > 20 {
			t.Errorf("the group has logged %d attempts", attempts)
		}
		free()
		<-time.After(time.Minute)
		expectAnswer(t, l, "COMMITTED jobs:workers", `"offset":1`)
	})
}

func TestGroupsLeaveBrokerWithCutLink(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.Ask(t, c.Brokers[0], "GROUP CREATE g", "+OK")
		scenario.AwaitHealth(t, c)
		old := scenario.Coordinator(t, c.Brokers, "g")
		others := c.Others(old)
		c.Cut(old.ID, others[0].ID)
		scenario.AwaitAnswer(t, others[0], "GROUP INFO g", fmt.Sprintf(`"broker":%d`, others[1].ID))
		for range 70 { // balancing must not give them back
			<-time.After(time.Second)
			expectAnswer(t, others[1].Line(), "GROUP INFO g", fmt.Sprintf(`"broker":%d`, others[1].ID))
		}
		c.Heal()
		<-time.After(time.Minute)
		scenario.AwaitAnswer(t, others[0], "GROUP INFO g", fmt.Sprintf(`"broker":%d`, old.ID))
	})
}

func TestLagIsUnknownWhileLeaderIsDown(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "partitions=3 replicas=1")
		scenario.Ask(t, c.Brokers[0], "GROUP CREATE t:g ack=none", "+OK")
		scenario.AwaitHealth(t, c)
		at := scenario.Coordinator(t, c.Brokers, "t:g")
		c.Others(at)[0].Kill()
		scenario.AwaitAnswer(t, at, "GROUP LAG t:g", `"lag":-1,"lag_seconds":-1`)
		scenario.AwaitAnswer(t, at, "GROUP INFO t:g", `"unknown_partitions":1`)
	})
}

func TestBackupHasGroupWhoseCreationWasNotConfirmed(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(1))
		l := c.Brokers[0].Line()
		expectAnswer(t, l, "GROUP CREATE g", "+OK") // gives the name a coordinator
		expectAnswer(t, l, "GROUP DELETE g", "+OK")
		expectAnswer(t, l, "BACKUP GROUP g", "UNKNOWN_GROUP")
		_, err := catalog.CreateGroup(t.Context(), sim.Metadata(c), catalog.Group{Name: "g", ID: strings.Repeat("1", 32)})
		scenario.Must(t, err)
		expectAnswer(t, l, "BACKUP GROUP g", `"name":"g"`)
		expectAnswer(t, l, "GROUP DELETE g", "+OK")
	})
}
