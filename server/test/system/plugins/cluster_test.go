package plugins

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// member is a broker with plugins of its own.
type member struct {
	*harness.Server
	*shelf
	broker *testcluster.Broker // starts and ends the server
}

// startCluster starts three brokers, whose shelves are filled by a function of their ids.
func startCluster(t *testing.T, fill func(id int, s *shelf)) (all []*member) {
	t.Helper()
	testcluster.Start(t, testcluster.Options{
		Direct: true, Session: 6 * time.Second, LagMax: 10 * time.Second, PublishTimeout: 10 * time.Second,
		Prepare: func(b *testcluster.Broker) {
			s := newShelf(t)
			fill(b.ID, s)
			s.save()
			b.SetFlags("-c", s.file)
			all = append(all, &member{b.Server, s, b})
		},
	})
	return all
}

func connected(t *testing.T, all []*member) {
	t.Helper()
	for _, m := range all {
		harness.Eventually(t, "all brokers are connected", func() bool { return strings.Count(m.ask("CLUSTER INFO"), `"state":"running"`) == len(all) })
	}
}

// ask returns the answer to a line, or the body of DATA.
func (m *member) ask(text string) string {
	l := m.Dial()
	defer func() { _ = l.Conn().Close() }()
	got := l.Ask(text)
	if strings.HasPrefix(got, "DATA ") {
		return l.Read()
	}
	return got
}

func (m *member) ok(text string) string {
	m.t.Helper()
	got := m.ask(text)
	if !strings.HasPrefix(got, "+OK") {
		m.t.Fatalf("%s: %q", text, got)
	}
	return got
}

func (m *member) configure(config string) {
	m.byName["prefix"].config = config
	m.save()
}

// run runs the command line client, whose output must have some texts.
func (m *member) run(command string, code int, texts ...string) {
	m.t.Helper()
	out, errs, got := cli(m.t, m.Server, strings.Fields(command)...)
	if got != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out+errs, text) }) {
		m.t.Errorf("%s: code %d, want %d with %q:\n%s%s", command, got, code, texts, out, errs)
	}
}

func TestBrokersThatDifferMoveNoKey(t *testing.T) {
	t.Parallel()
	const colon, slash = `{separator: ":"}`, "{separator: /}"
	b := startCluster(t, func(id int, s *shelf) {
		s.put("partitioner", "prefix", built("prefix"), []string{colon, slash, colon}[id-1])
	})
	b[0].ok("TOPIC CREATE t partitions=8 partitioner=prefix")
	// Before the first record.
	b[1].ok("SEND t#plain x")
	wantRefusal(t, b[1].ask("SEND t#u0:cart x"), "PARTITIONER_UNAVAILABLE", "than at broker", "restore file and configuration", "accept_reorder=true")
	wantDoctor(t, b[2].Server, "broker 2: partitioner/prefix places no keys of topic t")
	wantDoctor(t, b[2].Server, "differs in its configuration: broker 1, broker 3 against broker 2")
	b[0].run("plugin ls", 0, "partitioner/prefix differs in its configuration")
	b[0].run("plugin info partitioner/prefix --json", 0, `"in":"configuration","brokers":[[1,3],[2]]`, `"broker":3,"kind"`)
	b[1].run("pub t --key u0:cart x", 1, "would move keys")
	b[1].configure(colon)
	b[1].run("plugin reload partitioner/prefix", 0, "left out: broker 1, broker 3")
	wantDoctor(t, b[1].Server, "")

	first := pipeline(b[1].Dial(), 20)
	harness.Eventually(t, "the keys of broker 2 count", func() bool {
		return strings.Contains(b[0].ask("TOPIC ALTER t partitioner=crc32"), " of 21 recent keys")
	})
	same := func(m *member) {
		t.Helper()
		if got := pipeline(m.Dial(), 20); !slices.EqualFunc(got, first, func(a, b string) bool { return where(a) == where(b) }) {
			t.Errorf("the keys went to %q, and now to %q", first, got)
		}
	}
	// The second broker's file has another change than the others.
	for i, config := range []string{"", slash, ""} {
		b[i].configure(config)
	}
	third := info(t, b[2].Dial(), "partitioner/prefix").PID
	b[2].run("plugin reload partitioner/prefix --all --accept-reorder", 1, "differs on broker 2", "nothing was changed")
	if info(t, b[2].Dial(), "partitioner/prefix").PID != third {
		t.Error("the third broker has reloaded its plugin")
	}
	for _, m := range b {
		same(m)
	}
	// It starts with that file. Then the change is completed.
	b[1].broker.Stop()
	b[1].broker.Start()
	connected(t, b)
	same(b[1])
	wantDoctor(t, b[0].Server, "broker 1,2,3: partitioner/prefix runs with a different configuration")
	b[1].configure("")
	b[0].run("plugin reload partitioner/prefix --all --accept-reorder --json", 0, `{"reloaded":[1,2,3]}`)
	for _, m := range b {
		same(m)
	}
	wantDoctor(t, b[0].Server, "")
	b[0].run("plugin ls", 0, "all 3 brokers use the same files and configurations")
}

