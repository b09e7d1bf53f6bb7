package plugins

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// pinTable pins the tenants u0, u1 and so on, each to its number plus shift modulo 6.
func pinTable(tenants, shift int) string {
	var b strings.Builder
	for i := range tenants {
		fmt.Fprintf(&b, "u%d=%d\n", i, (i+shift)%6)
	}
	return b.String()
}

func saved(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// versionOf returns the file of a plugin. A tail changes its hash, but not the program.
func versionOf(t *testing.T, kind, name, program, tail string) string {
	t.Helper()
	text, err := os.ReadFile(built(program))
	if err != nil {
		t.Fatal(err)
	}
	return saved(t, "trunkline-plugin-"+kind+"-"+name, string(text)+tail)
}

// lone starts a server with a shelf, which may be empty.
func lone(s *shelf) *member { return &member{Server: s.serve(), shelf: s} }

func (m *member) install(file string, code int, texts ...string) {
	m.t.Helper()
	m.run("plugin install "+file+" --data "+m.Data, code, texts...)
}

// wantPartition publishes with a key, and compares the partition.
func (m *member) wantPartition(address, want string) {
	m.t.Helper()
	if got := m.ok("SEND " + address + " " + fmt.Sprint(rand.Int())); where(got) != "+OK "+strings.TrimPrefix(want, "+OK ") {
		m.t.Errorf("%s: %s, want %s", address, got, want)
	}
}

func TestTopicSettingsReachThePartitionerOnlyWithConsent(t *testing.T) {
	t.Parallel()
	s := newShelf(t)
	s.put("partitioner", "pins", built("pins"), "")
	s.put("partitioner", "prefix", built("prefix"), "")
	m := lone(s)
	for command, text := range map[string]string{
		"TOPIC CREATE t partitioner.pins=a=1":                                     "partitioner murmur2 refuses topic t: it takes no settings",
		"TOPIC CREATE t partitioner=pins partitioner.pin=a=1":                     "the setting pin is unknown",
		"TOPIC CREATE t partitioner=pins partitions=2 partitioner.pins=a=2":       "pinned to partition 2",
		"TOPIC CREATE t partitioner=prefix partitions=2 partitioner.separator=12": "not one byte long",
	} {
		wantRefusal(t, m.ask(command), "BAD_SETTING", text)
	}
	m.ok("TOPIC CREATE t partitions=6")
	m.ok("TOPIC ALTER t partitioner=pins partitioner.pins=a=1") // it has no records
	m.wantPartition("t#a/1", "t/1")
	wantRefusal(t, m.ask("TOPIC ALTER t partitioner.pins=a=1,b=2"), "BAD_SETTING", "0 of 1 sampled keys", "accept_reorder=true")
	wantRefusal(t, m.ask("TOPIC ALTER t partitioner.pins="), "BAD_SETTING", "accept_reorder=true")
	wantRefusal(t, m.ask("TOPIC ALTER t partitioner.pins=a=6 retention.time=1h accept_reorder=true"), "BAD_SETTING", "pinned to partition 6")
	m.ok("TOPIC ALTER t partitioner.pins=a=1 partitioner=pins sync=batch") // nothing changes
	m.run("topic info t", 0, "a=1", "7d")
	m.ok("TOPIC ALTER t partitions=8 partitioner.pins=a=7 accept_reorder=true")
	m.wantPartition("t#a/1", "t/7")
	m.Kill()
	m.Restart()
	wantRefusal(t, m.ask("TOPIC ALTER t partitioner.pins=a=0"), "BAD_SETTING", "1 of 1 sampled keys")
	m.wantPartition("t#a/2", "t/7")
	m.ok("TOPIC ALTER t partitioner=prefix accept_reorder=true")
	if got := m.ask("TOPIC INFO t"); strings.Contains(got, "partitioner.pins") {
		t.Errorf("the settings outlast their partitioner: %s", got)
	}

	m.ok("TOPIC CREATE c partitions=2 cleanup=compact partitioner=pins")
	m.ok("TOPIC ALTER c partitioner.pins=a=1")
	m.wantPartition("c#a", "c/1")
	wantRefusal(t, m.ask("TOPIC ALTER c partitioner.pins=a=1,b=0 accept_reorder=true"), "BAD_SETTING", "is compacted and has records")
}

func TestInterruptedGrowthKeepsPlanAndSettingsTogether(t *testing.T) {
	t.Parallel()
	s := newShelf(t)
	s.put("partitioner", "pins", built("pins"), "")
	m := lone(s)
	m.ok("TOPIC CREATE t partitions=2 partitioner=pins partitioner.pins=a=1")
	m.Dial().Send("TOPIC ALTER t partitions=500 partitioner.pins=a=499\n")
	harness.Eventually(t, "a directory appears", func() bool {
		_, err := os.Stat(filepath.Join(m.Data, "logs", "t-2"))
		return err == nil
	})
	m.Kill()
	m.Restart()
	described, at := m.ask("METADATA t"), where(m.ok("SEND t#a x"))
	isUndone := at == "+OK t/1" && strings.Contains(described, `"partitions":2,`)
	isComplete := at == "+OK t/499" && strings.Contains(described, `"partitions":500,`)
	if !isUndone && !isComplete {
		t.Errorf("the key goes to %s in %.600s", at, described)
	}
	m.ok("TOPIC ALTER t partitions=500 partitioner.pins=a=499 accept_reorder=true")
	m.wantPartition("t#a", "t/499")
}

func TestLargeSettingsPassTheCLIAndHTTPAndBackups(t *testing.T) {
	t.Parallel()
	s := newShelf(t)
	s.put("partitioner", "pins", built("pins"), "")
	m := lone(s)
	const limit = 256<<10 - len("pins")
	padded := func(table string, size int) string { return table + strings.Repeat("<", size-len(table)-2) + "=0" }
	put := func(table string) string {
		body, _ := json.Marshal(map[string]any{"settings": map[string]any{"partitioner.pins": table, "accept_reorder": true}})
		r, _ := http.NewRequest(http.MethodPatch, "http://"+m.HTTP+"/v1/topics/t", strings.NewReader(string(body)))
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = response.Body.Close() }()
		text, _ := io.ReadAll(response.Body)
		return fmt.Sprint(response.StatusCode, " ", string(text))
	}
	windows := "\ufeff" + strings.ReplaceAll(padded(pinTable(2000, 0), limit), "\n", "\r\n")
	m.run("topic create t --partitions 6 --set partitioner=pins --set-file partitioner.pins="+saved(t, "pins", windows), 0)
	m.wantPartition("t#u0/a", "t/0")
	m.wantPartition("t#u555/a", "t/3")
	m.run("topic alter t --set-file partitioner.pins="+saved(t, "pins", padded("", limit+1)), 2, "256 KiB")
	m.run("topic alter t --set-file partitioner.pins="+saved(t, "pins", ""), 2, "is empty")
	if got := put(padded(pinTable(2000, 1), limit+1)); !strings.HasPrefix(got, "400 ") || !strings.Contains(got, "256 KiB") {
		t.Errorf("above the limit: %.300s", got)
	}
	if got := put(padded(pinTable(2000, 1), limit)); !strings.HasPrefix(got, "200 ") {
		t.Errorf("at the limit: %.300s", got)
	}
	m.wantPartition("t#u555/a", "t/4")
	if got := m.ask("TOPIC LIST"); len(got) > 4<<10 || !strings.Contains(got, fmt.Sprintf(`"partitioner.pins":{"bytes":%d,"sha256":"`, limit)) {
		t.Errorf("the listing has %d bytes: %.600s", len(got), got)
	}
	m.run("topic copy t u", 1, "too large to be read back")

	backup := t.TempDir()
	m.run("backup "+backup, 0)
	other := lone(s)
	other.run("restore "+backup, 0)
	other.wantPartition("t#u555/a", "t/4")
}

