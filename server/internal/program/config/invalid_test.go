package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var faultyConfigurations = []struct {
	name, file string
	args, env  []string
	want       string
}{
	{"unknown option", "limits:\n  paylod: 1MiB\n", nil, nil, "unknown option limits.paylod; did you mean limits.payload?"},
	{"unknown option far from all", "xyzzyplugh: 1\n", nil, nil, "unknown option xyzzyplugh"},
	{"a key with a dash", "broker-id: 1\n", nil, nil, "did you mean broker_id?"},
	{"a group as a value", "limits: 5\n", nil, nil, "limits is a group of options"},
	{"a value as a group", "data:\n  dir: /x\n", nil, nil, "data is not one text"},
	{"a key that is not built", "zookeeper: {tls: true}\n", nil, nil, "unknown option zookeeper.tls"},
	{"a certificate without a key", "tls: {cert_file: /c}\n", nil, nil, "need each other"},
	{"authorities without a certificate", "tls: {ca_file: /c}\n", nil, nil, "does nothing without tls.cert_file"},
	{"no boolean", "tls: {allow_plain: maybe}\n", nil, nil, "neither true nor false"},
	{"off as a size", "storage: {journal: off}\n", nil, nil, "write 0 to turn it off"},
	{"no value", "data:\n", nil, nil, "data has no value"},
	{"no YAML", "listen: [1\n", nil, nil, "t.conf: not valid YAML: line 1: "},
	{"indented with a tab", "log:\n\tlevel: info\n", nil, nil, "not valid YAML: line 2: "},
	{"a quote that is not closed", "data: /x\nlisten: \"127.0.0.1:1\nhttp: \"-\"\n", nil, nil, "not valid YAML: line 2: "},
	{"a key without a colon", "data: /x\nlisten\nhttp: \"-\"\n", nil, nil, "line 2: could not find expected ':'"},
	{"a line indented too far", "data: /x\n  listen: a:1\n", nil, nil, "not valid YAML: line 2: "},
	{"a pattern without quotes", "subjects:\n  live: [*]\n", nil, nil, "not valid YAML: line 2: "},
	{"a no-break space", "data: /x\nlisten:\u00a0127.0.0.1:1\n", nil, nil, "not valid YAML: line 2: "},
	{"a file in Windows-1252", "# f\xfcr alle\ndata: /\xe4\n", nil, nil, "UTF-8"},
	{"every address as a star", "", []string{"--listen", "*:9000"}, nil, "write 0.0.0.0:9000 for every IPv4 address"},
	{"a URL as an address", "", []string{"--http", "http://localhost:80"}, nil, "is not an address"},
	{"a home that is not known", "", []string{"--data", "~/x"}, nil, "HOME is not set"},
	{"a key twice", "listen: a:1\nlisten: a:2\n", nil, nil, ":2: listen is set twice, first in line 1"},
	{"a group twice", "log: {level: info}\nlimits: {payload: 2MiB}\nlog: {format: json}\n", nil, nil, ":3: log appears twice, first in line 1"},
	{"a list as the file", "- listen\n", nil, nil, "not a YAML mapping"},
	{"a fraction", "limits: {connections: 1.50}\n", nil, nil, `"1.50" is not a whole number`},
	{"a time where a number belongs", "broker_id: 2026-11-22\n", nil, nil, `"2026-11-22" is not`},
	{"a size without unit", "limits: {payload: 1048576}\n", nil, nil, `size "1048576" has no unit; write`},
	{"a size of another spelling", "limits: {payload: 2MB}\n", nil, nil,
		`has a unit that is not known; write a whole number with B, KiB, MiB, GiB or TiB, such as 64KiB`},
	{"a time of another spelling", "limits: {write_deadline: 10sec}\n", nil, nil,
		`has a unit that is not known; write whole numbers with d, h, m, s or ms, such as 7d or 1h30m`},
	{"a time without unit", "limits: {write_deadline: 10}\n", nil, nil, `time "10" has no unit; write`},
	{"a size out of range", "limits: {payload: 1GiB}\n", nil, nil, "not a size from 1KiB to 64MiB"},
	{"a time out of range", "limits: {publish_timeout: 1ns}\n", nil, nil, "not a time from 10ms to 1h"},
	{"a number out of range", "topics: {defaults: {partitions: 2049}}\n", nil, nil, "not a whole number from 1 to 2048"},
	{"no whole number", "limits: {connections: 1.5}\n", nil, nil, "not a whole number"},
	{"no truth", "topics: {auto_create: maybe}\n", nil, nil, "neither true nor false"},
	{"a list as a value", "data: [a, b]\n", nil, nil, "is not one text"},
	{"a value as a list", "subjects: {live: 5}\n", nil, nil, "is not a list"},
	{"a number as a subject", "subjects: {live: [5]}\n", nil, nil, "not a subject"},
	{"no subject", "subjects: {live: [\"a..b\"]}\n", nil, nil, "is not a subject"},
	{"no level", "log: {level: loud}\n", nil, nil, "not one of debug, info, warn, error"},
	{"no format", "log: {format: xml}\n", nil, nil, "not one of auto, console, json, text"},
	{"pending below payload", "limits: {pending: 512KiB}\n", nil, nil, "less than limits.payload"},
	{"no such file", "", []string{"-c", "/nonexistent/t.yaml"}, nil, "/nonexistent/t.yaml"},
	{"an empty file name", "", []string{"-c", ""}, nil, "configuration file"},
	{"unknown flag", "", []string{"--lisen", "x"}, nil, "unknown flag: --lisen; did you mean --listen?"},
	{"a flag without its value", "", []string{"--listen"}, nil, "needs an argument"},
	{"an argument", "", []string{"start"}, nil, `unexpected argument "start"`},
	{"no port", "", []string{"--listen", "localhost"}, nil, "is not an address"},
	{"port by name", "", []string{"--listen", "localhost:http"}, nil, "is not an address"},
	{"port too large", "", []string{"--http", ":65536"}, nil, "is not an address"},
	{"one port for two", "", []string{"--http", "127.0.0.1:8765"}, nil, "the same address"},
	{"no listener", "", []string{"--listen", "-"}, nil, "is not an address"},
	{"advertised without host", "", []string{"--advertise", ":8765"}, nil, "names no host"},
	{"advertised port 0", "", []string{"--advertise", "h:0"}, nil, "from 1 to 65535"},
	{"broker number", "", []string{"--broker-id", "-1"}, nil, "not a whole number"},
	{"no data directory", "", []string{"--data", ""}, nil, "not a directory name"},
	{"zookeeper nowhere", "", []string{"--metadata", "zookeeper"}, nil, "write --zookeeper HOST:PORT"},
	{"zookeeper for nothing", "", []string{"--metadata", "embedded", "--zookeeper", "zk1:2181"}, nil, "leave one of them out"},
	{"other metadata", "", []string{"--metadata", "consul"}, nil, `"consul" is not one of embedded, zookeeper, etcd`},
	{"etcd nowhere", "", []string{"--metadata", "etcd"}, nil, "write --etcd HOST:PORT"},
	{"etcd for nothing", "", []string{"--metadata", "zookeeper", "--etcd", "e:1"}, nil, "etcd.servers (from --etcd) names some"},
	{"two stores", "", []string{"--zookeeper", "z:1", "--etcd", "e:1"}, nil, "a cluster has one metadata store"},
	{"etcd as a URL", "", []string{"--etcd", "http://e:1"}, nil, "as in etcd1:2379"},
	{"a prefix without slash", "etcd: {prefix: trunkline}\n", nil, nil, "is not a path"},
	{"no age for compaction", "etcd: {compact_after: never}\n", nil, nil, "or write off"},
	{"a user without password", "etcd: {servers: [e:1], user: me}\n", nil, nil, "set both or neither"},
	{"a certificate without key", "etcd: {servers: [e:1], cert_file: /c}\n", nil, nil, "set both or neither"},
	{"two session timeouts", "cluster: {session: 3s}\nzookeeper: {session: 4s}\n", nil, nil, "two names of one setting"},
	{"a server without port", "", []string{"--zookeeper", "zk1:2181,zk2"}, nil, `"zk2" is not a server`},
	{"a server at port 0", "", []string{"--zookeeper", "zk1:0"}, nil, "is not an address"},
	{"a server without host", "", []string{"--zookeeper", ":2181"}, nil, `":2181" is not a server`},
	{"a chroot without slash", "zookeeper: {chroot: trunkline}\n", nil, nil, "is not a path"},
	{"a chroot with a slash too many", "zookeeper: {chroot: /trunkline/}\n", nil, nil, "is not a path"},
	{"a chroot that leads up", "zookeeper: {chroot: /a/..}\n", nil, nil, "is not a path"},
	{"a digest without password", "zookeeper: {digest: user}\n", nil, nil, "not USER:PASSWORD"},
	{"bridges by name", "bridges: {house: {nats: n}}\n", nil, nil, ":1: bridges is not a list"},
	{"a bridge with an unknown option", "bridges:\n  - {name: b, nats: n, import: [{strem: S, to: t}]}\n",
		nil, nil, "bridges b: import 1: unknown option strem"},
	{"a bridge to nowhere", "bridges: [{name: b, import: [{stream: S, to: t}]}]\n", nil, nil, "nats is missing"},
	{"the line of a key of a bridge", "bridges:\n  - name: b\n    nats: n\n    password: 007123\n", nil, nil, ":4: bridges b: password is not a text"},
	{"the line of a key of an import", "bridges:\n  - name: b\n    nats: n\n    import:\n      - stream: S\n        to: a b\n",
		nil, nil, ":6: bridges b: import 1: to: "},
	{"a bridge from config show", "bridges: [{name: b, nats: n, token: (hidden), import: [{stream: S, to: t}]}]\n", nil, nil, "write the value itself"},
	{"in the environment", "", nil, []string{
		"TRUNKLINE_KAFKA_LISTEN=0.0.0.0:9092", "TRUNKLINE_KAFKA_ADVERTISE=broker.example:9092", "TRUNKLINE_LOG_LEVEL=loud",
	}, "log.level (from TRUNKLINE_LOG_LEVEL)"},
}

