package standby

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestDeletedTopicsStayInactiveAfterAChangeOfRoles(t *testing.T) {
	for _, command := range []string{"switchover primary", "promote primary --force"} {
		t.Run(command, func(t *testing.T) {
			p := start(t)
			scenario.DeclareStream(t, p.primary, "CREATE", "OLD", `"subjects":["orders.>"]`)
			p.atPrimary("trunkline pub orders.a old; trunkline pub jobs.bad bad; trunkline pub jobs.good good; trunkline group create g --set start=earliest")
			scenario.Ask(t, p.primary, "GROUP CREATE jobs.*:w share=records ack=explicit start=earliest", "+OK")
			p.link()
			p.atPrimary("trunkline topic rm OLD --yes; trunkline topic rm jobs.bad --yes")
			scenario.DeclareStream(t, p.primary, "CREATE", "NEW", `"subjects":["orders.>"]`)
			p.atPrimary("trunkline pub orders.a new")
			p.awaitSameRecords("NEW")
			p.run("trunkline mirror "+command, "jobs.bad")

			p.run("trunkline pub orders.a after; trunkline sub OLD@earliest --exit; ! trunkline pub jobs.bad x", "NEW/0@1", "old", "was deleted")
			for _, read := range []string{"'jobs.*' --group g", "'jobs.*' --group 'jobs.*:w' --ack", "'jobs.*@earliest'"} {
				if out := p.run("trunkline sub --exit "+read, "good"); strings.Contains(out, "bad") {
					t.Errorf("%s has read the deleted topic:\n%s", read, out)
				}
			}
			p.run("! trunkline backup saved", "topic OLD is left out")
			p.run("trunkline backup saved --skip-inactive", "topic OLD is left out")
			p.run("trunkline topic create jobs.bad; trunkline pub jobs.bad x; trunkline get __kept-jobs_bad-1/0@0", "jobs.bad/0@0")
			p.run("trunkline mirror promote primary OLD --force; trunkline pub orders.a last", "records only its own name", "NEW/0@2")
		})
	}
}

func TestRecreatedTopicIsCopiedAndOnlyAdministratorsReadItsPredecessor(t *testing.T) {
	p := start(t)
	js, _ := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, MaxMsgsPerSubject: 1})
	scenario.Publish(t, js, "s.a", "trimmed", "first")
	scenario.Publish(t, js, "s.b", "replaced")
	p.addUsers()
	p.run("trunkline user add local --admin --password-file password")
	p.console.Set("TRUNKLINE_USER", "root")
	p.console.Set("TRUNKLINE_PASSWORD", "a-long-password")
	p.atPrimary("trunkline user add shop --password-file password; trunkline acl add shop consume 'topic:>'")
	p.link(standbyLogin)
	p.atPrimary("trunkline pub s.b second")
	for _, value := range []string{"third", "fourth"} {
		p.awaitSameRecords("S")
		p.atPrimary("trunkline topic rm S --yes; trunkline pub S " + value)
	}
	p.run("trunkline mirror switchover primary")
	for topic, want := range map[string]string{"__kept-S-1": "first\nsecond\n", "__kept-S-2": "third\n", "S": "fourth\n"} {
		if got := p.run("trunkline sub " + topic + "@earliest --exit"); got != want {
			t.Errorf("%s has %q, want %q", topic, got, want)
		}
	}
	p.run(as("shop")+"! trunkline get __kept-S-2/0@0", "NOT_ALLOWED")
}

func TestPromotionOfADeletedTopicLeavesGroupsAndRolesAlone(t *testing.T) {
	p := start(t)
	p.atPrimary("seq 9 | trunkline pub t --lines; trunkline pub old 1; trunkline group create g; trunkline group seek g t/0@1 old/0@1")
	p.link()
	p.atPrimary("trunkline topic rm old --yes")
	p.await(`"kept":true`)
	p.run("trunkline mirror promote primary old --force; trunkline pub old 2; trunkline group seek g t/0@7 -s $PRIMARY")
	p.awaitOffset("g", 7)
	p.atPrimary("trunkline topic rm t --yes")
	p.await(`"kept":true`)
	p.run("trunkline mirror promote primary t --force; trunkline mirror info primary --json", `"role":"standby"`)
	p.run("trunkline mirror resume primary; trunkline mirror switchover primary")
}