func TestEveryRunningBrokerNeedsACalledPartitioner(t *testing.T) {
	t.Parallel()
	b := startCluster(t, func(id int, s *shelf) {
		s.rest = "zookeeper: {session: 3s}\n"
		if id < 3 {
			s.put("partitioner", "prefix", built("prefix"), "")
		}
	})
	b[0].ok("TOPIC CREATE t partitions=8")
	const swap = "TOPIC ALTER t partitioner=prefix accept_reorder=true"
	wantRefusal(t, b[0].ask(swap), "BAD_SETTING", "missing on broker 3", "not configured")
	b[0].run("plugin ls", 0, "partitioner/prefix is missing on broker 3")
	b[2].run("plugin info partitioner/prefix", 5, "partitioner/prefix is missing on broker 3")
	e := b[2].put("partitioner", "prefix", built("prefix"), "")
	if err := os.Remove(e.path); err != nil {
		t.Fatal(err)
	}
	b[2].save()
	b[0].run("plugin reload partitioner/prefix --all", 1, "stopped at broker 3")
	wantRefusal(t, b[1].ask("TOPIC CREATE u partitions=2 partitioner=prefix"), "BAD_SETTING", "missing on broker 3", "no such executable")

	// It is down during the swap, and returns without the plugin.
	b[2].named = nil
	b[2].save()
	b[2].broker.Stop()
	harness.Eventually(t, "broker 3 has left", func() bool {
		return !strings.Contains(b[0].ask("CLUSTER INFO"), `"registered":true`) && strings.Contains(b[0].ask("CLUSTER INFO"), `"down"`)
	})
	wantRefusal(t, b[0].ask("PLUGIN LIST broker=3"), "BROKER_AWAY", "broker 3")
	wantRefusal(t, b[0].ask("PLUGIN LIST broker=4"), "BAD_ARGS", "no broker 4")
	b[0].run("plugin reload partitioner/prefix --all", 0, "broker 3: left out, because it is down")
	b[0].ok(swap)
	at := where(b[0].ok("SEND t#anna:cart x"))
	b[2].broker.Start()
	connected(t, b)
	wantRefusal(t, b[2].ask("SEND t#anna:cart x"), "PARTITIONER_UNAVAILABLE", "broker 3 lacks partitioner/prefix", "accept_reorder=true")
	wantDoctor(t, b[0].Server, "broker 3: partitioner/prefix places no keys of topic t")
	produceOne(t, b[2].Server, "t#anna:cart") // it turns to another broker
	b[2].put("partitioner", "prefix", built("prefix"), "{separator: /}")
	b[2].save()
	wantRefusal(t, b[2].ask("PLUGIN RELOAD partitioner/prefix"), "PLUGIN_NOT_REPLACED", "1 of 1 sampled keys of t")
	b[2].configure("")
	b[2].ok("PLUGIN RELOAD partitioner/prefix")
	if got := b[2].ok("SEND t#anna:cart x"); where(got) != at {
		t.Errorf("%q, want %s", got, at)
	}
	wantDoctor(t, b[0].Server, "")
}

