package simtest

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func send(t *testing.T, b *testcluster.Broker, subject, values string) {
	t.Helper()
	for value := range strings.FieldsSeq(values) {
		scenario.Ask(t, b, "SEND "+subject+" "+value, "+OK")
	}
}

func create(t *testing.T, b *testcluster.Broker, name, fields string) {
	t.Helper()
	scenario.DeclareStream(t, b, "CREATE", name, fields)
}

func update(t *testing.T, b *testcluster.Broker, name, fields string) {
	t.Helper()
	scenario.DeclareStream(t, b, "UPDATE", name, fields)
}

func onServer(t *testing.T, test func(t *testing.T, s *testcluster.Broker)) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		create(t, s, "A", `"subjects":["a.>"]`)
		test(t, s)
	})
}

const fromA = `"sources":[{"name":"A"}]`

func TestSourcesCopyEachMessageOnceAcrossFaults(t *testing.T) {
	type strike func(*testing.T, *testcluster.Cluster, *testcluster.Broker) (repair func())
	for name, strike := range map[string]strike{
		"kill":      func(_ *testing.T, _ *testcluster.Cluster, b *testcluster.Broker) func() { b.Kill(); return b.Start },
		"stop":      func(_ *testing.T, _ *testcluster.Cluster, b *testcluster.Broker) func() { b.Stop(); return b.Start },
		"cut":       func(_ *testing.T, c *testcluster.Cluster, b *testcluster.Broker) func() { c.Isolate(b); return c.Heal },
		"full disk": func(_ *testing.T, _ *testcluster.Cluster, b *testcluster.Broker) func() { return b.FillDisk(0) },
		"power loss": func(_ *testing.T, c *testcluster.Cluster, _ *testcluster.Broker) func() {
			testcluster.PowerLoss(c.Brokers...)
			return c.StartAll
		},
		"move": func(t *testing.T, c *testcluster.Cluster, b *testcluster.Broker) func() {
			others := c.Others(b)
			scenario.AwaitAnswer(t, b, fmt.Sprintf("CLUSTER MOVE ALL/0 to=%d,%d,%d", c.Add().ID, others[0].ID, others[1].ID), `"moves"`)
			return func() { scenario.AwaitMoved(t, b) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{})
				c.CreateTopic("in.log", "partitions=3 replicas=3")
				create(t, c.Brokers[0], "ALL", `"sources":[{"name":"in_log"}]`)
				leader := c.Broker(c.WaitInSync("ALL")[0].Leader)
				var writers sync.WaitGroup
				for i, b := range c.Others(leader) {
					writers.Go(func() {
						for n := range 150 {
							b.Ask(fmt.Sprintf("SEND in.log/%d %d-%d", n%3, i, n)) // the origin decides which records exist
							<-time.After(7 * time.Millisecond)
						}
					})
				}
				<-time.After(700 * time.Millisecond)
				repair := strike(t, c, leader)
				<-time.After(10 * time.Second)
				repair()
				writers.Wait()
				c.WaitInSync("in.log")
				var want []string
				for id := range 3 {
					scenario.AwaitAnswer(t, leader, fmt.Sprintf("SEND in.log/%d last", id), "+OK")
					for _, r := range leader.ReadAll("in.log", id) {
						want = append(want, string(r.Value))
					}
				}
				scenario.AwaitStream(t, leader, "ALL", `"lag":0,`, fmt.Sprintf(`"messages":%d,`, len(want)))
				if got := scenario.FetchValues(t, leader, "ALL"); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
					t.Errorf("got %v, want %v", got, want)
				}
			})
		})
	}
}