func TestStreamsThatExchangeTheirSubjectsAreStillCopied(t *testing.T) {
	p := start(t)
	p.atPrimary("for s in a b; do trunkline topic create T$s --set subjects=$s; done")
	p.link()
	p.pause()
	p.atPrimary("trunkline topic alter Ta --set subjects=c; trunkline topic alter Tb --set subjects=a; trunkline topic alter Ta --set subjects=b")
	p.atPrimary("trunkline pub a 1")
	p.link()
	p.run("trunkline mirror switchover primary; trunkline pub a 2; trunkline pub b 1", "Tb/0@1", "Ta/0@0")
}

func TestApplicationDeclaresADeletedStreamAgainAfterAFailover(t *testing.T) {
	p := start(t)
	config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}}
	js, stream := scenario.CreateStream(t, p.primary, config)
	scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "d"})
	scenario.Publish(t, js, "s", "old")
	p.link()
	p.atPrimary("trunkline topic rm S --yes")
	p.await(`"kept":true`)
	p.run("trunkline mirror promote primary --force", "stay read-only and inactive")
	scenario.DeclareStream(t, p.standby, "CREATE", "ALL", `"sources":[{"name":"S"}]`)

	js, err := scenario.NewJetStream(scenario.DialNATS(t, p.standby))
	scenario.Must(t, err)
	stream, err = js.CreateOrUpdateStream(t.Context(), config)
	scenario.Must(t, err)
	scenario.Publish(t, js, "s", "new")
	scenario.WantFetch(t, scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "d"}), "s=new")
	scenario.AwaitSourced(t, p.standby, "ALL", "new")
	p.run("trunkline get __kept-S-1/0@0", "old")
}

func TestNameOfADeletedTopicIsAnOrdinarySubjectAfterASwitchover(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub svc.ping old")
	p.link()
	p.awaitSameRecords("svc.ping")
	p.atPrimary("trunkline topic rm svc.ping --yes")
	p.run("trunkline mirror switchover primary; trunkline get svc.ping/0@0", "old")

	conn := scenario.DialNATS(t, p.standby)
	service, err := conn.SubscribeSync("svc.*")
	scenario.Must(t, err)
	scenario.Must(t, conn.PublishRequest("svc.ping", "reply", []byte("request")))
	m, err := service.NextMsg(time.Minute)
	scenario.Must(t, err)
	if string(m.Data) != "request" {
		t.Errorf("the service has got %q, want the request", m.Data)
	}
}

func TestTopicsThatAFailoverLeavesOutAreNamedAndYieldTheirNames(t *testing.T) {
	p := start(t)
	for _, name := range []string{"X", "R"} {
		scenario.DeclareStream(t, p.primary, "CREATE", name, `"subjects":["`+name+`.*"]`)
		p.atPrimary("trunkline pub " + name + ".a copied")
	}
	p.link()
	p.primary.Kill()
	p.run("trunkline mirror promote primary --force; trunkline topic rm X --yes; trunkline topic rm R --yes; trunkline pub R new")
	p.restartCutOff("trunkline pub Y only-in-old")
	out := p.run("trunkline mirror switchover primary --dry-run", "exit with 1", "sub Y/0@0", "sub R/0@0", "may have been copied and processed")
	if strings.Contains(out, "checks have passed") || strings.Contains(out, "needs an entry") {
		t.Error(out)
	}
	p.run("! trunkline mirror switchover primary; trunkline topic rm R --yes -s $PRIMARY")
	p.eventually("trunkline get R/0@0 -s $PRIMARY", "new")
	for _, flag := range []string{"--dry-run", ""} {
		p.run("trunkline mirror switchover standby -s $PRIMARY "+flag, "topic X stays inactive", "topic Y stays inactive")
	}
	p.run("! trunkline backup saved -s $PRIMARY", "topic Y is left out", "lost in a failover")
	p.run("trunkline doctor -s $PRIMARY || true", "topic Y is inactive and not in backups", "mirror promote standby Y --force")

	scenario.DeclareStream(t, p.primary, "CREATE", "ALL", `"sources":[{"name":"Y"}]`)
	scenario.AwaitStream(t, p.primary, "ALL", "the origin Y does not exist", `"lag":0`)
	scenario.DeclareStream(t, p.primary, "CREATE", "X", `"subjects":["X.*"]`)
	p.run("TRUNKLINE_URL=$PRIMARY; trunkline pub X.a again; trunkline get __kept-X-1/0@0", "X/0@0", "copied")
	p.run("TRUNKLINE_URL=$PRIMARY; trunkline mirror promote standby Y --force; trunkline pub Y next", "Y/0@1")
	p.awaitSameRecords("X")
}

