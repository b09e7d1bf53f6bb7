package simtest

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestWorkOfARemovedUserIsNamedUntilItIsDeclaredAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.Start(t, testcluster.Options{}).Brokers[0]
		scenario.Ask(t, s, "USER ADD root password=secret-secret admin=true", "DATA")
		admin := s.Line()
		ask := func(request string) string {
			t.Helper()
			<-time.After(2 * time.Second) // all brokers have the last change
			got := admin.Ask(request)
			if strings.HasPrefix(got, "-ERR") {
				t.Fatalf("%s: %s", request, got)
			} else if strings.HasPrefix(got, "DATA") {
				return admin.Read()
			}
			return got
		}
		expect := func(request, want string) {
			t.Helper()
			var all answer.Ownership
			scenario.Must(t, json.Unmarshal([]byte(ask(request)), &all))
			got := all.Unchecked
			for _, w := range all.Owned {
				got = append(got, w.Kind+"="+w.Name)
			}
			if strings.Join(got, " ") != want {
				t.Fatalf("%s: got %v, want %s", request, got, want)
			}
		}
		login := func(user string) nats.Option { return nats.UserInfo(user, "secret-secret") }
		declare := func(user string) {
			scenario.API(t, s, "STREAM.CREATE.A", `{"name":"A","subjects":["a.*"],"allow_msg_schedules":true,`+
				`"subject_transform":{"src":"a.x","dest":"b.x"},"republish":{"src":"b.*","dest":"c.$1"}}`, login(user))
			scenario.API(t, s, "STREAM.CREATE.B", `{"name":"B",`+fromA+`}`, login(user))
			scenario.API(t, s, "CONSUMER.CREATE.B.c", `{"stream_name":"B","config":{"durable_name":"c","ack_policy":"explicit",`+
				`"deliver_subject":"_INBOX.out","filter_subject":"b.x"}}`, login(user))
			header := nats.Header{"Nats-Schedule": {"@every 24h"}, "Nats-Schedule-Target": {"a.y"}}
			_, err := scenario.DialNATS(t, s, login(user)).RequestMsg(&nats.Msg{Subject: "a.later", Header: header}, time.Minute)
			scenario.Must(t, err)
			l := s.Line()
			l.Ask("AUTH " + user + " secret-secret")
			scenario.RequestLines(t, l, "GROUP ALTER B:c max_deliver=3 dead_letter=letters", "+OK B:c")
		}
		ask("AUTH root secret-secret")
		ask("USER ADD deploy password=secret-secret admin=true")
		ask("USER ADD app password=secret-secret")
		ask("ACL ADD app produce topic:a.*")
		app := s.Line()
		app.Ask("AUTH app secret-secret")
		if got := app.Ask("USER OWNED app"); !strings.Contains(got, "NOT_ALLOWED") {
			t.Errorf("a user without describe on the cluster gets %s", got)
		}
		declare("deploy")
		const all = "republishing=A schedules=A transform=A sources=B dead_letters=B:c push_deliveries=B:c"
		expect("USER OWNED deploy", all)
		expect("USER OWNED", "")
		if got := ask("USER DELETE deploy"); got != "+OK deploy "+all {
			t.Fatal(got)
		}
		ask("USER ADD deploy password=secret-secret admin=true")
		expect("USER OWNED deploy", "")
		expect("USER OWNED", all)

		declare("root")
		expect("USER OWNED", "")
		pushed, err := scenario.DialNATS(t, s, login("root")).SubscribeSync("_INBOX.out")
		scenario.Must(t, err)
		scenario.Must(t, scenario.DialNATS(t, s, login("app")).Publish("a.x", []byte("1")))
		if m, err := pushed.NextMsg(time.Minute); err != nil || string(m.Data) != "1" {
			t.Errorf("after the repair: %v, %v", m, err)
		}
	})
}
