package simtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// expectAnswer sends a request, and looks for a text in the answer or its data.
func expectAnswer(t *testing.T, l *harness.Line, request, want string) {
	t.Helper()
	got := l.Ask(request)
	if strings.HasPrefix(got, "DATA ") {
		got = l.Read()
	}
	if !strings.Contains(got, want) {
		t.Fatalf("%.80s: got %q, want %q", request, got, want)
	}
}

func callAPI(t *testing.T, nc *nats.Conn, subject, body string) *nats.Msg {
	t.Helper()
	m, err := nc.Request("$JS.API."+subject, []byte(body), harness.Patience)
	scenario.Must(t, err)
	if bytes.Contains(m.Data, []byte(`"error"`)) {
		t.Fatalf("%s: %s", subject, m.Data)
	}
	return m
}

// answerJob pulls the next record of jobs:workers, and waits until the answer is stored.
func answerJob(t *testing.T, nc *nats.Conn, want, answer string) *nats.Msg {
	t.Helper()
	m := callAPI(t, nc, "CONSUMER.MSG.NEXT.jobs.workers", "1")
	if string(m.Data) != want {
		t.Fatalf("got job %.80q, want %.80q", m.Data, want)
	}
	_, err := nc.Request(m.Reply, []byte(answer), harness.Patience)
	scenario.Must(t, err)
	return m
}

func publishStored(t *testing.T, nc *nats.Conn, subject, value string, header nats.Header) {
	t.Helper()
	m, err := nc.RequestMsg(&nats.Msg{Subject: subject, Data: []byte(value), Header: header}, harness.Patience)
	scenario.Must(t, err)
	if bytes.Contains(m.Data, []byte(`"error"`)) || bytes.Contains(m.Data, []byte(`"duplicate"`)) {
		t.Fatalf("%s: %s", subject, m.Data)
	}
}

func TestRedriveDeliversLettersOfEarlierTopics(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "dead_letter=dead")
		nc := scenario.DialNATS(t, s)
		expectAnswer(t, l, "SEND jobs old", "+OK")
		answerJob(t, nc, "old", "+TERM")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
		expectAnswer(t, l, "TOPIC DELETE jobs", "+OK")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":0,"deleted":1`)
		expectAnswer(t, l, "SEND jobs new", "+OK jobs/0@0")
		answerJob(t, nc, "new", "+TERM")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":2,`)
		s.Kill()
		s.Start()
		nc = scenario.DialNATS(t, s)
		answerJob(t, nc, "old", "+TERM")
		answerJob(t, nc, "new", "+ACK")
		expectAnswer(t, s.Line(), "GROUP REDRIVE jobs:workers", `"records":1,`)
		answerJob(t, nc, "old", "+ACK")
		s.Kill()
		s.Start()
		expectAnswer(t, s.Line(), "GROUP INFO jobs:workers", `"lag":0,`)
	})
}

func TestRedriveIgnoresLettersOfClients(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "dead_letter=dead")
		nc := scenario.DialNATS(t, s)
		expectAnswer(t, l, "TOPIC CREATE dead", "+OK")
		publishStored(t, nc, "dead", "forged", nats.Header{"Dead-Letter-Source": {"jobs/0@0"}, "Dead-Letter-Group": {"jobs:workers"}})
		expectAnswer(t, l, "SEND jobs real", "+OK")
		answerJob(t, nc, "real", "+TERM")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
		answerJob(t, nc, "real", "+ACK")

		var letter struct{ Message struct{ Hdrs []byte } }
		scenario.Must(t, json.Unmarshal(callAPI(t, nc, "STREAM.MSG.GET.dead", `{"seq":2}`).Data, &letter))
		block := letter.Message.Hdrs
		for _, value := range []string{"real", "fake"} {
			expectAnswer(t, l, fmt.Sprintf("HPUB dead %d %d\r\n%s%s", len(block), len(block)+len(value), block, value), "+OK")
		}
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers dry_run=true", `"records":0,`)
		expectAnswer(t, l, "TOPIC TRIM dead/0@2", "+OK")
		s.Kill()
		s.Start()
		expectAnswer(t, s.Line(), "GROUP REDRIVE jobs:workers", `"records":0,`)
	})
}

func TestRedrivesBesideNewLettersMissNone(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("dead", "partitions=3")
		l := scenario.CreateJobs(t, c.Brokers[0], "dead_letter=dead")
		nc := scenario.DialNATS(t, c.Brokers[0])
		expectAnswer(t, l, "SEND jobs a", "+OK")
		for i := range 20 {
			scenario.Must(t, callAPI(t, nc, "CONSUMER.MSG.NEXT.jobs.workers", "1").Respond([]byte("+TERM")))
			<-time.After(time.Duration(i) * 100 * time.Microsecond)
			scenario.AwaitAnswer(t, c.Brokers[0], "GROUP REDRIVE jobs:workers", `"records":1,`)
		}
	})
}

