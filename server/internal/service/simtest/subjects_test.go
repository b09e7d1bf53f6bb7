package simtest

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// next returns the text of the next message.
func next(t *testing.T, s *nats.Subscription) *nats.Msg {
	t.Helper()
	m, err := s.NextMsg(harness.Patience)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestNATSClientsUseRecordedSubjectsAsWithoutTheTopic(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		if got := l.Ask("TOPIC CREATE sensors subjects=sensors.>,lights partitions=3"); got != "+OK sensors" {
			t.Fatal(got)
		}
		nc := scenario.DialNATS(t, s)
		all, err := nc.SubscribeSync("sensors.>")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := nc.QueueSubscribe("lights", "q", func(m *nats.Msg) { _ = m.Respond([]byte("on")) }); err != nil {
			t.Fatal(err)
		}
		m := &nats.Msg{Subject: "sensors.attic", Data: []byte("21"), Header: nats.Header{"Nats-Subject": {"forged"}, "Room": {"4"}}}
		if err := nc.PublishMsg(m); err != nil {
			t.Fatal(err)
		}
		if got := next(t, all); got.Subject != "sensors.attic" || string(got.Data) != "21" || got.Header.Get("Room") != "4" {
			t.Errorf("live: %+v", got)
		}
		replies, err := nc.SubscribeSync("_INBOX.here")
		if err != nil {
			t.Fatal(err)
		}
		if err := nc.PublishRequest("lights", "_INBOX.here", []byte("?")); err != nil {
			t.Fatal(err)
		}
		both := []string{string(next(t, replies).Data), string(next(t, replies).Data)} // of the service and of the topic, as in NATS
		slices.Sort(both)
		if both[0] != "on" || len(both[1]) < 10 {
			t.Errorf("replies: %q", both)
		}
		stored := map[string]string{}
		for _, p := range []string{"sensors/0", "sensors/1", "sensors/2"} {
			l.Send("GET " + p + "\n")
			for subject := ""; ; {
				line := l.Read()
				if line == "" {
					stored[subject] = l.Read()
				} else if line[0] == '+' {
					break
				}
				if name, found := strings.CutPrefix(line, "Nats-Subject: "); found {
					subject = name
				}
			}
		}
		if diff := cmp.Diff(map[string]string{"sensors.attic": "21", "lights": "?"}, stored); diff != "" {
			t.Errorf("stored: %s", diff)
		}
	})
}

func TestSubjectsOfTwoTopicsDoNotOverlapAfterARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		for _, step := range [][2]string{
			{"TOPIC CREATE a subjects=a.*", "+OK a"},
			{"TOPIC ALTER a subjects=a.*,b", "+OK a"},
			{"TOPIC CREATE plain", "+OK plain"},
			{"TOPIC ALTER plain subjects=x", "-ERR BAD_SETTING 'topic plain was created without subjects; create another topic with subjects='"},
			{"TOPIC ALTER a subjects=", "-ERR BAD_SETTING 'topic a records subjects and must keep at least one; name the subjects that it is to record'"},
			{"TOPIC CREATE c subjects=plain",
				"-ERR NAME_COLLISION 'plain is a topic of its own, which plain would match; choose other subjects, or delete that topic'"},
		} {
			if got := l.Ask(step[0]); got != step[1] {
				t.Errorf("%s\ngot  %s\nwant %s", step[0], got, step[1])
			}
		}
		s.Kill()
		s.Start()
		l = s.Line()
		for _, step := range [][2]string{
			{"SEND b hello", "+OK a/0@0 disk"},
			{"TOPIC CREATE b", "-ERR NAME_COLLISION 'the subject b is recorded by topic a (b); publish to the subject, or choose another name'"},
			{"TOPIC DELETE a", "+OK a"},
			{"SEND b hello", "+OK b/0@0 disk"},
		} {
			if got := l.Ask(step[0]); got != step[1] {
				t.Errorf("%s\ngot  %s\nwant %s", step[0], got, step[1])
			}
		}
	})
}