// underLoad runs changes of the topic t while three clients publish to it, and then compares its records with their results.
func underLoad(t *testing.T, b []*member, changes ...func()) {
	t.Helper()
	l := &ledger{acked: make(map[string]bool)}
	defer l.tasks.Wait()
	defer l.stop.Store(true)
	l.produce(t, 1, b[0].Server)
	l.send(t, 1, b[0].Server)
	l.send(t, 3, b[2].Server)
	for _, change := range changes {
		goal := l.count.Load() + 100
		harness.Eventually(t, "more records are acknowledged", func() bool { return l.count.Load() >= goal })
		change()
	}
	l.stop.Store(true)
	l.tasks.Wait()
	there := published(t, b[0].Server) // it reports duplicates
	for value, acked := range l.acked {
		if acked && !there[value] {
			t.Fatalf("%q is lost", value)
		}
	}
}

func TestPartitionerIsInstalledChangedUpgradedAndRolledBackUnderLoad(t *testing.T) {
	t.Parallel()
	b := startCluster(t, func(int, *shelf) {})
	first, second := versionOf(t, "partitioner", "pins", "pins", ""), versionOf(t, "partitioner", "pins", "pins", "second")
	b[0].ok("TOPIC CREATE t partitions=6")
	pin := func(shift int, consent string, code int, texts ...string) {
		b[0].run("topic alter t --set partitioner=pins --set-file partitioner.pins="+saved(t, "pins", pinTable(2000, shift))+consent, code, texts...)
	}
	const accept = " --set accept_reorder=true"
	wantEverywhere := func(partition string) {
		for _, m := range b {
			m.wantPartition("t#u555/a", partition)
		}
	}
	underLoad(t, b, func() {
		b[0].install(first, 0, "the server runs it")
		pin(0, accept, 2, "missing or differs on broker 2 and broker 3")
		b[1].install(first, 0)
		b[2].install(first, 0)
		pin(0, "", 2, "accept_reorder=true")
		pin(0, accept, 0)
		wantEverywhere("t/3")
	}, func() {
		b[1].broker.Kill()
		pin(1, accept, 0)
		b[0].install(second, 0)
	}, func() {
		b[1].install(second, 0, "at the next start")
		b[1].broker.Start()
		connected(t, b)
		b[0].run("plugin ls --json", 0, `"brokers":[1,2]}`, `"brokers":[3]}`)
		b[2].install(second, 0)
		wantEverywhere("t/4")
	}, func() {
		for _, m := range b {
			m.run("plugin rollback --data "+m.Data, 0, "partitioner/pins is back")
		}
		b[0].run("plugin rollback partitioner/pins --data "+b[0].Data, 1, "no earlier version")
		wantEverywhere("t/4")
	}, func() { b[0].run("plugin ls", 0, "all 3 brokers use the same files") })
}