// replicas returns the brokers that have replicas of a topic.
func (m *member) replicas(topic string) (brokers []int) {
	var all struct {
		Topics []struct{ Partitions []struct{ Replicas []int } }
	}
	if got := m.ask("METADATA " + topic); json.Unmarshal([]byte(got), &all) != nil {
		m.t.Fatal(got)
	}
	for _, p := range all.Topics[0].Partitions {
		brokers = append(brokers, p.Replicas...)
	}
	slices.Sort(brokers)
	return slices.Compact(brokers)
}

func TestPartitionsNeedBrokerWithTheirStore(t *testing.T) {
	t.Parallel()
	mood := fmt.Sprintf("{mood: %q}", filepath.Join(t.TempDir(), "mood"))
	b := startCluster(t, func(id int, s *shelf) {
		if s.rest = "cluster: {balance: off}\n"; id == 1 {
			s.put("storage", "onefile", built("onefile"), "")
		}
		if e := s.put("storage", "moody", built("moody"), mood); id == 3 {
			e.sha256 = strings.Repeat("0", 64)
		}
	})
	wantRefusal(t, b[2].ask("TOPIC CREATE one storage=onefile"), "BAD_SETTING", "replicas=1")
	b[2].ok("TOPIC CREATE one partitions=4 storage=onefile replicas=1")
	b[2].ok("TOPIC ALTER one partitions=6 retention.time=1d accept_reorder=true")
	wantRefusal(t, b[0].ask("TOPIC CREATE two storage=moody replicas=3"), "BAD_SETTING", "[3] lack the store moody")
	b[2].ok("TOPIC CREATE two partitions=6 storage=moody replicas=1")
	want := func(topic string, brokers ...int) {
		t.Helper()
		if got := b[2].replicas(topic); !slices.Equal(got, brokers) {
			t.Fatalf("%s is on the brokers %v, want %v", topic, got, brokers)
		}
		b[2].ok("SEND " + topic + "/5 x")
	}
	want("one", 1)
	want("two", 1, 2)
	wantDoctor(t, b[0].Server, "broker 2: storage/onefile of topic one is missing")
	wantRefusal(t, b[2].ask("CLUSTER MOVE two/0 to=3"), "BAD_ARGS", "broker 3 lacks the store moody")
	b[0].run("cluster rebalance", 0)
	if got := b[0].replicas("two"); slices.Contains(got, 3) {
		t.Errorf("two has moved to the brokers %v", got)
	}
	b[2].byName["moody"].sha256 = b[0].byName["moody"].sha256
	b[2].save()
	b[2].ok("PLUGIN RELOAD storage/moody")
	harness.Eventually(t, "it is announced", func() bool { return !strings.HasPrefix(b[0].ask("CLUSTER MOVE two/0 to=3 dry_run=true"), "-ERR") })
	b[0].ok("TOPIC CREATE three storage=moody partitions=6")
	want("three", 1, 2, 3)
	b[2].ok("TOPIC DELETE one")
	wantDoctor(t, b[0].Server, "")
	b[2].broker.Stop()
	b[0].ok("TOPIC CREATE four storage=moody replicas=3") // a broker that is down may have the store
}

func TestDigestOfAConfigurationDependsOnTheCluster(t *testing.T) {
	t.Parallel()
	var digests []string
	for range 2 {
		s := newShelf(t)
		s.put("partitioner", "prefix", built("prefix"), "{separator: /}")
		var p struct {
			Digest string `json:"config_digest"`
		}
		m := &member{Server: s.serve("--zookeeper", zookeepertest.Start(t).Address), shelf: s}
		if got := m.ask("PLUGIN INFO partitioner/prefix"); json.Unmarshal([]byte(got), &p) != nil || p.Digest == "" || slices.Contains(digests, p.Digest) {
			t.Errorf("%s after %q", got, digests)
		}
		digests = append(digests, p.Digest)
	}
}
