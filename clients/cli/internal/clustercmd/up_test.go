package clustercmd

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// options returns the flags of a command line: defaults, changed by set, which names the flags that were given.
func options(set func(o *upOptions), given ...string) *upOptions {
	o := &upOptions{brokers: 3, port: 8765, restart: "15s", wrong: fmt.Errorf, given: func(name string) bool { return slices.Contains(given, name) }}
	set(o)
	return o
}

func TestPlanRejectsInvalidOptions(t *testing.T) {
	full := t.TempDir()
	if err := os.WriteFile(filepath.Join(full, "letter.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name string
		set  func(o *upOptions)
		want string // part of the error
	}{
		{"no broker", func(o *upOptions) { o.brokers = 0 }, "-n takes 1 to 9"},
		{"too many brokers", func(o *upOptions) { o.brokers = 10 }, "-n takes 1 to 9"},
		{"no port", func(o *upOptions) { o.port = 0 }, "needs 7 ports, from 1 to 65535"},
		{"too high a port", func(o *upOptions) { o.port = 65530 }, "needs 7 ports, from 1 to 65535"},
		{"no time", func(o *upOptions) { o.restart = "soon" }, "write one like 15s"},
		{"no server", func(o *upOptions) { o.zookeeper = "zk1:2181,zk2" }, "write HOST:PORT"},
		{"no server of etcd", func(o *upOptions) { o.etcd = "e" }, `--etcd "e" names no server`},
		{"an unknown store", func(o *upOptions) { o.metadata = "embedded" }, "not one of quorum, zookeeper, etcd"},
		{"voters and a store", func(o *upOptions) { o.metadata, o.etcd = "quorum", "e:1" }, "leave out --zookeeper and --etcd"},
		{"two stores", func(o *upOptions) { o.metadata, o.zookeeper = "etcd", "zk:1" }, "one metadata store"},
		{"too high a port for etcd", func(o *upOptions) { o.metadata, o.port = "etcd", 65529 }, "needs 8 ports"},
		{"other files", func(o *upOptions) { o.data = full }, "name a new or empty directory"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if p, err := options(tc.set).plan(); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %+v, %v; want %q", p, err, tc.want)
			}
		})
	}
}

func TestPlanAssignsConsecutivePorts(t *testing.T) {
	p, err := options(func(*upOptions) {}).plan()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := p.url(), "127.0.0.1:8765,127.0.0.1:8767,127.0.0.1:8769"; got != want {
		t.Errorf("url %s, want %s", got, want)
	}
	if p.http(3) != "127.0.0.1:8770" || p.ensemble() != "127.0.0.1:8771" || p.ports() != 7 {
		t.Errorf("got %s, %s and %d ports", p.http(3), p.ensemble(), p.ports())
	}
	other, err := options(func(o *upOptions) { o.zookeeper = "zk:1" }).plan()
	if err != nil || other.ports() != 6 || other.ensemble() != "zk:1" || other.Chroot == p.Chroot {
		t.Errorf("with another ZooKeeper: %+v, %v", other, err)
	}
}

