package simtest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// totals has the numbers that /jsz and the account info share.
type totals struct {
	Streams, Consumers               int
	Messages, Bytes, Memory, Storage int64
	StreamsLed                       int `json:"streams_leader"`
	ConsumersLed                     int `json:"consumers_leader"`
}

func getJSON[T any](t *testing.T, b *testcluster.Broker, path string) (page T) {
	t.Helper()
	got, err := b.HTTPClient().Get("http://" + b.HTTP + path)
	scenario.Must(t, err)
	defer got.Body.Close()
	scenario.Must(t, json.NewDecoder(got.Body).Decode(&page))
	return page
}

// recountAccount computes the account info, and the bytes that b leads, from the descriptions of all topics and groups.
func recountAccount(t *testing.T, b *testcluster.Broker) (sum totals, ledBytes int64) {
	t.Helper()
	var names struct{ Streams []string }
	scenario.Must(t, json.Unmarshal([]byte(scenario.API(t, b, "STREAM.NAMES", "")), &names))
	for _, name := range names.Streams {
		var topic struct {
			Partitions []struct {
				Bytes  int64
				Leader *int
			}
		}
		scenario.Must(t, b.Query("TOPIC INFO "+name, &topic))
		sum.Streams++
		for _, p := range topic.Partitions {
			sum.Storage += p.Bytes
			if p.Leader == nil || *p.Leader == b.ID {
				ledBytes += p.Bytes
			}
		}
	}
	var list answer.Groups
	scenario.Must(t, b.Query("GROUP LIST", &list))
	for _, g := range list.Groups {
		if strings.Contains(g.Name, ":") {
			sum.Consumers++
		}
	}
	return sum, ledBytes
}

// compareTotals reads the kept totals, and then recounts them.
func compareTotals(t *testing.T, b *testcluster.Broker, step string) {
	t.Helper()
	kept := getJSON[totals](t, b, "/jsz")
	var account totals
	scenario.Must(t, json.Unmarshal([]byte(scenario.API(t, b, "INFO", "")), &account))
	varz := getJSON[struct{ JetStream struct{ Stats totals } }](t, b, "/varz").JetStream.Stats
	if want := getJSON[totals](t, b, "/jsz?streams=true"); kept != want {
		t.Errorf("%s: /jsz has %+v, want %+v", step, kept, want)
	}
	if want, led := recountAccount(t, b); account != want || varz.Storage != led {
		t.Errorf("%s: the account has %+v, and /varz %d bytes, want %+v and %d", step, account, varz.Storage, want, led)
	}
}

// changeTotals runs a step of the tests below: a request of either protocol, or an action such as "wait 1s".
func changeTotals(t *testing.T, b *testcluster.Broker, step string) {
	t.Helper()
	switch word, rest, _ := strings.Cut(step, " "); {
	case word == "publish":
		nc := scenario.DialNATS(t, b)
		defer nc.Close()
		for i := range 5 {
			_, err := nc.Request(rest, fmt.Append(nil, "value ", i), harness.Patience)
			scenario.Must(t, err)
		}
	case word == "wait":
		pause, err := time.ParseDuration(rest)
		scenario.Must(t, err)
		<-time.After(pause)
	case word == "power":
		testcluster.PowerLoss(b)
		b.Start()
		<-time.After(2 * time.Minute)
	case strings.Contains(word, "."):
		if got := scenario.API(t, b, word, rest); strings.Contains(got, `"error"`) {
			t.Fatalf("%s: %s", step, got)
		}
	default:
		if got := scenario.Query(b, step); strings.HasPrefix(got, "-ERR") {
			t.Fatalf("%s: %s", step, got)
		}
	}
}

func TestTotalsMatchARecountAfterEachChange(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		options := scenario.Options(1)
		options.Alone = true
		b := sim.Start(t, options).Brokers[0]
		for _, step := range []string{
			`STREAM.CREATE.plain {"name":"plain","subjects":["plain.*"]}`,
			`STREAM.CREATE.last {"name":"last","subjects":["last.*"],"max_msgs_per_subject":2,"storage":"memory"}`,
			`STREAM.CREATE.aged {"name":"aged","max_age":30000000000,"duplicate_window":1000000000}`,
			`STREAM.CREATE.jobs {"name":"jobs","retention":"workqueue"}`,
			"TOPIC CREATE t partitions=2", "publish plain.a", "publish plain.b", "publish last.a", "publish last.b", "publish aged", "publish jobs",
			"SEND t/0 one", "SEND t/0 two", "SEND t/1 three",
			`CONSUMER.CREATE.plain.c {"stream_name":"plain","config":{"durable_name":"c"}}`,
			`CONSUMER.CREATE.last.c {"stream_name":"last","config":{"durable_name":"c"}}`,
			`CONSUMER.CREATE.jobs.c {"stream_name":"jobs","config":{"durable_name":"c","ack_policy":"explicit"}}`,
			"GROUP CREATE t:q share=records ack=none", "GROUP CREATE later:q share=records ack=none", "GROUP CREATE g", "TOPIC CREATE later",
			"GROUP SEEK jobs:c jobs@latest force=true", "wait 2m",
			`STREAM.MSG.DELETE.plain {"seq":3,"no_erase":true}`, `STREAM.PURGE.plain {"filter":"plain.b"}`, "TOPIC TRIM t/0@1",
			`STREAM.UPDATE.last {"name":"last","subjects":["last.*"],"max_msgs_per_subject":1,"storage":"memory"}`,
			"TOPIC ALTER t partitions=3 accept_reorder=true", "SEND t/2 four", "wait 2m",
			"publish last.c", "power loss", "publish last.c", "publish plain.a",
			"STREAM.PURGE.last", "TOPIC TRIM t/1@latest", "wait 2m",
			"CONSUMER.DELETE.last.c", "TOPIC DELETE plain", "STREAM.DELETE.t", "TOPIC CREATE plain",
		} {
			changeTotals(t, b, step)
			compareTotals(t, b, step)
		}
	})
}