func TestLargeRecordIsRedrivenFromItsLetter(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		options := scenario.Options(3)
		options.Kafka = true
		c := sim.Start(t, options)
		l := scenario.CreateJobs(t, c.Brokers[0], "dead_letter=dead")
		expectAnswer(t, l, "TOPIC ALTER jobs message.bytes=8388608", "+OK")
		value := strings.Repeat("x", 5<<20)
		var batch record.Builder
		batch.Reset(nil)
		batch.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: []byte(value)})
		conn, err := c.DialContext(t.Context(), "tcp", c.Broker(c.WaitInSync("jobs")[0].Leader).Kafka)
		scenario.Must(t, err)
		if code := kafkaconn.Code(kafkaconn.New(t, conn).Ask(kafkaconn.Produce("jobs", 0, batch.Finish(0, 0)))); code != 0 {
			t.Fatalf("got error %d", code)
		}
		nc := scenario.DialNATS(t, c.Brokers[0])
		answerJob(t, nc, value, "+TERM")
		expectAnswer(t, l, "TOPIC TRIM jobs/0@1", "+OK")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
		answerJob(t, nc, value, "+ACK")
	})
}

// The first user of a server has no id, like the users that earlier versions created.
func TestNewUserInheritsNothingFromSameNamedUserWithoutID(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		login := func(name string) *harness.Line {
			l := s.Line()
			expectAnswer(t, l, "AUTH "+name+" x", "+OK")
			return l
		}
		expectAnswer(t, scenario.CreateJobs(t, s, ""), "USER ADD old admin=true password=x", "old")
		old := login("old")
		expectAnswer(t, old, "USER ADD root admin=true password=x", "root")
		expectAnswer(t, old, "GROUP ALTER jobs:workers dead_letter=dead", "+OK")
		producer := strings.TrimPrefix(old.Ask("PRODUCERID"), "+OK ")
		root := login("root")
		expectAnswer(t, root, "BACKUP GROUP jobs:workers", `"owner":"old"`)
		expectAnswer(t, root, "USER DELETE old", "+OK")
		expectAnswer(t, root, "USER ADD old admin=true password=x", "old")
		expectAnswer(t, root, "USER ALTER old password=x", "old")
		expectAnswer(t, login("old"), "PRODUCERID "+producer, "NOT_ALLOWED")
		expectAnswer(t, root, "BACKUP GROUP jobs:workers", `"owner":"old (removed)"`)
		expectAnswer(t, root, "TOPIC CREATE dead retention.time=1h", "+OK")
		expectAnswer(t, root, "GROUP LIST", `"letters_expire_early":true`)
	})
}

func TestLettersRemoveAndHideNothingInTheirTopic(t *testing.T) {
	for _, kind := range []string{"compacted", "bucket"} {
		sim.Run(t, func(t *testing.T) {
			s := sim.StartServer(t)
			l := s.Line()
			nc := scenario.DialNATS(t, s)
			if kind == "compacted" {
				expectAnswer(t, l, "TOPIC CREATE dead cleanup=compact subjects=d.*", "+OK")
			} else {
				callAPI(t, nc, "STREAM.CREATE.dead", `{"name":"dead","subjects":["d.*"],"max_msgs_per_subject":1,"allow_rollup_hdrs":true}`)
			}
			callAPI(t, nc, "STREAM.CREATE.jobs", `{"name":"jobs","subjects":["j.*"],"allow_rollup_hdrs":true}`)
			expectAnswer(t, l, "GROUP CREATE jobs:workers share=records ack=explicit dead_letter=dead", "+OK")
			for _, job := range []string{"a", "b"} {
				publishStored(t, nc, "j.x", job, nats.Header{"Nats-Rollup": {"all"}, "Nats-Msg-Id": {job}, "Key": {"k"}})
				answerJob(t, nc, job, "+TERM")
			}
			s.Kill()
			s.Start()
			nc = scenario.DialNATS(t, s)
			publishStored(t, nc, "d.x", "other", nats.Header{"Nats-Msg-Id": {"a"}, "Key": {"k"}})
			if kind == "compacted" {
				compact(t, s.Line(), "dead")
			}
			expectAnswer(t, s.Line(), "GROUP REDRIVE jobs:workers", `"records":2,`)
			m := answerJob(t, nc, "a", "+ACK")
			if m.Subject != "j.x" || len(m.Header) != 3 || m.Header.Get("Nats-Rollup") != "all" || m.Header.Get("Key") != "k" {
				t.Errorf("%s: got %s with %v", kind, m.Subject, m.Header)
			}
		})
	}
}

