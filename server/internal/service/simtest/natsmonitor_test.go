package simtest

import (
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// watch subscribes, and waits until the other brokers have the subscription.
func watch(t *testing.T, nc *nats.Conn, pattern string) *nats.Subscription {
	t.Helper()
	sub, err := nc.SubscribeSync(pattern)
	scenario.Must(t, err)
	scenario.Must(t, nc.Flush())
	<-time.After(time.Second)
	return sub
}

// drain returns the messages that arrive until a subscription is silent for a second.
func drain(sub *nats.Subscription) (all []*nats.Msg) {
	for {
		m, err := sub.NextMsg(time.Second)
		if err != nil {
			return all
		}
		all = append(all, m)
	}
}

func advisoriesOf(sub *nats.Subscription) (events []string) {
	for _, m := range drain(sub) {
		events = append(events, strings.TrimPrefix(m.Subject, "$JS.EVENT.ADVISORY."))
	}
	slices.Sort(events)
	return events
}

// survey returns all answers to a request.
func survey(t *testing.T, nc *nats.Conn, subject string) (answers []string) {
	t.Helper()
	sub := watch(t, nc, nats.NewInbox())
	scenario.Must(t, nc.PublishRequest(subject, sub.Subject, nil))
	for _, m := range drain(sub) {
		answers = append(answers, string(m.Data))
	}
	return answers
}

func TestEachChangeCausesOneAdvisory(t *testing.T) {
	for _, brokers := range []int{1, 3} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, scenario.Options(brokers))
			scenario.AwaitConnected(t, c.Brokers...)
			sub := watch(t, scenario.DialNATS(t, c.Brokers[brokers-1]), "$JS.EVENT.ADVISORY.>")
			for _, step := range []struct{ request, want string }{
				{"TOPIC CREATE shop.orders partitions=3", "STREAM.CREATED.shop_orders"},
				{"TOPIC ALTER shop.orders retention.time=1h", "STREAM.UPDATED.shop_orders"},
				{"GROUP CREATE shop.orders:c share=records ack=explicit", "CONSUMER.CREATED.shop_orders.c"},
				{"GROUP ALTER shop.orders:c max_deliver=3", "CONSUMER.CREATED.shop_orders.c"},
				{"GROUP DELETE shop.orders:c", "CONSUMER.DELETED.shop_orders.c"},
				{"TOPIC DELETE shop.orders", "STREAM.DELETED.shop_orders"},
			} {
				scenario.Ask(t, c.Brokers[0], step.request, "+OK")
				if got := advisoriesOf(sub); !slices.Equal(got, []string{step.want}) {
					t.Errorf("%d brokers, %s: got the advisories %v, want %s", brokers, step.request, got, step.want)
				}
			}
		})
	}
}

func TestDetailedHealthCheckRefusesWrongCredentials(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.AwaitHealth(t, c)
		b := c.Brokers[0]
		scenario.Ask(t, b, "USER ADD root admin=true password=correct-horse", "DATA")
		c.Brokers[2].Kill()
		<-time.After(2 * c.Options.Session)
		for login, want := range map[string]int{
			"":                    http.StatusOK, // only the broker's own readiness is checked
			"root:correct-horse@": http.StatusServiceUnavailable,
			"root:wrong-horse@":   http.StatusUnauthorized,
		} {
			response, err := b.HTTPClient().Get("http://" + login + b.HTTP + "/healthz?details=true")
			scenario.Must(t, err)
			_ = response.Body.Close()
			if response.StatusCode != want {
				t.Errorf("login %q: got %s, want %d", login, response.Status, want)
			}
		}
	})
}

func TestAFailoverIsReportedAndFailsTheHealthCheck(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		_, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Replicas: 3})
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c"})
		scenario.AwaitHealth(t, c)
		leader := c.Broker(c.WaitInSync("S")[0].Leader)
		nc := scenario.DialNATS(t, c.Others(leader)[0])
		wantHealth := func(brokers int, want string) {
			t.Helper()
			got := survey(t, nc, "$SYS.REQ.SERVER.PING.HEALTHZ")
			if len(got) != brokers || strings.Count(strings.Join(got, ""), want) < brokers {
				t.Errorf("got %v, want %d answers with %s", got, brokers, want)
			}
		}
		wantHealth(3, `"status":"ok"`)
		sub := watch(t, nc, "$JS.EVENT.ADVISORY.STREAM.>")
		leader.Kill()
		c.Others(leader)[0].WaitFor("S", "has another leader", func(p testcluster.Partition) bool { return p.Leader > 0 && p.Leader != leader.ID })
		if got := advisoriesOf(sub); !slices.Equal(got, []string{"STREAM.LEADER_ELECTED.S"}) {
			t.Errorf("got the advisories %v, want one election", got)
		}
		<-time.After(2 * c.Options.Session)
		wantHealth(2, `"status":"unavailable"`)
	})
}

func TestAFrozenBrokerDelaysNoOtherAnswer(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.AwaitConnected(t, c.Brokers...)
		nc := scenario.DialNATS(t, c.Brokers[0])
		c.Brokers[2].Pause()
		defer c.Brokers[2].Resume()
		if got := survey(t, nc, "$SYS.REQ.SERVER.PING"); len(got) != 2 {
			t.Errorf("got %v, want the answers of two brokers", got)
		}
	})
}