func TestChangedConfigurationAppliesOnlyWithConsent(t *testing.T) {
	t.Parallel()
	b := startCluster(t, func(_ int, s *shelf) { s.put("partitioner", "prefix", built("prefix"), `{separator: "#"}`) })
	b[0].ok("TOPIC CREATE t partitions=6 partitioner=prefix")
	b[0].ok("TOPIC CREATE c partitions=6 partitioner=prefix cleanup=compact")
	b[0].ok("TOPIC CREATE colon partitions=6 partitioner=prefix partitioner.separator=:")
	b[0].ok("SEND c#a x")
	old := where(b[0].ok("SEND t#bob:cart old"))
	next := strings.Replace(where(b[0].ok("SEND colon#bob:cart x")), "colon", "t", 1)
	if old == next {
		t.Fatal("the key does not move")
	}
	wantEverywhere := func(partition string) {
		for _, m := range b {
			m.wantPartition("t#bob:cart", partition)
		}
	}
	restart := func(m *member) {
		m.broker.Kill()
		m.broker.Start()
		connected(t, b)
	}
	const reload = "plugin reload partitioner/prefix --all"
	underLoad(t, b, func() {
		b[0].configure(`{separator: ":"}`)
		b[1].configure(`{separator: ":"}`)
		b[0].run(reload+" --accept-reorder", 1, "topic c is compacted and has records")
		b[0].ok("TOPIC DELETE c")
		b[0].run(reload, 1, "sampled keys of t ", "among 2 topics", "--accept-reorder")
		b[0].run(reload+" --accept-reorder", 1, "differs on broker 3: its file has another configuration")
		restart(b[1])
		wantEverywhere(old)
		b[1].ok("TOPIC CREATE later partitions=6 partitioner=prefix")
		b[1].wantPartition("later#bob:cart", strings.Replace(old, "t", "later", 1))
	}, func() {
		b[2].configure(`{separator: ":"}`)
		b[1].broker.Kill()
		b[2].run(reload+" --accept-reorder", 0, "broker 2: left out")
		b[1].broker.Start()
		connected(t, b)
		wantEverywhere(next)
	}, func() {
		b[1].configure(`{separator: "#"}`)
		restart(b[1])
		wantEverywhere(next)
	})
	path := filepath.Join(b[1].Data, "partitioners.json")
	text, _ := os.ReadFile(path)
	if stat, err := os.Stat(path); err != nil || stat.Mode().Perm() != 0o600 || strings.Contains(string(text), "#") {
		t.Errorf("%s has %q: %v", path, text, err)
	}
}

