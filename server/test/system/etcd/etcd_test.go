// Package etcd tests clusters whose metadata are in etcd.
package etcd

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// wide is the settings of a topic whose assignments fit into no transaction of etcd.
const wide = "partitions=130 replicas=3 min.insync=2"

// calm has times that a busy machine keeps.
func calm(onEtcd bool) testcluster.Options {
	return testcluster.Options{Etcd: onEtcd, Session: 10 * time.Second, LagMax: 4 * time.Second, PublishTimeout: 10 * time.Second}
}

// must repeats a request until it succeeds.
func must(t *testing.T, b *testcluster.Broker, request string) {
	t.Helper()
	testcluster.Await(t, request, func() error {
		if a := b.Ask(request); a.Outcome != testcluster.Acked {
			return errors.New(a.Line)
		}
		return nil
	})
}

func lacks(out string, texts []string) error {
	if at := slices.IndexFunc(texts, func(text string) bool { return !strings.Contains(out, text) }); at >= 0 {
		return fmt.Errorf("no %q in:\n%s", texts[at], out)
	}
	return nil
}

// awaitOutput repeats a command of the CLI until its output has some texts.
func awaitOutput(t *testing.T, address, command string, texts ...string) {
	t.Helper()
	console := harness.NewConsole(t, address)
	testcluster.Await(t, command, func() error {
		out, _ := console.Run(t, command)
		return lacks(out, texts)
	})
}

func wantRefusal(t *testing.T, b *testcluster.Broker, texts ...string) {
	t.Helper()
	if err := lacks(fmt.Sprint(b.TryStart()), texts); err != nil {
		t.Fatal(err)
	}
}

func wantRecords(t *testing.T, b *testcluster.Broker, topic string, partition int, want ...string) {
	t.Helper()
	var got []string
	for _, r := range b.ReadAll(topic, partition) {
		got = append(got, r.Value)
	}
	if !slices.Equal(slices.Compact(got), want) { // must may have repeated a publish
		t.Errorf("%s/%d has %q, want %q", topic, partition, got, want)
	}
}

// failOver kills the last broker, and waits until the others lead all partitions of a topic.
func failOver(c *testcluster.Cluster, topic string) {
	c.Brokers[2].Kill()
	c.Brokers[0].WaitFor(topic, "the others lead", func(p testcluster.Partition) bool { return p.Leader == 1 || p.Leader == 2 })
}

func TestStoppedClusterMovesToEtcdAndBack(t *testing.T) {
	t.Parallel()
	onEtcd := []string{"--zookeeper=", "--etcd", etcdtest.Start(t).Address}
	c := testcluster.Start(t, calm(false))
	first := c.Brokers[0]
	stop := func() {
		for _, b := range c.Brokers {
			b.Stop()
		}
	}
	c.CreateTopic("t", wide+" retention.time=365d")
	must(t, first, "SEND t/129 one")
	stop()

	c.SetFlags(onEtcd...)
	wantRefusal(t, first, "etcd at "+onEtcd[2]+" with the prefix /trunkline is empty", "correct the address or the prefix", "--recover-metadata")
	c.SetFlags(append(onEtcd, "--recover-metadata")...)
	c.StartAll()
	c.WaitInSync("t")
	must(t, first, "SEND t/129 two")
	c.CreateTopic("later", "")
	must(t, first, "SEND later job")
	awaitOutput(t, first.Address, "trunkline sub later --group g -c 1", "job")
	stop()
	c.SetFlags(onEtcd...) // a second recovery needs a start without the flag
	c.StartAll()
	c.WaitReplicated()
	stop()

	c.SetFlags()
	wantRefusal(t, first, "ZooKeeper at", "has older metadata")
	c.SetFlags("--recover-metadata")
	c.StartAll()
	must(t, first, "SEND t/129 three")
	wantRecords(t, c.Brokers[1], "t", 129, "one", "two", "three")
	wantRecords(t, c.Brokers[1], "later", 0, "job")
	awaitOutput(t, first.Address, "trunkline topic info t --json", "365d")
	awaitOutput(t, first.Address, "trunkline group info g", "partitions: 1, lag: 0 records")
}

func TestClusterRunsOnAThirdPartysFile(t *testing.T) {
	t.Parallel()
	server, dir := etcdtest.Start(t), t.TempDir()
	file := filepath.Join(dir, "trunkline-plugin-metadata-other")
	build := exec.Command("go", "build", "-o", file, "./testdata/other")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // as make build, whose compiled packages are in the cache
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	program, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var brokers []*harness.Server
	const name = "other"
	for i := range 3 {
		config := filepath.Join(dir, fmt.Sprint(i, ".yaml"))
		text := fmt.Sprintf("metadata: %s\ncluster: {session: 10s}\nplugins: {dir: %q, metadata: {%[1]s: "+
			"{sha256: \"%[3]x\", config: {name: %[1]s, servers: [%[4]q], prefix: /p, session: 10000000000}}}}",
			name, dir, sha256.Sum256(program), server.Address)
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		brokers = append(brokers, harness.Start(t, "-c", config))
		awaitOutput(t, brokers[i].Client, "trunkline plugin info metadata/"+name, "7.7.7")
	}
	awaitOutput(t, brokers[0].Client, "trunkline cluster info | grep -c '^[123] .* running '", "3")
	awaitOutput(t, brokers[0].Client, "trunkline topic create t --partitions 3 --replicas 3; trunkline topic ls --json", `"t"`)
	send := func(s *harness.Server, value string) {
		for partition := range 3 {
			harness.Eventually(t, "a record is stored", func() bool {
				line := s.Dial()
				defer line.Conn().Close()
				return strings.HasPrefix(line.Ask(fmt.Sprintf("SEND t/%d %s", partition, value)), "+OK")
			})
		}
	}
	send(brokers[2], "before")
	brokers[0].Kill()
	send(brokers[1], "after")
	awaitOutput(t, brokers[2].Client, "trunkline get t/0@0", "before")
}