func TestLoadRejectsInvalidConfigurations(t *testing.T) {
	for _, test := range faultyConfigurations {
		t.Run(test.name, func(t *testing.T) {
			c, err := load(t, test.file, test.args, test.env)
			if e, ok := errors.AsType[*Error](err); !ok || len(e.Faults) != 1 ||
				!strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "\n") {
				t.Fatalf("got %v, want one fault with %q", err, test.want)
			}
			if diff := cmp.Diff(Config{}, c); diff != "" {
				t.Errorf("beside an error came\n%s", diff)
			}
		})
	}
}

func TestDataInADirectoryWithTheLiteralNameIsNamed(t *testing.T) {
	t.Chdir(t.TempDir())
	for value, name := range map[string]string{"~/log": "~/log", "log\r": "log\r", "010": "8", "0x1F": "31"} {
		if err := os.MkdirAll(name, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(name, "meta.properties"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := open([]string{"--data", value}, []string{"HOME=/home/ann"}); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", name)) {
			t.Errorf("%q: %v", name, err)
		}
		if _, err := open([]string{"--data", "./" + strings.TrimSpace(name) + "2"}, []string{"HOME=/home/ann"}); err != nil {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func TestAllFaultsAreReportedAtOnceWithTheirLines(t *testing.T) {
	const file = "listn: x\nlog: {level: loud}\n\n# a comment\nlimits:\n  payload: 7\n" +
		"  pending: 100KiB\n  connections: 0\nsubjects:\n  live: [a..b]\nfoo: {bar: 1}\n"
	_, err := load(t, file, []string{"--broker-id", "x", "extra"}, []string{"TRUNKLINE_HTTP=nowhere", "TRUNKLINE_LIMITS_PAYLOAD=1MiB"})
	e, ok := errors.AsType[*Error](err)
	if !ok {
		t.Fatal(err)
	}
	want := []string{`unexpected argument "extra"`, "t.conf:1: unknown option listn; did you mean listen?",
		"t.conf:11: unknown option foo.bar", "http (from TRUNKLINE_HTTP): ",
		"broker_id (from --broker-id): ", "t.conf:10: subjects.live ", "t.conf:8: limits.connections ", "t.conf:2: log.level ", "limits.pending (from "}
	for i, fault := range e.Faults {
		if i >= len(want) || !strings.Contains(fault, want[i]) {
			t.Errorf("fault %d is %q", i, fault)
		}
	}
	if len(e.Faults) != len(want) {
		t.Errorf("%d faults, want %d", len(e.Faults), len(want))
	}
}

func TestUnknownVariableWarningSuggestsClosestName(t *testing.T) {
	for variable, near := range map[string]string{
		"TRUNKLINE_LISTN": "; did you mean TRUNKLINE_LISTEN?", "TRUNKLINE_LOGLEVEL": "; did you mean TRUNKLINE_LOG_LEVEL?",
		"TRUNKLINE_limits_paylod": "; did you mean TRUNKLINE_LIMITS_PAYLOAD?", "TRUNKLINE_CONFG": "; did you mean TRUNKLINE_CONFIG?",
		"TRUNKLINE_": "", "TRUNKLINE_COLOUR": "",
	} {
		c, err := open(nil, []string{variable + "=secret"})
		if want := "environment variable " + variable + " is not known and changes nothing" + near; err != nil ||
			len(c.Warnings) != 1 || c.Warnings[0] != want {
			t.Errorf("%q, %v; want %q", c.Warnings, err, want)
		}
	}
	c, err := open(nil, []string{"TRUNKLINE_URL=x", "TRUNKLINE_CONTEXT=x", "TRUNKLINE_TEST_REQUIRE=1", "TRUNKLINEX=1", "OTHER_LISTEN=1"})
	if err != nil || len(c.Warnings) != 0 {
		t.Errorf("%q, %v", c.Warnings, err)
	}
}

func TestDataRejectsUnexpandedPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, path := range []string{`"/var/lib/x"`, "'/var/lib/x'", "~ann/x", "$HOME/x", "${HOME}/x", "%h/x", " /var/lib/x", "file:///var/lib/x"} {
		if _, err := open(nil, []string{"HOME=/home/ann", "TRUNKLINE_DATA=" + path}); err == nil || !strings.Contains(err.Error(), "write the whole path") {
			t.Errorf("%s: %v", path, err)
		}
		if _, err := open([]string{"--data", "./" + path}, nil); err != nil {
			t.Errorf("./%s: %v", path, err)
		}
	}
	if err := os.MkdirAll("$HOME/x", 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("$HOME/x/meta.properties", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if c, err := open([]string{"--data", "$HOME/x"}, nil); err != nil || c.Data != "$HOME/x" {
		t.Errorf("a directory with data: %q, %v", c.Data, err)
	}
}

func TestSecondDocumentIsRefused(t *testing.T) {
	for text, want := range map[string]string{
		"listen: h:1\n---\nlog: {level: warn}\n": ":3: a second YAML document begins here",
		"listen: h:1\n---\n---\nauth: {}\n":      ":4: a second YAML document begins here",
		"listen: h:1\n---\nauth: [\n":            ":3: a second YAML document begins here",
		"---\nlisten: h:1\n---\n":                "",
		"---\nlisten: h:1\n...\n":                "",
		"listen: h:1\n---\n# nothing\n":          "",
	} {
		c, err := load(t, text, nil, nil)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %q", text, err, c.Warnings)
		}
	}
}