func TestSourcesSelectRenameAndStart(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		send(t, s, "a.x", "1 2")
		<-time.After(time.Second)
		middle := time.Now().Format(time.RFC3339Nano)
		_, err := scenario.DialNATS(t, s).RequestMsg(&nats.Msg{Subject: "a.y", Data: []byte("3"),
			Header: nats.Header{"Nats-Expected-Last-Sequence": {"2"}, "Nats-Stream-Source": {"forged"}, "Own": {"kept"}}}, time.Second)
		scenario.Must(t, err)
		for name, c := range map[string]struct{ source, before, after string }{
			"FILTER": {`"filter_subject":"a.x"`, "1 2", "1 2 4 5"},
			"SEQ":    {`"opt_start_seq":2`, "2 3", "2 3 4 5"},
			"LATER":  {`"opt_start_seq":5`, "", "5"},
			"TIME":   {`"opt_start_time":"` + middle + `"`, "3", "3 4 5"},
			"RENAME": {`"subject_transforms":[{"src":"a.y","dest":"b.y"},{"src":"a.z","dest":""}]`, "3", "3"},
		} {
			create(t, s, name, `"sources":[{"name":"A",`+c.source+`}]`)
			scenario.AwaitSourced(t, s, name, c.before)
			defer scenario.AwaitSourced(t, s, name, c.after)
		}
		js, _ := scenario.NewJetStream(scenario.DialNATS(t, s))
		renamed, err := js.Stream(t.Context(), "RENAME")
		scenario.Must(t, err)
		m, err := renamed.GetLastMsgForSubject(t.Context(), "b.y")
		scenario.Must(t, err)
		if got, want := fmt.Sprint(m.Header), "map[Nats-Stream-Source:[A 3 a.y\fa.z b.y\f> a.y] Own:[kept]]"; got != want {
			t.Errorf("the headers are %q, want %q", got, want)
		}
		if subjects := renamed.CachedInfo().Config.Subjects; len(subjects) > 0 {
			t.Errorf("the stream has the subjects %q", subjects)
		}
		s.Kill()
		s.Start()
		send(t, s, "a.x", "4 5")
	})
}

func TestSourceKeepsItsPositionAfterPurgeAndRemoval(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		send(t, s, "a.x", "1 2")
		create(t, s, "B", fromA)
		scenario.AwaitSourced(t, s, "B", "1 2")
		scenario.API(t, s, "STREAM.PURGE.B", "")
		update(t, s, "B", `"subjects":["b"]`)
		send(t, s, "a.x", "3")
		s.Stop()
		s.Start()
		scenario.AwaitStream(t, s, "B", `"messages":0,`)
		update(t, s, "B", fromA)
		scenario.AwaitSourced(t, s, "B", "3")
	})
}

func TestSourceWaitsForItsOriginAndCopiesANewOneFromTheStart(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		create(t, s, "B", `"sources":[{"name":"t"}]`)
		scenario.AwaitStream(t, s, "B", "stream not found")
		scenario.AwaitAnswer(t, s, "CLUSTER INFO", "stalled_sources")
		send(t, s, "t", "1 2 3")
		scenario.AwaitSourced(t, s, "B", "1 2 3")
		scenario.Ask(t, s, "TOPIC DELETE t", "+OK")
		send(t, s, "t", "4")
		scenario.AwaitSourced(t, s, "B", "1 2 3 4")
		scenario.Ask(t, s, "TOPIC ALTER t partitions=2 accept_reorder=true", "+OK")
		send(t, s, "t/1", "5")
		scenario.AwaitSourced(t, s, "B", "1 2 3 4 5")
	})
}

func TestFullStreamMakesTheSourceWaitAndAGapIsReported(t *testing.T) {
	for name, origin := range map[string]string{
		"purge": `"subjects":["c"]`,
		"limit": `"subjects":["c"],"max_msgs":100`, "limit for each subject": `"subjects":["c"],"max_msgs_per_subject":100`,
	} {
		t.Run(name, func(t *testing.T) {
			onServer(t, func(t *testing.T, s *testcluster.Broker) {
				create(t, s, "C", origin)
				send(t, s, "c", "1 2 3 4 5 6 7")
				create(t, s, "B", `"sources":[{"name":"C"}],"max_msgs":3,"discard":"new"`)
				scenario.AwaitStream(t, s, "B", `"messages":3,`, `"lag":4,`, "maximum messages exceeded")
				scenario.AwaitAnswer(t, s, "CLUSTER INFO", "waits for room")
				scenario.API(t, s, "STREAM.PURGE.C", `{"seq":6}`)
				scenario.AwaitStream(t, s, "B", `"missed":2}`)
				s.Kill()
				s.Start()
				update(t, s, "B", `"sources":[{"name":"C"}]`)
				scenario.AwaitSourced(t, s, "B", "1 2 3 6 7")
				scenario.AwaitStream(t, s, "B", `"missed":2}`, "the offsets 3 to 4 of C/0 were deleted")
				scenario.AwaitAnswer(t, s, "CLUSTER INFO", "source_gaps")
				if want := `trunkline_source_missed_total{origin="C",stream="B",subjects="> >"} 2`; !strings.Contains(scenario.Metrics(t, s), want) {
					t.Errorf("the metrics lack %s", want)
				}
			})
		})
	}
}

func TestDeletionOfAnOriginWithUncopiedMessagesIsAGap(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		send(t, s, "a.x", "1 2 3")
		create(t, s, "B", fromA+`,"max_msgs":1,"discard":"new"`)
		scenario.AwaitStream(t, s, "B", `"lag":2,`, "maximum messages")
		scenario.API(t, s, "STREAM.DELETE.A", "")
		scenario.AwaitStream(t, s, "B", `"missed":2}`)
	})
}