func TestKeptCopyThatIsPromotedInAStandbyLeavesItsSubjectsToThePrimary(t *testing.T) {
	p := start(t)
	scenario.DeclareStream(t, p.primary, "CREATE", "Z", `"subjects":["z.*"]`)
	p.link()
	p.atPrimary("trunkline topic rm Z --yes")
	p.await(`"kept":true`)
	p.run("trunkline doctor || true", "accepts writes in this standby")
	p.run("trunkline mirror promote primary Z --force", "although this cluster is a standby", "records only its own name")
	scenario.DeclareStream(t, p.primary, "CREATE", "Z2", `"subjects":["z.*"]`)
	p.atPrimary("trunkline pub z.a new")
	p.awaitSameRecords("Z2")
	p.run("! trunkline pub z.a local", "TOPIC_MIRRORED")
	if out := p.run("trunkline mirror info primary"); strings.Contains(out, "stop its producers") {
		t.Error(out)
	}
}

func TestChangeOfAKeptBucketSaysThatItIsReadOnly(t *testing.T) {
	p := start(t)
	js, err := scenario.NewJetStream(scenario.DialNATS(t, p.primary))
	scenario.Must(t, err)
	_, err = js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b"})
	scenario.Must(t, err)
	p.link()
	p.atPrimary("trunkline topic rm KV_b --yes")
	p.await(`"kept":true`)
	p.run("! trunkline bucket put b k v", "keeps a read-only copy")

	put, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+p.standby.HTTP+"/v1/buckets/b/keys/k", strings.NewReader("v"))
	scenario.Must(t, err)
	response, err := http.DefaultClient.Do(put)
	scenario.Must(t, err)
	defer response.Body.Close()
	if body, _ := io.ReadAll(response.Body); !strings.Contains(string(body), "keeps a read-only copy") {
		t.Errorf("got %s", body)
	}
}

func TestImportIsNotAskedToRefillADeletedTopic(t *testing.T) {
	p := start(t)
	for _, topic := range []string{"deleted", "live"} {
		p.atPrimary("trunkline pub " + topic + " 1")
		var state struct {
			TopicID string `json:"topic_id"`
		}
		scenario.Must(t, json.Unmarshal([]byte(scenario.Query(p.primary, "BRIDGE STATE "+topic+" flow")), &state))
		scenario.Query(p.primary, fmt.Sprintf(`BRIDGE STORE %s {"name":"flow","import":{"producer":0},"topic_id":%q}`, topic, state.TopicID))
	}
	p.link()
	p.awaitSameRecords("deleted")
	p.atPrimary("trunkline topic rm deleted --yes")
	p.run("trunkline mirror switchover primary")
	if got := scenario.Query(p.standby, "BRIDGE RESTORED flow"); !strings.Contains(got, `"topics":["live"],"kept":["deleted"]`) {
		t.Errorf("the import is to refill %s, want only the topic live", got)
	}
}
