package standby

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// twoMirrors is the configuration of a standby of version 0.5.0.
const twoMirrors = `mirrors: [{name: topics, kafka: "primary.example.com:9092"}, {name: streams, nats: "nats://primary.example.com:8765"}]`

func configsOf(t *testing.T, page string) (all []string) {
	for _, b := range manual.Blocks(t, guides+page) {
		if b.Kind == "yaml" {
			all = append(all, b.Text)
		}
	}
	return all
}

func configOf(t *testing.T, page string) string { return configsOf(t, page)[0] }

// follow runs the commands in a section of the guide, and returns their output.
func (p *pair) follow(heading string) (out string) {
	p.t.Helper()
	_, section, _ := strings.Cut(manual.Read(p.t, guides+"standby.md"), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, step := range regexp.MustCompile("Run `([^`]+)`").FindAllStringSubmatch(section, -1) {
		out += p.run(step[1])
	}
	if out == "" {
		p.t.Fatalf("the guide has no commands under %q", heading)
	}
	return out
}

// fillForGuide gives the primary a stream, a topic and a group.
func (p *pair) fillForGuide() {
	js, _ := scenario.CreateStream(p.t, p.primary, jetstream.StreamConfig{Name: "EVENTS", Subjects: []string{"events.*"}})
	scenario.Publish(p.t, js, "events.a", "one", "two")
	p.atPrimary("seq 5 | trunkline pub orders --lines; trunkline group create g; trunkline group seek g orders/0@3")
}

func startByGuide(t *testing.T) *pair {
	p := start(t)
	p.fillForGuide()
	configs := configsOf(t, "standby.md")
	p.writeConfig(configs[0])
	p.follow("Set up the standby")
	p.configurePrimary(configs[1])
	p.configure(configs[0])
	p.awaitOffset("g", 3)
	p.awaitEnds("[2]")
	p.await(`"peer_role":"primary"`)
	p.follow("Check the result")
	return p
}

func TestPlannedSwitchByTheGuideLosesNothing(t *testing.T) {
	p := startByGuide(t)
	p.atPrimary("trunkline pub orders 6; trunkline group seek g orders/0@4")
	p.follow("Switch over as planned")
	p.follow("Switch over as planned")
	p.run("trunkline pub orders 7; trunkline pub events.a three", "orders/0@6", "EVENTS/0@2")
	p.follow("Go back")
	if got := p.atPrimary("trunkline sub orders --group g --exit"); got != "5\n6\n7\n" {
		t.Errorf("the group reads %q", got)
	}
}

func TestFailoverByTheGuideReportsMissingData(t *testing.T) {
	p := startByGuide(t)
	p.primary.Kill()
	p.run("! trunkline mirror promote primary --wait 1s")
	p.run("! trunkline pub orders early", "read-only")
	if out := p.follow("Fail over after a disaster"); !strings.Contains(out, "offsets [5] on may be missing") {
		t.Error(out)
	}
	p.run("trunkline pub orders new", "orders/0@5")
	p.primary.Restart()
	p.follow("Bring the former primary back")
	p.eventually("trunkline get orders/0@5 -s $PRIMARY", "new")
}

func TestEmptyClusterReplacesALostPrimary(t *testing.T) {
	p := startByGuide(t)
	p.primary.Kill()
	p.follow("Fail over after a disaster")
	p.run("trunkline pub orders 6")
	scenario.Must(t, os.RemoveAll(p.primary.Data))
	p.primary.Restart()
	p.eventually("trunkline mirror info standby --json -s $PRIMARY", `"role":"standby"`, `"peer_role":"primary"`)
	p.follow("Go back")
	if got := p.atPrimary("trunkline sub orders --group g --exit"); got != "4\n5\n6\n" {
		t.Errorf("the group reads %q", got)
	}
}

func TestStandbyWithTwoMirrorsIsPromotedWithoutALoss(t *testing.T) {
	p := start(t)
	p.fillForGuide()
	p.configure(twoMirrors)
	p.awaitOffset("g", 3)
	p.awaitEnds("[2]")
	p.atPrimary("trunkline pub orders 6; trunkline group seek g orders/0@4")
	p.run("trunkline mirror promote topics; trunkline mirror promote streams")
	p.run("trunkline pub orders 7; trunkline pub events.a three", "orders/0@6", "EVENTS/0@2")
	p.awaitOffset("g", 4)
	p.atPrimary("trunkline pub orders stranded")
	p.await(`"grown":1`)
}

func TestChangeFromTwoMirrorsCopiesOnlyTheStreamsAgain(t *testing.T) {
	p := start(t)
	p.fillForGuide()
	_, stream := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "JOBS"})
	scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "d"})
	p.configure(twoMirrors)
	p.awaitOffset("g", 3)
	p.awaitEnds("[2]")
	p.eventually("trunkline group info JOBS:d; trunkline doctor || true", "option trunkline")
	id := p.idOf("orders", "$STANDBY")
	p.configure(`mirrors: [{name: topics, trunkline: "primary.example.com:8765"}]`)
	p.eventually("trunkline mirror info topics", "refused")
	p.run("trunkline topic rm EVENTS --yes; trunkline topic rm JOBS --yes")
	p.configurePrimary(configsOf(t, "standby.md")[1])
	p.atPrimary("trunkline pub orders 6; trunkline group seek g orders/0@4")
	p.awaitSameRecords("EVENTS")
	p.await(`"peer_role":"primary"`)
	p.run("trunkline mirror switchover topics; trunkline pub orders 7; trunkline group info JOBS:d", "orders/0@6")
	p.awaitOffset("g", 4)
	if got := p.idOf("orders", "$STANDBY"); got != id {
		t.Errorf("the copy has %s, and had %s", got, id)
	}
}

