package standby

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestSwitchoverAndBackCopiesNoRecordAgain(t *testing.T) {
	p := start(t)
	js, stream := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, MaxMsgsPerSubject: 2})
	scenario.Publish(t, js, "s.a", "1", "2", "3")
	scenario.WantFetch(t, scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "d"}), "s.a=2")
	p.atPrimary("seq 5 | trunkline pub t --lines; trunkline pub gone 1; for g in g h; do trunkline group create $g; trunkline group seek $g t/0@2; done")
	p.link()
	id := p.idOf("t", "$PRIMARY")
	p.atPrimary("trunkline topic rm gone --yes")
	p.run("trunkline mirror switchover primary --dry-run; trunkline pub t 6 -s $PRIMARY", "stored twice")
	p.run("trunkline mirror switchover primary", "stored twice", "gone")
	p.run("trunkline mirror switchover primary")
	for _, request := range []string{"SEND t x", "TOPIC CREATE new", "GROUP SEEK g t/0@0"} {
		scenario.Ask(t, p.primary, request, "-ERR TOPIC_MIRRORED")
	}

	p.run("trunkline pub t 7; trunkline pub s.a 4; trunkline pub new 1; trunkline group seek g t/0@7; trunkline group rm h --yes", "t/0@6")
	_, consumer := scenario.Reopen(t, p.standby, "S", "d")
	scenario.WantFetch(t, consumer, "s.a=3")
	p.atPrimary("trunkline mirror switchover standby")
	if got := p.idOf("t", "$PRIMARY"); got != id {
		t.Errorf("the topic has %s, and had %s", got, id)
	}
	p.run("TRUNKLINE_URL=$PRIMARY; trunkline pub t 8; trunkline pub new 2; ! trunkline group info h", "t/0@7", "new/0@1")
	scenario.AwaitAnswer(t, p.primary, "COMMITTED g", `"offset":7}`)
	scenario.WantMessages(t, p.primary, "S", "3 4")
	_, consumer = scenario.Reopen(t, p.primary, "S", "d")
	scenario.WantFetch(t, consumer, "s.a=4")
	p.awaitSameRecords("t")
}

func TestFenceWaitsForAnOpenTransactionAndCanBeLifted(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	p.link()
	kafkaconn.NewTransactor(t, p.primary.Kafka, "a").Write("t", "2")
	scenario.Ask(t, p.primary, "MIRROR SWITCH standby fence 1", "DATA")
	p.run("! trunkline mirror switchover primary --wait 2s", "has not ended", "still fenced")
	p.primary.Kill()
	p.primary.Restart()
	scenario.Ask(t, p.primary, "SEND t x", "-ERR TOPIC_MIRRORED")
	p.run("trunkline mirror switchover primary --abandon; trunkline pub u 1 -s $PRIMARY")
	scenario.AwaitAnswer(t, p.standby, "MIRROR SWITCH primary promote 1", `"role":"standby"`)

	open := kafkaconn.NewTransactor(t, p.primary.Kafka, "a").Write("t", "3")
	scenario.Ask(t, p.primary, "MIRROR SWITCH standby fence 2", "DATA")
	open.Write("t", "4").Commit()
	p.run("trunkline mirror switchover primary")
	if got := p.run("trunkline sub t@earliest --exit"); got != "1\n3\n4\n" {
		t.Errorf("the new primary has %q", got)
	}
}

func TestSwitchoverNeedsTheWayBackAndAllTopics(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	p.copyCluster()
	p.awaitEnds("[1]")
	p.run("! trunkline mirror switchover primary", "has no mirror of this cluster")
	p.link()
	p.run("trunkline pub u local; trunkline topic create u --set 'subjects=u.*' -s $PRIMARY")
	p.run("! trunkline mirror switchover primary --force", "a local topic u exists")
	scenario.Ask(t, p.standby, "SEND u.a x", "-ERR TOPIC_MIRRORED")
	p.eventually("trunkline mirror info standby -s $PRIMARY", "the standby does not copy everything")
	p.run("! trunkline mirror switchover standby --abandon -s $PRIMARY", "nothing to abandon")
	p.configurePrimary(`mirrors: [{name: standby, trunkline: "127.0.0.1:1"}]`)
	p.run("trunkline topic rm u --yes; ! trunkline mirror switchover primary --wait 2s; trunkline pub t more -s $PRIMARY")
}