// expectOneRoundTrip fails if a broker asks the others about each stream for its totals. A message takes 0.2 ms of fake time.
func expectOneRoundTrip(t *testing.T, b *testcluster.Broker, step string) {
	t.Helper()
	nc := scenario.DialNATS(t, b)
	defer nc.Close()
	for _, subject := range []string{"$JS.API.INFO", fmt.Sprint("$SYS.REQ.SERVER.", nc.ConnectedServerId(), ".JSZ")} {
		begin := time.Now()
		_, err := nc.Request(subject, nil, harness.Patience)
		scenario.Must(t, err)
		if took := time.Since(begin); took > 2*time.Millisecond {
			t.Errorf("%s: %s took %v at broker %d", step, subject, took, b.ID)
		}
	}
}

func TestTotalsOfAClusterMatchARecountAfterEachChange(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(4))
		compare := func(step string, brokers ...*testcluster.Broker) {
			t.Helper()
			for _, b := range brokers {
				compareTotals(t, b, fmt.Sprint(step, ", at broker ", b.ID))
				expectOneRoundTrip(t, b, step)
			}
		}
		change := func(b *testcluster.Broker, running []*testcluster.Broker, steps ...string) {
			t.Helper()
			for _, step := range steps {
				changeTotals(t, b, step)
				<-time.After(time.Second / 2) // the coordinator applies the limits
				compare(step, running...)
			}
		}
		const afterReturn = "wait 45s" // the preferred leaders take over first, and not between two counts
		first := c.Brokers[0]
		for i := range 6 {
			c.CreateTopic(fmt.Sprint("other", i), "partitions=1 replicas=3")
		}
		change(first, c.Brokers,
			`STREAM.CREATE.plain {"name":"plain","subjects":["plain.*"],"num_replicas":3}`,
			`STREAM.CREATE.last {"name":"last","subjects":["last.*"],"max_msgs_per_subject":2,"storage":"memory","num_replicas":3}`,
			`STREAM.CREATE.jobs {"name":"jobs","retention":"workqueue","num_replicas":3}`,
			"TOPIC CREATE t partitions=3 replicas=2 min.insync=1", "TOPIC CREATE sole replicas=1",
			"publish plain.a", "publish plain.b", "publish last.a", "publish jobs", "publish sole", "SEND t/0 one", "SEND t/0 two", "SEND t/1 three",
			`CONSUMER.CREATE.plain.c {"stream_name":"plain","config":{"durable_name":"c"}}`,
			`CONSUMER.CREATE.last.c {"stream_name":"last","config":{"durable_name":"c"}}`,
			`CONSUMER.CREATE.jobs.c {"stream_name":"jobs","config":{"durable_name":"c","ack_policy":"explicit"}}`,
			"GROUP CREATE sole:q share=records ack=none", "GROUP CREATE later:q share=records ack=none", "GROUP SEEK jobs:c jobs@latest force=true",
			`STREAM.MSG.DELETE.plain {"seq":3,"no_erase":true}`, `STREAM.PURGE.plain {"filter":"plain.b"}`, "TOPIC TRIM t/0@1")

		scenario.Must(t, first.Query(fmt.Sprint("CLUSTER MOVE sole/0 to=", c.Others(c.Broker(scenario.LeadersOf(t, first, "sole")[0]))[0].ID), new(any)))
		scenario.AwaitMoved(t, first)
		change(first, c.Brokers, "wait 15s", "publish sole", "TOPIC DELETE sole")

		leader := c.Broker(scenario.LeadersOf(t, first, "plain")[0])
		others := c.Others(leader)
		leader.Kill()
		change(others[0], others, "wait 15s", "publish plain.a", "publish last.b")
		leader.Start()
		change(leader, c.Brokers, afterReturn, "publish plain.c", "STREAM.PURGE.last", "CONSUMER.DELETE.last.c")

		holders := scenario.Placements(t, first, "t")[0]
		leader = c.Broker(holders.Leader)
		follower := c.Broker(holders.Replicas[0] + holders.Replicas[1] - leader.ID)
		follower.Kill()
		change(leader, c.Others(follower), "wait 15s", "SEND t/0 lost")
		leader.Kill()
		follower.Start()
		<-time.After(15 * time.Second)
		scenario.AwaitAnswer(t, follower, "CLUSTER ELECT t/0 unclean=true", "log_end")
		leader.Start()
		change(follower, c.Brokers, afterReturn, "SEND t/0 four", "STREAM.DELETE.plain")

		testcluster.PowerLoss(c.Brokers...)
		c.StartAll()
		change(first, c.Brokers, "wait 15s", "publish last.c")
	})
}