func TestAClientThatServesASystemSubjectKeepsItsRequests(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.AwaitConnected(t, c.Brokers...)
		asking, serving := scenario.DialNATS(t, c.Brokers[0]), scenario.DialNATS(t, c.Brokers[1])
		const subject = "$SYS.REQ.SERVER.PING.VARZ"
		watcher := watch(t, serving, "$SYS.>")
		if answers, seen := survey(t, asking, subject), drain(watcher); len(answers) != 3 || len(seen) != 1 {
			t.Errorf("a watcher got %d requests, and there are %d answers; want 1 and 3", len(seen), len(answers))
		}
		_, err := serving.Subscribe(subject, func(m *nats.Msg) { _ = m.Respond([]byte("mine")) })
		scenario.Must(t, err)
		harness.Eventually(t, "only the client answers", func() bool { return slices.Equal(survey(t, asking, subject), []string{"mine"}) })
	})
}

func TestARefusedLoginIsReportedWithoutItsSecret(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.AwaitConnected(t, c.Brokers...)
		scenario.Ask(t, c.Brokers[0], "USER ADD root admin=true password=correct-horse", "DATA")
		<-time.After(time.Second)
		sub := watch(t, scenario.DialNATS(t, c.Brokers[0], nats.UserInfo("root", "correct-horse")), "$SYS.SERVER.*.CLIENT.AUTH.ERR")
		scenario.Ask(t, c.Brokers[1], `CONNECT {"user":"root","pass":"wrong-horse"}`, "-ERR")
		got := drain(sub)
		if len(got) != 1 {
			t.Fatalf("got %d advisories, want 1", len(got))
		}
		if text := string(got[0].Data); !strings.Contains(text, `"user":"root"`) || strings.Contains(text, "horse") {
			t.Errorf("the advisory must have the user and no password: %s", text)
		}
		if text := string(got[0].Data); !harness.Matches(`…"acc":"$G"…"sent":{"msgs":0,"bytes":0},"received":{"msgs":0,"bytes":0}…`, text) {
			t.Errorf("the advisory lacks fields that its schema requires: %s", text)
		}
	})
}

func TestConnectionsAreDescribedAsInNATS(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(1)).Brokers[0]
		old := scenario.DialNATS(t, b, nats.Name("old"))
		_, err := old.QueueSubscribeSync("$live", "workers")
		scenario.Must(t, err)
		<-time.After(10 * time.Second)
		young := scenario.DialNATS(t, b, nats.Name("young"))
		scenario.Must(t, young.Publish("$live", nil))
		<-time.After(time.Second)
		const detail = `[{"account":"$G","subject":"$live","qgroup":"workers","sid":"1","cid":…`
		wantPages(t, b, map[string]string{
			"/connz?sort=uptime":          `…"name":"young"…"name":"old"…`,
			"/connz?subs=detail":          `…"subscriptions_list_detail":` + detail,
			"/connz?filter_subject=$live": `…"uptime":"11s","idle":"1s"…`,
			"/subsz?subs=1":               `…"subscriptions_list":` + detail,
			"/varz":                       `…"in_client_msgs":1,"out_client_msgs":1,…`,
		})
	})
}

func TestStreamsAreDescribedAsInNATS(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(1)).Brokers[0]
		for name, storage := range map[string]jetstream.StorageType{"F": jetstream.FileStorage, "M": jetstream.MemoryStorage} {
			js, stream := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}, Storage: storage})
			scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "C"})
			scenario.Publish(t, js, name+".a", "one")
			scenario.Publish(t, js, name+".b", "two")
		}
		wantPages(t, b, map[string]string{
			"/jsz":           `{"memory":44,"storage":72,…`,
			"/jsz?acc=$G":    `…"account_details":[{"name":"$G"…`,
			"/jsz?streams=1": `…"name":"F"…"num_subjects":2…"name":"M"…"num_subjects":2…`,
		})
		groups := regexp.MustCompile(`raft_group":"[\w-]+"`).FindAllString(readPage(t, b, "/jsz?consumers=1&raft=1"), -1)
		if distinct := slices.Compact(slices.Sorted(slices.Values(groups))); len(groups) != 8 || len(distinct) != 4 {
			t.Errorf("two streams and two consumers have the groups %v", groups)
		}
	})
}

func readPage(t *testing.T, b *testcluster.Broker, path string) string {
	t.Helper()
	page, err := b.HTTPClient().Get("http://" + b.HTTP + path)
	scenario.Must(t, err)
	defer page.Body.Close()
	text, err := io.ReadAll(page.Body)
	scenario.Must(t, err)
	return strings.TrimSpace(string(text))
}

func wantPages(t *testing.T, b *testcluster.Broker, want map[string]string) {
	t.Helper()
	for path, pattern := range want {
		if got := readPage(t, b, path); !harness.Matches(pattern, got) {
			t.Errorf("%s: %s\nwant %s", path, got, pattern)
		}
	}
}

func TestJszTotalsCountOnlyLocalReplicas(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		js, _ := scenario.CreateStream(t, brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, Replicas: 2})
		scenario.Publish(t, js, "s.a", "1", "2", "3")
		var streams, messages int
		for _, b := range brokers {
			var page struct{ Streams, Messages int }
			scenario.Must(t, json.Unmarshal([]byte(readPage(t, b, "/jsz")), &page))
			streams += page.Streams
			messages += page.Messages
		}
		if streams != 2 || messages != 6 {
			t.Errorf("the brokers count %d streams and %d messages for two replicas with 3 messages", streams, messages)
		}
	})
}