func TestPlanContinuesInItsDirectory(t *testing.T) {
	dir := t.TempDir()
	first := plan{Brokers: 4, Port: 9000, Chroot: "/trunkline", dir: dir}
	if err := first.save(); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name  string
		set   func(o *upOptions)
		given string
		want  string // brokers and port, or part of the error
	}{
		{"no flags", func(*upOptions) {}, "", "4 9000"},
		{"another port", func(o *upOptions) { o.port = 9100 }, "port", "4 9100"},
		{"more brokers", func(o *upOptions) { o.brokers = 5 }, "brokers", "5 9000"},
		{"fewer brokers", func(o *upOptions) { o.brokers = 3 }, "brokers", "use -n 4 or more"},
		{"another ZooKeeper", func(o *upOptions) { o.zookeeper = "zk:1" }, "zookeeper", "leave out --zookeeper"},
		{"another store", func(o *upOptions) { o.metadata = "etcd" }, "metadata", "leave out the flags for etcd"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			o := options(tc.set, tc.given)
			o.data = dir
			p, err := o.plan()
			got := fmt.Sprint(err)
			if err == nil {
				got = fmt.Sprint(p.Brokers, p.Port)
			}
			if !strings.Contains(got, tc.want) {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
}

func TestPlanDefaultsToQuorumOnlyForANewClusterWithoutZooKeeper(t *testing.T) {
	saved := func(onQuorum bool) string {
		p := plan{Brokers: 3, Port: 9000, Chroot: ownChroot, OnQuorum: onQuorum, dir: t.TempDir()}
		if err := p.save(); err != nil {
			t.Fatal(err)
		}
		return p.dir
	}
	for _, tc := range []struct {
		name, data, metadata string
		lacksZookeeper       bool
		want                 string // the store, or the end of the error
	}{
		{"installed", "", "", false, "ZooKeeper"},
		{"not installed", "", "", true, "quorum"},
		{"requested", "", "zookeeper", true, "ZooKeeper"},
		{"removed later", saved(false), "", true, "ZooKeeper"},
		{"installed later", saved(true), "", false, "quorum"},
		{"changed", saved(false), "quorum", false, "name another directory"},
	} {
		p, err := options(func(o *upOptions) {
			o.data = tc.data
			o.metadata = tc.metadata
			o.lacksZookeeper = tc.lacksZookeeper
		}).plan()
		got := fmt.Sprint(err)
		if err == nil {
			got = p.store()
		}
		if !strings.HasSuffix(got, tc.want) {
			t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestCheckPortsNamesTheBusyOneAndOthers(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := l.Addr().(*net.TCPAddr).Port
	p := plan{Brokers: 1, Port: port}
	want := fmt.Sprintf("the cluster needs the ports %d to %d, and %d cannot be used: ", port, port+2, port)
	if err := p.checkPorts(); err == nil || !strings.HasPrefix(err.Error(), want) || !strings.Contains(err.Error(), "--port") {
		t.Errorf("got %v, want %s…", err, want)
	}
}

func TestInviteCreatesTheTopicOnlyOnce(t *testing.T) {
	c := startedJSON{URL: "a:1,b:2", Brokers: make([]brokerJSON, 2)}
	want := "The cluster runs; brokers: 2. Type in another shell:\n\n" +
		"  export TRUNKLINE_URL=a:1,b:2\n" +
		"  trunkline topic create orders --partitions 4\n" +
		"  trunkline pub orders 'two coffees' --key anna\n" +
		"  trunkline cluster info\n\n"
	if got := invite(c, "trunkline", true); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if got := invite(c, "trunkline", false); strings.Contains(got, "create") {
		t.Errorf("got\n%s", got)
	}
}

func TestClassifyShowsWarningsAndUnexpectedLines(t *testing.T) {
	for line, want := range map[string][2]bool{
		"ready client=127.0.0.1:1 http=- data=d":       {true, false},
		"12:00:00.000 INFO  plugin is ready  kind=x":   {false, false},
		"12:00:00.000 DEBUG anything":                  {false, false},
		"12:00:00.000 WARN  broker has left  broker=3": {false, true},
		"12:00:00.000 ERROR log directory is fenced":   {false, true},
		"trunkline-server: --data is no directory":     {false, true},
		"panic: runtime error":                         {false, true},
		"":                                             {false, false},
	} {
		if isReady, shown := classify(line); isReady != want[0] || shown != want[1] {
			t.Errorf("%q: %v %v", line, isReady, shown)
		}
	}
}

func TestOutputPassesWholeLinesAndKeepsTheLast(t *testing.T) {
	var file bytes.Buffer
	var lines []string
	o := &output{file: &file, line: func(s string) { lines = append(lines, s) }}
	var text strings.Builder
	for i := range 2 * lastLines {
		fmt.Fprintf(&text, "line %d\r\n", i)
	}
	for _, b := range []byte(text.String()) { // one at a time
		if n, err := o.Write([]byte{b}); n != 1 || err != nil {
			t.Fatal(n, err)
		}
	}
	if file.String() != text.String() || len(lines) != 2*lastLines || lines[3] != "line 3" {
		t.Errorf("got %q, and in the file %q", lines, file.String())
	}
	if !slices.Equal(o.last, lines[lastLines:]) {
		t.Errorf("kept %q", o.last)
	}
	if _, err := o.Write(bytes.Repeat([]byte("x"), 2*lineBytesMax)); err != nil || len(o.part) >= lineBytesMax {
		t.Errorf("%d bytes of an endless line are kept, %v", len(o.part), err)
	}
}

func TestWarningsEndOnce(t *testing.T) {
	open := warnings{}
	for _, tc := range []struct {
		line string
		ends bool
	}{
		{"10:00:00.000 INFO  broker has joined  broker=3  address=127.0.0.1:1", false},
		{"10:00:01.000 WARN  broker has left  broker=3", false},
		{"10:00:01.000 WARN  ZooKeeper is unavailable  server=127.0.0.1:2", false},
		{"10:00:02.000 INFO  broker has joined  broker=2  address=127.0.0.1:1", false},
		{"10:00:03.000 INFO  broker has joined  broker=3  address=127.0.0.1:1", true},
		{"10:00:04.000 INFO  broker has joined  broker=3  address=127.0.0.1:1", false},
		{"10:00:05.000 INFO  connected to ZooKeeper  server=127.0.0.1:2", true},
	} {
		if got := open.ends(tc.line); got != tc.ends {
			t.Errorf("%s: got %v", tc.line, got)
		}
	}
}

func TestRepeatsShowOneLineForEachEvent(t *testing.T) {
	r, begin := repeats{}, time.Now()
	for _, c := range []struct {
		line  string
		after time.Duration
		want  bool
	}{
		{"10:00:00.001 WARN  no connection to a broker; will retry  broker=3  err=EOF", 0, true},
		{"10:00:00.002 WARN  no connection to a broker; will retry  for=replication  broker=3  err=refused", 0, false},
		{"10:00:00.003 WARN  no connection to a broker; will retry  broker=2  err=EOF", 0, true},
		{"10:00:00.004 WARN  broker has left  broker=3", 0, true},
		{"10:00:00.005 WARN  partition is offline  partition=a/0", 0, true},
		{"10:00:00.006 WARN  partition is offline  partition=a/1", 0, true},
		{"panic: again", 0, true},
		{"panic: again", 0, true},
		{"10:01:00.000 WARN  broker has left  broker=3", time.Minute, true},
	} {
		if got := r.isNew(c.line, begin.Add(c.after)); got != c.want {
			t.Errorf("%s: %v", c.line, got)
		}
	}
}

func TestConfigureKeepsEditsAndNamesWhatBrokersUse(t *testing.T) {
	p, env := plan{dir: t.TempDir()}, map[string]string{}
	file, folder := filepath.Join(p.dir, "trunkline.yaml"), filepath.Join(p.dir, "plugins")
	check := func(config, plugins, content string) {
		t.Helper()
		err := p.configure(func(name string) string { return env[name] })
		text, _ := os.ReadFile(file)
		if err != nil || p.config != config || p.plugins != plugins || !strings.HasSuffix(string(text), content) {
			t.Errorf("got %q, %q, %v, and in the file\n%s", p.config, p.plugins, err, text)
		}
	}
	check(file, folder, fmt.Sprintf("\nplugins:\n  dir: %q\n", folder))
	if info, err := os.Stat(folder); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the folder: %v, %v", info, err)
	}
	const edited = "plugins: {dir: /elsewhere}\n"
	if err := os.WriteFile(file, []byte(edited), 0o600); err != nil {
		t.Fatal(err)
	}
	check(file, "", edited)
	env["TRUNKLINE_CONFIG"], env["TRUNKLINE_PLUGINS_DIR"] = "mine.yaml", "/mine"
	check("mine.yaml", "/mine", edited)
	if err := (&plan{dir: file}).configure(func(string) string { return "" }); err == nil {
		t.Error("a folder was made below a file")
	}
}

func TestAwaitOutlastsASlowStartAndReportsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(&plan{Brokers: 1}, time.Second)
		notes := 0
		c.note = func(string, ...any) { notes++ }
		time.AfterFunc(3*time.Minute, func() { c.events <- event{of: &program{broker: 1}, kind: ready, pid: 7} })
		if err := c.await(t.Context(), startPatience, func() bool { return len(c.pids) == 1 }); err != nil || notes == 0 {
			t.Errorf("%d notes, %v", notes, err)
		}
	})
}