func TestInstallKeepsTheOldVersionAfterARefusal(t *testing.T) {
	t.Parallel()
	s := newShelf(t)
	s.put("partitioner", "prefix", built("prefix"), "")
	m := lone(s)
	good, err := os.ReadFile(harness.PythonPartitioner(t, "snake", ""))
	if err != nil {
		t.Fatal(err)
	}
	changed := func(old, next string) string {
		return saved(t, "trunkline-plugin-partitioner-snake", strings.Replace(string(good), old, next, 1))
	}
	empty := t.TempDir()
	m.run("plugin install "+changed("", "")+" --data "+empty, 1, "is not a data directory")
	if files, _ := os.ReadDir(empty); len(files) > 0 {
		t.Errorf("the refused folder has %v", files)
	}
	m.install(versionOf(t, "partitioner", "prefix", "prefix", "other"), 1, "takes precedence")
	m.install(versionOf(t, "auth", "apikey", "apikey", ""), 2, "--write-config")
	m.install(changed("", ""), 0)
	m.ok("TOPIC CREATE t partitions=64 partitioner=snake partitioner.separator=/")
	m.install(changed(`"Configure": unary`, `"Other": unary`), 1, "nothing was installed", "it takes no settings")
	at := where(m.ok("SEND t#anna/cart x"))
	m.install(changed("zlib.crc32(prefix)", "(zlib.crc32(prefix) + 1)"), 1, "would move keys")
	m.run("plugin rollback --data "+m.Data, 1, "no earlier version")
	m.Kill()
	m.Restart()
	m.wantPartition("t#anna/orders", at)
	wantDoctor(t, m.Server, "")

	m.install(versionOf(t, "storage", "onefile", "onefile", ""), 0)
	m.ok("TOPIC CREATE stored storage=onefile")
	m.ok("SEND stored before")
	m.install(versionOf(t, "storage", "onefile", "onefile", "second"), 0)
	m.run("plugin rollback --data "+m.Data+" --json", 0, `"name":"onefile"`, `"reloaded":true`)
	if got := m.ok("SEND stored after"); !strings.HasPrefix(got, "+OK stored/0@1 ") {
		t.Errorf("after the rollback: %s", got)
	}
}