// compact lets the cleaner finish a pass, under the fake clock.
func compact(t *testing.T, l *harness.Line, topic string) {
	t.Helper()
	expectAnswer(t, l, "TOPIC COMPACT "+topic, "+OK")
	<-time.After(5 * time.Second)
}

func TestRedriveOutlivesCompaction(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "dead_letter=dead")
		nc := scenario.DialNATS(t, s)
		expectAnswer(t, l, "TOPIC ALTER jobs cleanup=compact duplicate.window=0", "+OK")
		for _, job := range []struct{ key, value, answer string }{{"a", "first", "+ACK"}, {"b", "failed", "+TERM"}, {"b", "newer", "+ACK"}} {
			publishStored(t, nc, "jobs", job.value, nats.Header{"Key": {job.key}})
			answerJob(t, nc, job.value, job.answer)
		}
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
		inFlight := callAPI(t, nc, "CONSUMER.MSG.NEXT.jobs.workers", "1")
		compact(t, l, "jobs")
		expectAnswer(t, s.Line(), "GET jobs/0@1", "jobs/0@2")
		scenario.Acknowledge(t, s, inFlight.Reply, "+TERM")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
		answerJob(t, nc, "failed", "+ACK")
	})
}

func TestTopicDeleteRemovesOnlyConsumers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "")
		callAPI(t, scenario.DialNATS(t, s), "CONSUMER.CREATE.jobs.c", `{"stream_name":"jobs","config":{"durable_name":"c"}}`)
		expectAnswer(t, l, "TOPIC DELETE jobs", "+OK")
		s.Kill()
		s.Start()
		l = s.Line()
		expectAnswer(t, l, "TOPIC CREATE jobs", "+OK")
		expectAnswer(t, l, "GROUP INFO jobs:c", "UNKNOWN_GROUP")
		expectAnswer(t, l, "GROUP INFO jobs:workers", `"lag":0`)
	})
}

func TestGroupPermissionsFollowTheirUser(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "")
		expectAnswer(t, l, "TOPIC CREATE dead retention.time=1h", "+OK")
		expectAnswer(t, l, "GROUP CREATE secret:q share=records ack=none", "+OK")
		expectAnswer(t, l, "GROUP CREATE billing:prod ack=none", "+OK")
		expectAnswer(t, l, "USER ADD root admin=true password=x", "root")
		root := s.Line()
		expectAnswer(t, root, "AUTH root x", "+OK")
		addApp := func() *harness.Line {
			expectAnswer(t, root, "USER ADD app password=x", `"app"`)
			for _, rule := range []string{"consume topic:jobs", "produce topic:dead", "consume,alter group:>"} {
				expectAnswer(t, root, "ACL ADD app "+rule, "+OK")
			}
			app := s.Line()
			expectAnswer(t, app, "AUTH app x", "+OK")
			return app
		}
		app := addApp()
		expectAnswer(t, app, "GROUP ALTER jobs:workers dead_letter=dead", "NOT_ALLOWED")
		expectAnswer(t, root, "TOPIC ALTER dead retention.time=-1", "+OK")
		expectAnswer(t, app, "GROUP ALTER jobs:workers dead_letter=dead", "+OK")
		expectAnswer(t, root, "TOPIC ALTER dead retention.time=1h", "+OK")
		expectAnswer(t, root, "GROUP LIST", `"letters_expire_early":true`)
		producer := strings.TrimPrefix(app.Ask("PRODUCERID"), "+OK ")
		expectAnswer(t, app, "JOIN secret:q jobs", "NOT_ALLOWED")
		expectAnswer(t, app, "JOIN billing:prod jobs", "+OK")

		expectAnswer(t, root, "USER DELETE app", "+OK")
		expectAnswer(t, addApp(), "PRODUCERID "+producer, "NOT_ALLOWED")
		expectAnswer(t, root, "ACL ADD app alter topic:dead", "+OK")
		expectAnswer(t, root, "GROUP LIST", `"letters_expire_early":true`)
		expectAnswer(t, root, "TOPIC INFO dead", `"retention.time":"1h"`)
	})
}

func TestLongNameInAnyScriptIsStored(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		name := strings.Repeat("я", 512)
		expectAnswer(t, s.Line(), "GROUP CREATE "+name, "+OK")
		s.Kill()
		s.Start()
		expectAnswer(t, s.Line(), "GROUP LAG "+name, `"name":"%D1%8F`)
	})
}
