package simtest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var scheduling = jetstream.StreamConfig{Name: "S", Subjects: []string{"due", "later.*"}, AllowMsgSchedules: true}

func dueIn(d time.Duration) string { return "@at " + time.Now().Add(d).Format(time.RFC3339Nano) }

func publishSchedule(t *testing.T, js jetstream.JetStream, name, pattern string) {
	t.Helper()
	header := nats.Header{"Nats-Schedule": {pattern}, "Nats-Schedule-Target": {"due"}}
	_, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: "later." + name, Header: header, Data: []byte(name)})
	scenario.Must(t, err)
}

func TestDueMessagesAreStoredOnceAcrossFaults(t *testing.T) {
	for name, strike := range map[string]func(*testcluster.Cluster, *testcluster.Broker) (repair func()){
		"kill":      func(_ *testcluster.Cluster, b *testcluster.Broker) func() { b.Kill(); return b.Start },
		"stop":      func(_ *testcluster.Cluster, b *testcluster.Broker) func() { b.Stop(); return b.Start },
		"cut":       func(c *testcluster.Cluster, b *testcluster.Broker) func() { c.Isolate(b); return c.Heal },
		"full disk": func(_ *testcluster.Cluster, b *testcluster.Broker) func() { return b.FillDisk(0) },
		"power loss": func(c *testcluster.Cluster, _ *testcluster.Broker) func() {
			testcluster.PowerLoss(c.Brokers...)
			return c.StartAll
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{})
				js, _ := scenario.CreateStream(t, c.Brokers[0], scheduling)
				leader := c.Broker(c.WaitInSync("S")[0].Leader)
				var want []string
				for i := range 30 {
					want = append(want, fmt.Sprint(100+i))
					publishSchedule(t, js, want[i], dueIn(time.Duration(i)*100*time.Millisecond))
				}
				want = append(want, "in-flight")
				inFlight := time.After(time.Second + 1300*time.Microsecond)
				publishSchedule(t, js, "in-flight", dueIn(time.Second))
				publishSchedule(t, js, "cancelled", dueIn(2*time.Second))
				scenario.AwaitAnswer(t, c.Others(leader)[0], "SCHEDULE CANCEL S later.cancelled", `"cancelled":true`)
				<-inFlight
				repair := strike(c, leader)
				<-time.After(10 * time.Second)
				repair()
				c.WaitInSync("S")
				scenario.AwaitAnswer(t, leader, "SCHEDULE LIST S", `"waiting":0,"stuck":0,"dropped":0`)
				if got := slices.Sorted(slices.Values(scenario.FetchValues(t, leader, "S"))); !slices.Equal(got, want) {
					t.Errorf("got %v", got)
				}
			})
		})
	}
}

func TestScheduleWaitsForRoomAndIsReported(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, _ := scenario.CreateStream(t, s, scheduling)
		header := nats.Header{"Nats-Schedule": {dueIn(5 * time.Second)}, "Nats-Schedule-Target": {"due"}}
		_, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: "later.a", Header: header, Data: make([]byte, 900<<10)})
		scenario.Must(t, err)
		<-time.After(4990 * time.Millisecond) // with more time, the store would make room from its reserve
		free := s.FillDisk(0)
		<-time.After(10 * time.Second)
		scenario.AwaitAnswer(t, s, "SCHEDULE LIST S", `"stuck":1`)
		scenario.AwaitAnswer(t, s, "SCHEDULE LIST S", "also deletes waiting schedules")
		if !strings.Contains(scenario.Metrics(t, s), `trunkline_problems{kind="stuck_schedules"} 1`) {
			t.Error("the metric is missing")
		}
		free()
		scenario.AwaitAnswer(t, s, "SCHEDULE LIST S", `"waiting":0,"stuck":0`)
		if n := len(scenario.FetchValues(t, s, "S")); n != 1 {
			t.Errorf("%d messages", n)
		}
	})
}

func TestRepetitionOutlastsItsMessagesAndCatchesUpOnce(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, scheduling)
		publishSchedule(t, js, "a", "@every 20s")
		<-time.After(22 * time.Second)
		scenario.Must(t, made.DeleteMsg(t.Context(), 2))
		for _, step := range []struct {
			outage time.Duration
			want   string
		}{{0, "a"}, {2 * time.Minute, "a a"}, {0, "a a"}} {
			s.Kill()
			<-time.After(step.outage)
			s.Start()
			<-time.After(time.Second)
			scenario.WantMessages(t, s, "S", step.want)
		}
	})
}

