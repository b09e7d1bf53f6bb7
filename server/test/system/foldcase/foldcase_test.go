// Package foldcase tests real servers and the CLI on a file system that ignores case, as a Mac's does.
package foldcase

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func ask(t *testing.T, s *harness.Server, line string) {
	t.Helper()
	if got := s.Dial().Ask(line); !strings.HasPrefix(got, "+OK") {
		t.Fatalf("%s: %s", line, got)
	}
}

// fill creates a topic with two partitions, and publishes records that contain its name.
func fill(t *testing.T, s *harness.Server, topic, store string) *harness.History {
	t.Helper()
	ask(t, s, "TOPIC CREATE "+topic+" partitions=2 storage="+store)
	load := harness.StartLoad(t, s, topic, harness.LoadOptions{Name: topic})
	load.WaitMore(50)
	return load.End()
}

func TestTopicsThatDifferInCaseKeepTheirRecords(t *testing.T) {
	for _, store := range []string{"filelog", "archive"} {
		t.Run(store, func(t *testing.T) {
			s := harness.StartOn(t, filepath.Join(mount(t), "data"))
			check := func(all ...*harness.History) {
				t.Helper()
				for _, h := range all {
					h.Check(t, s, 2)
				}
			}
			first := fill(t, s, "Orders", store)
			second := fill(t, s, "orders", store)
			s.Kill()
			s.Restart()
			third := fill(t, s, "ORDERS", store)
			check(first, second, third)

			ask(t, s, "TOPIC DELETE Orders")
			ask(t, s, "TOPIC DELETE ORDERS")
			third = fill(t, s, "ORDERS", store)
			first = fill(t, s, "Orders", store)
			check(first, second, third)
			s.Term()

			sensitive := filepath.Join(t.TempDir(), "data")
			must(t, os.RemoveAll(filepath.Join(s.Data, "run")))
			must(t, os.CopyFS(sensitive, os.DirFS(s.Data)))
			s = harness.StartOn(t, sensitive)
			check(first, second, third)
			if aside, _ := os.ReadDir(filepath.Join(sensitive, "quarantine")); len(aside) > 0 {
				t.Errorf("quarantined: %v", aside)
			}
		})
	}
}

func TestMemoryTopicsThatDifferInCaseNeverReuseOffsets(t *testing.T) {
	s := harness.StartOn(t, filepath.Join(mount(t), "data"))
	topics := []string{"Orders", "orders"}
	for _, topic := range topics {
		ask(t, s, "TOPIC CREATE "+topic+" partitions=1 storage=memory retention.bytes=4MiB")
	}
	seen := map[string]bool{}
	for range 2 {
		for _, topic := range topics {
			load := harness.StartLoad(t, s, topic, harness.LoadOptions{Name: topic, Ack: "memory"})
			load.WaitMore(10)
			h := load.End()
			h.Check(t, s, 1)
			for address := range h.Acked {
				if seen[topic+address] {
					t.Fatalf("%s was used twice", address)
				}
				seen[topic+address] = true
			}
		}
		s.Kill()
		s.Restart()
	}
}

func TestAdoptionKeepsTopicThatDiffersInCase(t *testing.T) {
	source := harness.Start(t)
	adopted := fill(t, source, "orders", "filelog")
	source.Term()
	s := harness.StartOn(t, filepath.Join(mount(t), "data"))
	existing := fill(t, s, "Orders", "filelog")
	for _, name := range []string{"orders-0", "orders-1"} {
		must(t, os.CopyFS(filepath.Join(s.Data, "adopt", name), os.DirFS(filepath.Join(source.Data, "logs", name))))
	}
	ask(t, s, "TOPIC CREATE orders adopt=true")
	adopted.Check(t, s, 2)
	existing.Check(t, s, 2)
}

func TestAdoptionUnderAliasKeepsKafkasLogStart(t *testing.T) {
	source := harness.Start(t)
	ask(t, source, "SEND orders deleted")
	ask(t, source, "SEND orders kept")
	source.Term()
	s := harness.StartOn(t, filepath.Join(mount(t), "data"))
	ask(t, s, "SEND Orders other")
	adopt := filepath.Join(s.Data, "adopt")
	must(t, os.CopyFS(filepath.Join(adopt, "orders-0"), os.DirFS(filepath.Join(source.Data, "logs", "orders-0"))))
	must(t, os.WriteFile(filepath.Join(adopt, "log-start-offset-checkpoint"), []byte("0\n1\norders 0 1\n"), 0o600))
	ask(t, s, "TOPIC CREATE orders adopt=true")
	if got := s.Dial().Ask("GET orders/0@earliest"); !strings.HasPrefix(got, "MSG orders/0@1 ") {
		t.Errorf("the first record is %q, want offset 1", got)
	}
}

// placed is a test whose temporary directories are below a given one.
type placed struct {
	*testing.T
	root string
}

func (t placed) TempDir() string {
	dir, err := os.MkdirTemp(t.root, "")
	must(t.T, err)
	return dir
}

func TestReplicasOfTopicsThatDifferInCaseSurviveFailover(t *testing.T) {
	c := testcluster.Start(placed{t, mount(t)}, testcluster.Options{Quorum: true, Direct: true})
	var all []*harness.History
	for _, topic := range []string{"Orders", "orders"} {
		c.CreateTopic(topic, "partitions=3")
		load := harness.StartLoad(t, c.Broker(1), topic, harness.LoadOptions{Name: topic})
		load.WaitMore(50)
		all = append(all, load.End())
	}
	c.Broker(1).Kill()
	c.Broker(1).Start()
	for _, h := range all {
		c.WaitInSync(h.Topic)
		h.Check(t, c.Broker(2), 3)
	}
}

func TestContextIsNotFoundUnderAnotherSpelling(t *testing.T) {
	config := mount(t)
	for _, step := range []struct{ args, refusal string }{
		{"add prod 127.0.0.1:1", ""},
		{"add Prod 127.0.0.1:1", "only in case"},
		{"rm Prod", "only in case"},
		{"rm prod", ""},
	} {
		cmd := exec.Command(harness.Binary("trunkline"), strings.Fields("context "+step.args)...)
		cmd.Env = []string{"XDG_CONFIG_HOME=" + config}
		out, err := cmd.CombinedOutput()
		if (err == nil) != (step.refusal == "") || !strings.Contains(string(out), step.refusal) {
			t.Errorf("%s: %v: %s", step.args, err, out)
		}
	}
}
