package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestSourceNeedsTheRightsOfItsOwner(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		update(t, s, "A", `"subjects":["a.>"],"allow_rollup_hdrs":true`)
		scenario.Ask(t, s, "USER ADD root password=secret-secret admin=true", "DATA")
		admin := s.Line()
		rules := func(requests ...string) {
			for _, r := range requests {
				if got := admin.Ask(r); strings.HasPrefix(got, "-ERR") {
					t.Fatalf("%s: %s", r, got)
				} else if strings.HasPrefix(got, "DATA") {
					admin.Read()
				}
			}
		}
		rules("AUTH root secret-secret")
		rules("USER ADD shop password=secret-secret", "ACL ADD shop create topic:B")
		root, shop := nats.UserInfo("root", "secret-secret"), nats.UserInfo("shop", "secret-secret")
		config := `"sources":[{"name":"A","subject_transforms":[{"src":"a.*","dest":"b.$1"}]}],"allow_rollup_hdrs":true`
		for _, missing := range []string{"consume topic:A", "produce topic:b.*"} {
			if got := scenario.API(t, s, "STREAM.CREATE.B", `{"name":"B",`+config+`}`, shop); !strings.Contains(got, "NOT_ALLOWED") {
				t.Fatalf("without %s: %s", missing, got)
			}
			rules("ACL ADD shop " + missing)
		}
		declare := func(verb string, user nats.Option) {
			if got := scenario.API(t, s, "STREAM."+verb+".B", `{"name":"B",`+config+`}`, user); !strings.Contains(got, `"config"`) {
				t.Fatal(got)
			}
		}
		declare("CREATE", shop)
		expect := func(texts ...string) {
			t.Helper()
			<-time.After(10 * time.Second)
			got := scenario.API(t, s, "STREAM.INFO.B", "", root)
			for _, text := range texts {
				if !strings.Contains(got, text) {
					t.Fatalf("%s lacks %s", got, text)
				}
			}
		}
		rules("SEND a.x 1")
		expect(`"last_seq":1,`)
		rules("ACL DELETE shop consume topic:A", "SEND a.x 2")
		expect(`"last_seq":1,`, "consume")
		rules("ACL ADD shop consume topic:A")
		_, err := scenario.DialNATS(t, s, root).RequestMsg(&nats.Msg{Subject: "a.z", Header: nats.Header{"Nats-Rollup": {"sub"}}}, time.Second)
		scenario.Must(t, err)
		expect(`"last_seq":3,`)
		_, err = scenario.DialNATS(t, s, root).RequestMsg(&nats.Msg{Subject: "a.y", Header: nats.Header{"Nats-Rollup": {"all"}}}, time.Second)
		scenario.Must(t, err)
		expect(`"lag":1,`, "rollup of other subjects")

		// The permission for the name of an origin does not cover the subjects that it has copied from elsewhere.
		rules("ACL ADD shop create topic:C", "ACL ADD shop consume topic:B", "ACL ADD shop produce topic:B", "ACL ADD shop produce topic:b.z deny=true")
		scenario.API(t, s, "STREAM.CREATE.C", `{"name":"C","sources":[{"name":"B"}]}`, shop)
		<-time.After(10 * time.Second)
		if got := scenario.API(t, s, "STREAM.INFO.C", "", root); !strings.Contains(got, `"messages":2,`) || !strings.Contains(got, "b.z") {
			t.Fatal(got)
		}
		rules("USER DELETE shop")
		expect("is not a user")
		declare("UPDATE", root)
		expect(`"lag":0,`, `"messages":1,`)
	})
}