func TestDroppedSchedulesAreReported(t *testing.T) {
	for name, limit := range map[string]func(*jetstream.StreamConfig){
		"age":      func(c *jetstream.StreamConfig) { c.MaxAge = 5 * time.Second },
		"count":    func(c *jetstream.StreamConfig) { c.MaxMsgs = 1 },
		"interest": func(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy },
		"queue":    func(c *jetstream.StreamConfig) { c.Retention, c.MaxMsgs = jetstream.WorkQueuePolicy, 1 },
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				s := sim.StartServer(t)
				cfg := scheduling
				limit(&cfg)
				js, _ := scenario.CreateStream(t, s, cfg)
				publishSchedule(t, js, "a", "@every 4s")
				scenario.Publish(t, js, "due", "now")
				<-time.After(10 * time.Second)
				s.Kill()
				s.Start()
				scenario.AwaitAnswer(t, s, "SCHEDULE LIST S", `"waiting":0,"stuck":0,"dropped":1`)
				scenario.AwaitAnswer(t, s, "CLUSTER INFO", "dropped_schedules")
			})
		})
	}
}

func TestScheduleThatExpiresDuringAnOutageIsReported(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		cfg := scheduling
		cfg.MaxAge = time.Minute
		js, _ := scenario.CreateStream(t, s, cfg)
		publishSchedule(t, js, "a", dueIn(30*time.Second))
		s.Kill()
		<-time.After(time.Hour)
		s.Start()
		<-time.After(10 * time.Second)
		scenario.AwaitAnswer(t, s, "SCHEDULE LIST S", `"waiting":0,"stuck":0,"dropped":1`)
		scenario.AwaitAnswer(t, s, "TOPIC INFO S", `"log_start":1`)
	})
}

func TestTrimOfAQueueStoresItsDropsFirst(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		cfg := scheduling
		cfg.Retention = jetstream.WorkQueuePolicy
		js, _ := scenario.CreateStream(t, s, cfg)
		publishSchedule(t, js, "a", dueIn(time.Hour))
		publishSchedule(t, js, "b", dueIn(time.Hour))
		scenario.Ask(t, s, "TOPIC TRIM S/0@1", "+OK")
		s.Kill()
		s.Start()
		scenario.AwaitAnswer(t, s, "SCHEDULE LIST S", `"waiting":1,"stuck":0,"dropped":1`)
	})
}

func TestScheduleBeyondTheAgeLimitIsRefused(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		cfg := scheduling
		cfg.MaxAge = time.Hour
		cfg.AllowMsgTTL = true
		scenario.CreateStream(t, s, cfg)
		const refusal = "-ERR BAD_HEADERS 'the stream would remove the schedule after 1h"
		for headers, want := range map[string]string{
			dueIn(59 * time.Minute):        "+OK",
			dueIn(61 * time.Minute):        refusal,
			"@every 2h":                    refusal,
			"@every 2h\r\nNats-TTL: 3h":    refusal,
			"@every 2h\r\nNats-TTL: never": "+OK",
		} {
			scenario.Ask(t, s, hpub("later.a", "Nats-Schedule-Target: due\r\nNats-Schedule: "+headers), want)
		}
	})
}

func TestWorkQueueDeliversOnlyDueMessages(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		cfg := scheduling
		cfg.Retention = jetstream.WorkQueuePolicy
		js, made := scenario.CreateStream(t, sim.StartServer(t), cfg)
		worker := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "w", FilterSubject: "due"})
		publishSchedule(t, js, "late", dueIn(time.Hour))
		publishSchedule(t, js, "soon", dueIn(time.Second))
		<-time.After(2 * time.Second)
		scenario.WantFetch(t, worker, "due=soon")
	})
}

func TestBatchesScheduleOnlyAfterTheStreamAllowsIt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s, kafka := startAlone(t)
		cfg := scheduling
		cfg.AllowMsgSchedules = false
		js, _ := scenario.CreateStream(t, s, cfg)
		produce := func(name string, n int, more ...string) {
			var all []record.Record
			for i := range n {
				headers := []string{
					"Nats-Schedule", "@daily", "Nats-Schedule-Target", "due",
					"Nats-Schedule-Author", "forged", "Nats-Subject", fmt.Sprint("later.", name, i),
				}
				all = append(all, withHeaders("", append(headers, more...)...))
			}
			wantProduced(t, kafka, kafkaconn.Produce("S", 0, packedBatch(t, all...)), nil)
		}
		produce("early", 1)
		if got := s.Ask(hpub("due", "Nats-Scheduler: later.a")).Line; !strings.Contains(got, "publish without the header Nats-Scheduler") {
			t.Errorf("a copy of a due message gets %s", got)
		}
		_, err := js.UpdateStream(t.Context(), scheduling)
		scenario.Must(t, err)
		invalid := withHeaders("", "Nats-Schedule", "junk", "Nats-Subject", "later.junk")
		wantProduced(t, kafka, kafkaconn.Produce("S", 0, packedBatch(t, invalid)), kerr.InvalidRecord)
		produce("imported", 1, "Trunkline-Path", "bridge/core")
		produce("letter", 1, "Dead-Letter-Bridge", "bridge")
		produce("new", 1001)
		s.Kill()
		s.Start()
		var first, second answer.Schedules
		scenario.Must(t, s.Query("SCHEDULE LIST S", &first))
		scenario.Must(t, s.Query(fmt.Sprint("SCHEDULE LIST S ", first.Next), &second))
		if len(first.Schedules) != 1000 || len(second.Schedules) != 1 || second.Next != 0 || second.Schedules[0].Author != "$local" {
			t.Errorf("%d schedules, then %+v", len(first.Schedules), second)
		}
	})
}