func TestMessagesThatLeaveTheMiddleOfAnOriginAreAGapUnlessTheSourceIsNewer(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		send(t, s, "a.x", "1 2 3")
		scenario.API(t, s, "STREAM.MSG.DELETE.A", `{"seq":2}`)
		create(t, s, "B", fromA+`,"max_msgs":1,"discard":"new"`)
		scenario.AwaitStream(t, s, "B", "maximum messages")
		send(t, s, "a.x", "4 5")
		scenario.API(t, s, "STREAM.MSG.DELETE.A", `{"seq":4}`)
		update(t, s, "B", fromA)
		scenario.AwaitSourced(t, s, "B", "1 3 5")
		scenario.AwaitStream(t, s, "B", `"missed":1}`)
	})
}

func TestCycleThroughChangedSubjectsCopiesNothing(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		create(t, s, "B", fromA+`,"republish":{"src":">","dest":"loop.>"}`)
		send(t, s, "a.x", "0")
		scenario.AwaitSourced(t, s, "B", "0")
		scenario.Ask(t, s, "TOPIC ALTER A subjects=a.>,loop.>", "+OK")
		send(t, s, "a.x", "1")
		scenario.AwaitStream(t, s, "B", "detected cycle", `"messages":1,`)
		s.Stop()
		s.Start()
		scenario.AwaitStream(t, s, "B", "detected cycle", `"lag":1,`)
		scenario.Ask(t, s, "TOPIC DELETE A", "+OK") // the source has not run since the start
		scenario.AwaitStream(t, s, "B", `"missed":1}`)
	})
}

func TestDeletedMessagesThatASourceHasPassedAreNoGap(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		create(t, s, "B", `"sources":[{"name":"A","filter_subject":"a.x"}]`)
		send(t, s, "a.x", "1")
		scenario.AwaitSourced(t, s, "B", "1")
		send(t, s, "a.y", "2 3")
		<-time.After(2 * time.Minute)
		scenario.API(t, s, "STREAM.PURGE.A", "")
		s.Kill()
		s.Start()
		send(t, s, "a.y", "5 6")
		scenario.AwaitStream(t, s, "B", `"lag":0,`)
		scenario.API(t, s, "STREAM.PURGE.A", "")
		s.Stop()
		s.Start()
		send(t, s, "a.x", "4")
		scenario.AwaitSourced(t, s, "B", "1 4")
		if got := scenario.API(t, s, "STREAM.INFO.B", ""); strings.Contains(got, "missed") {
			t.Error(got)
		}
	})
}

func TestSourceContinuesAtTheTruncationOfAnUncleanElection(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 4})
		c.CreateTopic("t", "partitions=1 replicas=2 min.insync=1")
		create(t, c.Brokers[0], "B", `"sources":[{"name":"t"}],"num_replicas":4`)
		p := c.WaitInSync("t")[0]
		leader := c.Broker(p.Leader)
		follower := c.Broker(p.Replicas[0] + p.Replicas[1] - p.Leader)
		send(t, leader, "t", "1")
		follower.Stop()
		scenario.AwaitAnswer(t, leader, "SEND t 2", "+OK")
		scenario.AwaitSourced(t, leader, "B", "1 2")
		leader.Kill()
		follower.Start()
		<-time.After(time.Minute)
		scenario.AwaitAnswer(t, follower, "CLUSTER ELECT t/0 unclean=true", `"leader"`)
		scenario.AwaitAnswer(t, follower, "SEND t 3", "+OK")
		send(t, follower, "t", "4")
		scenario.AwaitSourced(t, follower, "B", "1 2 3 4")
		scenario.AwaitStream(t, follower, "B", `"rewinds":1}`)
	})
}

func TestSourceCopiesOnlyCommittedRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
		s := c.Brokers[0]
		send(t, s, "t", "1")
		create(t, s, "B", `"sources":[{"name":"t"}]`)
		socket, err := c.DialContext(t.Context(), "tcp", s.Kafka)
		scenario.Must(t, err)
		producer := kafkaconn.TransactorOn(t, kafkaconn.New(t, socket), "a")
		producer.Write("t", "2").Commit()
		producer.Write("t", "3")
		send(t, s, "t", "4")
		scenario.AwaitStream(t, s, "B", `"messages":2,`, `"lag":2,`)
		producer.Abort()
		scenario.AwaitSourced(t, s, "B", "1 2 4")
	})
}