// restartCutOff starts the former primary, which reaches the new primary only after it has run a command.
func (p *pair) restartCutOff(command string) {
	p.t.Helper()
	p.standby.Term()
	p.primary.Restart()
	p.atPrimary(command)
	p.standby.Restart()
	p.configurePrimary(`mirrors: [{name: standby, trunkline: "standby.example.com:8765"}]`) // its port has changed
	p.eventually("trunkline mirror info standby --json -s $PRIMARY", `"role":"fenced"`)
}

func TestReturningPrimaryReportsItsDifferencesAndFollowsOnlyEqualLogs(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline topic create t --set partitions=2; trunkline pub t/0 1; trunkline pub t/1 1")
	p.atPrimary("trunkline pub same 1; seq 2 | trunkline pub cut --lines")
	p.link()
	p.primary.Kill()
	p.run("trunkline mirror promote primary --force", "accepts writes until it is fenced")
	p.run("trunkline pub t/1 new; trunkline pub same 2")
	p.restartCutOff("trunkline pub t/1 stranded; trunkline pub only 1; trunkline topic trim cut/0@1 --yes")
	p.eventually("trunkline mirror info standby -s $PRIMARY", "trunkline sub t/1@1 --exit --json", "this cluster refuses writes")
	p.run("! trunkline pub t/1 late -s $PRIMARY", "read-only")
	out := p.run("! trunkline mirror switchover primary", "sub t/1@1", "sub only/0@0", "has deleted records that the new primary still has")
	if strings.Contains(out, "t/0@") || strings.Contains(out, "difference: topic same") || strings.Contains(out, "kept: ") {
		t.Error(out)
	}
	p.run("trunkline sub t/1@1 --exit -s $PRIMARY", "stranded")
	p.eventually("trunkline get same/0@1 -s $PRIMARY")
	p.run("! trunkline mirror switchover standby -s $PRIMARY", "differs between the clusters")
	p.atPrimary("for t in t cut; do trunkline topic rm $t --yes; done")
	p.eventually("trunkline get t/1@1 -s $PRIMARY; trunkline get cut/0@0 -s $PRIMARY", "new")
	p.atPrimary("trunkline mirror switchover standby; trunkline pub t/1 again")
}

func TestOnlyOneOfTwoStandbysIsPromoted(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	p.link()
	config := filepath.Join(t.TempDir(), "third.yaml")
	scenario.Must(t, os.WriteFile(config, fmt.Appendf(nil, "mirrors: [{name: primary, trunkline: %q}]", p.primary.Client), 0o600))
	third := harness.Start(t, "-c", config)
	scenario.AwaitAnswer(t, third, "MIRROR LIST", `"role":"standby"`)
	p.configurePrimary(fmt.Sprintf(`mirrors: [{name: renamed, trunkline: "standby.example.com:8765"}, {name: third, trunkline: %q}]`, third.Client))
	scenario.AwaitAnswer(t, third, "MIRROR LIST", `"peer_role":"primary"`)
	scenario.AwaitAnswer(t, p.primary, "MIRROR INFO renamed", `"peer_role":"standby"`)
	scenario.Ask(t, p.primary, "MIRROR SWITCH renamed fence 1", "DATA")
	p.run("! trunkline mirror switchover primary -s "+third.Client, "has the role fenced")
	p.run("trunkline mirror switchover primary; trunkline pub t 2")
	p.eventually("trunkline get t/0@1 -s " + third.Client)
	p.standby.Kill()
	p.eventually("trunkline mirror info primary --json -s "+third.Client, "which is not synced", `"state":"waiting"`)
}