func TestSchedulesAreRefusedWhileBrokersDisagree(t *testing.T) {
	for name, leaderLags := range map[string]bool{"the leader lags": true, "the client's broker lags": false} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{Session: 20 * time.Second})
				cfg := scheduling
				cfg.AllowMsgSchedules = false
				cfg.AllowRollup = true
				scenario.CreateStream(t, c.Brokers[0], cfg)
				leader := c.Broker(c.WaitInSync("S")[0].Leader)
				entry := c.Others(leader)[0]
				lagging := entry
				if leaderLags {
					lagging = leader
				}
				c.Cut(lagging.ID, testcluster.ZooKeeper)
				allowSchedulesInMetadata(t, c)
				<-time.After(time.Second)

				produce := func(headers ...string) string {
					return testcluster.Produce("S/0", packedBatch(t, withHeaders("", append(headers, "Nats-Subject", "later.a")...)))
				}
				forged := produce("Nats-Schedule", "@daily", "Nats-Schedule-Target", "due", "Nats-Schedule-Author", "forged")
				cancel := produce("Nats-Scheduler", "later.b", "Nats-Schedule-Next", "purge")
				single := hpub("later.a", "Nats-Schedule: @daily\r\nNats-Schedule-Target: due")
				for i, request := range []string{forged, cancel, single} {
					if got := entry.Ask(request).Line; !strings.Contains(got, "allow_msg_schedules") {
						t.Errorf("request %d: %s", i, got)
					}
				}
				scenario.Ask(t, entry, produce(), "+OK S/0@0")

				c.Heal()
				scenario.AwaitAnswer(t, entry, "SCHEDULE LIST S", `"waiting":0`)
				<-time.After(time.Second)
				scenario.Ask(t, entry, single, "+OK S/0@1")
				scenario.Ask(t, entry, forged, "+OK S/0@2")
				scenario.AwaitAnswer(t, entry, "SCHEDULE LIST S", `"author":"$local"`)
			})
		})
	}
}

// allowSchedulesInMetadata changes stream S without its coordinator, which may be the lagging broker.
func allowSchedulesInMetadata(t *testing.T, c *testcluster.Cluster) {
	store := sim.Metadata(c)
	topic, err := store.Get(t.Context(), "/topics/S")
	scenario.Must(t, err)
	changed := strings.Replace(string(topic.Value), `"config":{`, `"config":{"allow_msg_schedules":true,`, 1)
	_, err = store.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: topic.Key, Value: []byte(changed)}}})
	scenario.Must(t, err)
}

func TestEnablingSchedulesKeepsOtherSettingsAndListsTheEnd(t *testing.T) {
	for _, window := range []string{"1d", "0"} {
		sim.Run(t, func(t *testing.T) {
			s := sim.StartServer(t)
			scenario.Ask(t, s, "TOPIC CREATE S subjects=due,later.* message.bytes=8MiB sync=never retention.time=8d duplicate.window="+window, "+OK")
			var before, after answer.Topic
			scenario.Must(t, s.Query("TOPIC INFO S", &before))
			js, err := scenario.NewJetStream(scenario.DialNATS(t, s))
			scenario.Must(t, err)
			stream, err := js.Stream(t.Context(), "S")
			scenario.Must(t, err)
			config := stream.CachedInfo().Config
			config.AllowMsgSchedules = true
			_, err = js.UpdateStream(t.Context(), config)
			scenario.Must(t, err)
			scenario.Must(t, s.Query("TOPIC INFO S", &after))
			if !maps.Equal(before.Settings, after.Settings) {
				t.Errorf("got %v, want %v", after.Settings, before.Settings)
			}
			publishSchedule(t, js, "a", "@daily")
			scenario.AwaitAnswer(t, s, "SCHEDULE LIST S", `"ends":"`+time.Now().UTC().AddDate(0, 0, 8).Format(time.DateOnly))
		})
	}
}