func TestMessageThatTheStreamRefusesStopsTheSource(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		send(t, s, "a.x", "1 1234567890 2")
		create(t, s, "B", fromA+`,"max_msg_size":9`)
		scenario.AwaitStream(t, s, "B", `"messages":1,`, "A/0@1 exceeds")
		update(t, s, "B", fromA+`,"max_msg_size":10`)
		scenario.AwaitSourced(t, s, "B", "1 1234567890 2")
		update(t, s, "B", fromA+`,"subject_transform":{"src":"a.*","dest":"{{sliceFromLeft(1,1)}}"}`)
		_, err := scenario.DialNATS(t, s).Request("a.>x", nil, time.Second)
		scenario.Must(t, err)
		scenario.AwaitStream(t, s, "B", "A/0@3 an invalid subject")
	})
}

func TestSourcesAreRefusedByName(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		create(t, s, "Q", `"retention":"workqueue"`)
		create(t, s, "R", `"sources":[{"name":"B"}],"republish":{"src":">","dest":"a.>"}`)
		scenario.Ask(t, s, "TOPIC CREATE wide partitions=2", "+OK")
		bucket := `{"name":"KV_B","max_msgs_per_subject":1,"sources":[{"name":"wide"}]}`
		if got := scenario.API(t, s, "STREAM.CREATE.KV_B", bucket); !strings.Contains(got, "one key") {
			t.Error(got)
		}
		for fields, want := range map[string]string{
			`"sources":[{"name":"Q"}]`:                                       "retention workqueue",
			`"sources":[{"name":"A","external":{"api":"$JS.x.API"}}]`:        "with a bridge",
			`"sources":[{"name":"A","consumer":{"name":"c"}}]`:               "stores the position",
			`"sources":[{"name":"A"},{"name":"A"}]`:                          "10140",
			`"sources":[{"name":"a b"}]`:                                     "10141",
			`"sources":[{"name":"A","filter_subject":"a..b"}]`:               "10145",
			`"sources":[{"name":"wide","opt_start_seq":3}]`:                  "use opt_start_time",
			`"sources":[{"name":"B"}]`:                                       "detected cycle",
			fromA:                                                            "detected cycle",
			fromA + `,"allow_msg_schedules":true`:                            "10187",
			fromA + `,"metadata":{"trunkline.partitions":"2"}`:               "several partitions",
			`"sources":[{"name":"A","subject_transforms":[{},{"src":"a"}]}]`: "10147",
		} {
			if got := scenario.API(t, s, "STREAM.CREATE.B", `{"name":"B",`+fields+`}`); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s", fields, got, want)
			}
		}
	})
}

func TestConcurrentUpdatesCloseNoCycle(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		for round := range 4 {
			names := []string{fmt.Sprint("X", round), fmt.Sprint("Y", round)}
			var requests sync.WaitGroup
			var answers [2]string
			for _, name := range names {
				create(t, c.Brokers[0], name, `"description":""`)
			}
			for i, name := range names {
				requests.Go(func() {
					answers[i] = scenario.API(t, c.Brokers[i], "STREAM.UPDATE."+name, fmt.Sprintf(`{"name":%q,"sources":[{"name":%q}]}`, name, names[1-i]))
				})
			}
			requests.Wait()
			both := scenario.API(t, c.Brokers[2], "STREAM.INFO."+names[0], "") + scenario.API(t, c.Brokers[2], "STREAM.INFO."+names[1], "")
			if !strings.Contains(answers[0]+answers[1], "detected cycle") || strings.Count(both, `"lag"`) > 1 {
				t.Errorf("the responses are %q, and the streams %s", answers, both)
			}
		}
	})
}

func TestStreamReportsItsConfigurationAsNATSDoes(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		create(t, s, "P", `"max_bytes":1000000,"metadata":{"trunkline.partitions":"3"}`)
		scenario.AwaitStream(t, s, "P", `"max_bytes":1000000,`, `"compression":"none"`)
		create(t, s, "B", fromA)
		update(t, s, "B", `"subjects":["b"]`)
		scenario.AwaitStream(t, s, "B", `"duplicate_window":120000000000,`)
	})
}

func TestSubjectsThatOverlapTheRepublishDestinationAreAProblem(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.Start(t, testcluster.Options{}).Brokers[0]
		create(t, s, "A", `"subjects":["a.in.*"],"republish":{"src":"a.in.*","dest":"a.out.$1"}`)
		scenario.Ask(t, s, "TOPIC ALTER A subjects=a.>", "+OK")
		scenario.AwaitAnswer(t, s, "CLUSTER INFO", "stream A republishes to its own subjects")
	})
}