func TestCheckListsItemsThatCannotBeCopied(t *testing.T) {
	p := start(t)
	scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "EVENTS"})
	p.atPrimary("seq 5 | trunkline pub orders --lines; trunkline pub billing.eu 1; trunkline group create g; trunkline group seek g orders/0@3")
	check := "trunkline-server mirror check -c trunkline.yaml --data " + p.standby.Data
	p.run("! "+check, "has no mirror")
	p.writeConfig(configOf(t, "from-kafka.md"))
	p.run(check+" --json", `"name":"orders","partitions":1,"offsets":5`, `{"name":"g","topic":"orders","lag":2}`)
	p.writeConfig(configOf(t, "../reference/mirrors.md"))
	p.run(check, "the settings of groups and the state of bridges are not copied")
	p.run("trunkline topic create billing.eu")
	p.atPrimary("trunkline group create orders:workers --set share=records --set ack=none; trunkline group seek orders:workers orders/0@1")
	p.run("! "+check, "a local topic billing.eu exists", "group orders:workers: it is a queue group")
	p.writeConfig(configOf(t, "from-nats.md"))
	p.run("! "+check, "EVENTS", "topic orders: it is a topic")
	p.primary.Kill()
	p.run("! "+check, "connect to NATS server")
}

func TestConsumersThatTheSourceHidesAreReportedAndKept(t *testing.T) {
	p := start(t)
	_, stream := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "EVENTS"})
	scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "d"})
	local := " --data " + p.primary.Data
	p.run("echo a-long-password >password; trunkline user add root --admin --password-file password" + local)
	p.run("trunkline user add reader --password-file password" + local + "; trunkline acl add reader consume 'topic:>'" + local)
	p.configure(`mirrors: [{name: old, nats: "primary.example.com:8765", user: root, password: a-long-password}]`)
	p.await(`"groups":1`)
	p.configure(`mirrors: [{name: old, nats: "primary.example.com:8765", user: reader, password: a-long-password}]`)
	p.run("trunkline-server mirror check -c trunkline.yaml", "more consumers than it lists")
	p.await("more consumers than it lists")
	p.run("trunkline group ls", "EVENTS:d")
}

func TestHiddenConsumerOfInterestStreamDelaysPromotion(t *testing.T) {
	p := start(t)
	_, stream := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "EVENTS", Retention: jetstream.InterestPolicy})
	scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "d"})
	local := " --data " + p.primary.Data
	p.run("echo a-long-password >password; trunkline user add root --admin --password-file password" + local)
	p.run("trunkline user add reader --password-file password" + local + "; trunkline acl add reader consume 'topic:>'" + local)
	p.configure(`mirrors: [{name: old, nats: "primary.example.com:8765", user: reader, password: a-long-password}]`)
	const loss = "would delete the messages that only they need"
	p.run("! trunkline-server mirror check -c trunkline.yaml", loss)
	p.await(`"pending":"the source counts more consumers`)
	p.run("trunkline mirror promote old --force", loss)
}

func TestUnselectedConsumerOfInterestStreamDelaysPromotionUntilItIsFinished(t *testing.T) {
	p := start(t)
	_, stream := scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "EVENTS", Retention: jetstream.InterestPolicy})
	scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "a"})
	unselected := scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "b"})
	p.atPrimary("trunkline pub EVENTS 1")
	p.configure(`mirrors: [{name: old, nats: "primary.example.com:8765", groups: [a]}]`)
	p.await(`"pending":"a promotion may delete unprocessed messages`)
	m, err := unselected.Next()
	scenario.Must(t, err)
	scenario.Must(t, m.DoubleAck(t.Context()))
	p.run("trunkline mirror promote old", "leaves out b")
}

func TestCheckInfoAndPromotionReportHiddenSourceTopics(t *testing.T) {
	p := start(t)
	scenario.CreateStream(t, p.primary, jetstream.StreamConfig{Name: "EVENTS"})
	p.atPrimary("trunkline pub orders 1; trunkline group create g; trunkline group seek g EVENTS/0@0")
	local := " --data " + p.primary.Data
	p.run("echo a-long-password >password; trunkline user add root --admin --password-file password" + local)
	p.run("trunkline user add reader --password-file password" + local + "; trunkline acl add reader consume 'topic:>'" + local)
	const login = "user: reader, password: a-long-password"
	p.configure(`mirrors: [{name: topics, kafka: "primary.example.com:9092", ` + login + `}, {name: streams, nats: "primary.example.com:8765", ` + login + "}]")
	const topics, streams = "hides the topics and groups that user reader", "hides the streams and consumers that user reader"
	p.run("! trunkline-server mirror check -c trunkline.yaml", topics, streams, "group (hidden): stream EVENTS")
	p.await(topics)
	p.await(streams)
	p.run("trunkline mirror info topics; trunkline mirror info streams", topics, streams)
	p.run("trunkline mirror promote topics", topics)
	p.primary.Kill()
	p.run("trunkline mirror promote streams --force", streams)
}
