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

// recountAccount computes the account info from the descriptions of all topics and groups.
func recountAccount(t *testing.T, b *testcluster.Broker) (sum totals) {
	t.Helper()
	var names struct{ Streams []string }
	scenario.Must(t, json.Unmarshal([]byte(scenario.API(t, b, "STREAM.NAMES", "")), &names))
	for _, name := range names.Streams {
		var topic struct{ Partitions []struct{ Bytes int64 } }
		scenario.Must(t, b.Query("TOPIC INFO "+name, &topic))
		sum.Streams++
		for _, p := range topic.Partitions {
			sum.Storage += p.Bytes
		}
	}
	var list answer.Groups
	scenario.Must(t, b.Query("GROUP LIST", &list))
	for _, g := range list.Groups {
		if strings.Contains(g.Name, ":") {
			sum.Consumers++
		}
	}
	return sum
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
	if want := recountAccount(t, b); account != want || varz.Storage != want.Storage {
		t.Errorf("%s: the account has %+v, and /varz %d bytes, want %+v", step, account, varz.Storage, want)
	}
}

func TestTotalsMatchARecountAfterEachChange(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		options := scenario.Options(1)
		options.Alone = true
		b := sim.Start(t, options).Brokers[0]
		publish := func(subject string) {
			nc := scenario.DialNATS(t, b)
			defer nc.Close()
			for i := range 5 {
				_, err := nc.Request(subject, fmt.Append(nil, "value ", i), harness.Patience)
				scenario.Must(t, err)
			}
		}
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
			"GROUP SEEK jobs:c jobs@latest force=true", "wait",
			`STREAM.MSG.DELETE.plain {"seq":3,"no_erase":true}`, `STREAM.PURGE.plain {"filter":"plain.b"}`, "TOPIC TRIM t/0@1",
			`STREAM.UPDATE.last {"name":"last","subjects":["last.*"],"max_msgs_per_subject":1,"storage":"memory"}`,
			"TOPIC ALTER t partitions=3 accept_reorder=true", "SEND t/2 four", "wait",
			"publish last.c", "power loss", "publish last.c", "publish plain.a",
			"STREAM.PURGE.last", "TOPIC TRIM t/1@latest", "wait",
			"CONSUMER.DELETE.last.c", "TOPIC DELETE plain", "STREAM.DELETE.t", "TOPIC CREATE plain",
		} {
			switch word, rest, _ := strings.Cut(step, " "); {
			case word == "publish":
				publish(rest)
			case word == "wait":
				<-time.After(2 * time.Minute)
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
			compareTotals(t, b, step)
		}
	})
}