func TestShippedPluginPassesItsSuite(t *testing.T) {
	t.Parallel()
	config := fmt.Sprintf(`{"etcd":{"servers":[%q],"prefix":"/suite/${CASE}","session":40000000000}}`, etcdtest.Start(t).Address)
	out, err := exec.Command(harness.Binary("trunkline"), "plugin", "test", "etcd", "--kind", "metadata", "--config", config).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "killed in the middle of commits") {
		t.Errorf("%v:\n%s", err, out)
	}
}

func TestLoneServerFoundsAClusterOnEtcd(t *testing.T) {
	t.Parallel()
	server, s := etcdtest.Start(t), harness.Start(t)
	line := s.Dial()
	for i := range 70 { // each has two keys
		if answer := line.Ask(fmt.Sprintf("TOPIC CREATE t%d partitions=%d", i, 1+i/69*69)); !strings.HasPrefix(answer, "+OK") {
			t.Fatal(answer)
		}
	}
	line.Ask("SEND t69/69 kept")
	s.Term()
	s.Flags = []string{"--metadata", "etcd", "--etcd", server.Address}
	s.Restart()
	awaitOutput(t, s.Client, "trunkline get t69/69@0", "kept")
}

func TestClusterSurvivesEtcdFaults(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, calm(true))
	first, server := c.Brokers[0], c.Etcds[0]
	c.CreateTopic("t", wide)
	first.Server.KillPlugin("metadata", "etcd", syscall.SIGKILL)
	must(t, first, "SEND t/0 before")
	c.WaitInSync("t")

	server.Kill()
	awaitOutput(t, first.Address, "trunkline doctor", "until the metadata store is back", "etcd at 127.0.0.1:", "start etcd")
	must(t, first, "SEND t/0 away")

	data := c.ReplaceZooKeeper()
	awaitOutput(t, first.Address, "trunkline doctor", "with the prefix /trunkline is empty", "--recover-metadata")
	if a := first.Ask("TOPIC CREATE more"); !strings.Contains(a.Line, "METADATA_UNAVAILABLE") {
		t.Errorf("a topic is created: %q", a.Line)
	}
	must(t, first, "SEND t/0 empty")

	c.ReplaceZooKeeper(data...)
	c.WaitConnected()
	c.Cut(first.ID, testcluster.ZooKeeper) // it misses changes, and etcd forgets them
	must(t, c.Brokers[1], "TOPIC ALTER t retention.time=365d")
	compactAll(t, server)
	c.DropCut()
	c.Heal()
	awaitOutput(t, first.Address, "trunkline topic info t --json", "365d")

	c.WaitConnected()
	c.WaitInSync("t")
	failOver(c, "t")
	must(t, first, "SEND t/0 after")
	wantRecords(t, c.Brokers[1], "t", 0, "before", "away", "empty", "after")
}

// compactAll returns when etcd has forgotten all changes so far.
func compactAll(t *testing.T, server *etcdtest.Server) {
	s := neighbour(t, server, time.Second)
	defer s.Close()
	var now metadata.Snapshot
	testcluster.Await(t, "etcd answers", func() (err error) { now, err = s.List(t.Context(), "/"); return err })
	testcluster.Await(t, "etcd has compacted", func() error {
		w, err := s.Watch(t.Context(), "/", now.Revision)
		if err == nil {
			_ = w.Close()
		}
		if errors.Is(err, metadata.ErrCompacted) {
			return nil
		}
		return fmt.Errorf("a watch of the past: %v", err)
	})
}

// neighbour is another user of the same etcd.
func neighbour(t *testing.T, server *etcdtest.Server, compactAfter time.Duration) *etcd.Store {
	s, err := etcd.Open(etcd.Options{Servers: []string{server.Address}, Prefix: "/neighbour", Session: time.Minute, CompactAfter: compactAfter})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestFullEtcdIsAWarning(t *testing.T) {
	t.Parallel()
	server := etcdtest.Start(t, "--quota-backend-bytes", fmt.Sprint(4<<20))
	s := harness.StartIn(t, []string{"TRUNKLINE_CLUSTER_SESSION=30s"}, "--etcd", server.Address)
	awaitOutput(t, s.Client, "trunkline topic create t; trunkline pub t/0 before; trunkline get t/0@0", "before")
	other := neighbour(t, server, 0)
	defer other.Close()
	harness.Eventually(t, "etcd is full", func() bool {
		_, err := other.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/k", Value: make([]byte, 100<<10)}}})
		return strings.Contains(fmt.Sprint(err), "quota")
	})
	awaitOutput(t, s.Client, "trunkline doctor", "NOSPACE", "etcdctl alarm disarm")
	awaitOutput(t, s.Client, "trunkline topic create more", "quota")
	awaitOutput(t, s.Client, "trunkline cluster restart-check 1", "no broker can start", "NOSPACE")
	awaitOutput(t, s.Client, "trunkline pub t/0 full", "t/0@")
	for path, text := range map[string]string{"/readyz": "", "/metrics": `trunkline_problems{kind="metadata_warning"}`} {
		resp, err := (&http.Client{Timeout: harness.Patience}).Get("http://" + s.HTTP + path)
		if err != nil {
			t.Fatal(err)
		}
		page, _ := io.ReadAll(resp.Body)
		if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK || !strings.Contains(string(page), text) {
			t.Errorf("%s: %d %.200s", path, resp.StatusCode, page)
		}
	}
}
