package config

import (
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// TestMain adds the flag -rewrite, which regenerates conf/trunkline-full.yaml from the configuration options.
func TestMain(m *testing.M) {
	rewriteFull := flag.Bool("rewrite", false, "write conf/trunkline-full.yaml anew")
	flag.Parse()
	cgroupMemory = func() int64 { return 0 }
	if *rewriteFull {
		if err := os.WriteFile(fullFile, []byte(fullYAML()), 0o644); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}

const (
	fullFile    = "../../../../conf/trunkline-full.yaml"
	minimalFile = "../../../../conf/trunkline.yaml"
)

func defaults() Config {
	return Config{
		Data: "./trunkline-data", Listen: "127.0.0.1:8765", HTTP: "127.0.0.1:8766", BrokerID: -1, Metadata: "embedded",
		Zookeeper: Zookeeper{Chroot: "/trunkline", Session: 6 * time.Second}, Etcd: Etcd{Prefix: "/trunkline", CompactAfter: time.Hour, OperationsMax: 128},
		Cluster: Cluster{
			MetadataQuota: 2 << 30, Balance: true, ReplaceAfter: 30 * time.Minute, MoveRate: 50 << 20,
			Session: 6 * time.Second, SilenceTimeout: 2 * time.Second, ReplicaLagMax: 4 * time.Second,
		},
		TLS:    TLS{HandshakeFirst: "false", HandshakeTimeout: 10 * time.Second},
		Auth:   Auth{OpenHTTP: "false", Timeout: 20 * time.Second},
		Topics: Topics{AutoCreate: true, AutoCreateMax: 10000, Partitions: 1},
		Tier:   Tier{DeleteDelay: time.Hour},
		Limits: Limits{Connections: 10000, ControlLine: 4096, Payload: 1 << 20, Pending: 8 << 20,
			PendingTotal: 256 << 20, WriteDeadline: 10 * time.Second, PublishTimeout: 10 * time.Second,
			Transaction:  time.Hour,
			PingInterval: 2 * time.Minute, LameDuck: LameDuck{Grace: 10 * time.Second, Spread: 2 * time.Minute}},
		Storage: Storage{SyncParallel: 64, Journal: 64 << 10, Reserve: -1, Memory: 256 << 20, CleanerMemory: 128 << 20, CleanerRate: 100 << 20},
		Plugins: Plugins{BreakerWindow: time.Minute},
		Log:     Log{Level: slog.LevelInfo, Format: "auto"},
	}
}

func open(args, env []string) (Config, error) {
	c, _, err := Open(args, env)
	return c, err
}

// load loads from args, env and a file with the given text; an empty text is no file.
func load(t *testing.T, file string, args, env []string) (Config, error) {
	t.Helper()
	if file != "" {
		path := filepath.Join(t.TempDir(), "t.conf") // the name's end says nothing
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append([]string{"-c", path}, args...)
	}
	return open(args, env)
}

func TestDefaults(t *testing.T) {
	got, err := open(nil, []string{"PATH=/bin", "HOME=/"})
	if diff := cmp.Diff(defaults(), got); diff != "" || err != nil {
		t.Errorf("%v\n%s", err, diff)
	}
}

func TestConfFilesMatchTheDefaults(t *testing.T) {
	for _, file := range []string{fullFile, minimalFile} {
		want := defaults()
		want.File = file
		got, err := open([]string{"-c", file}, nil)
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("%s: %v\n%s", file, err, diff)
		}
	}
}

func TestFullFileListsEveryKey(t *testing.T) {
	got, err := os.ReadFile(fullFile)
	if diff := cmp.Diff(fullYAML(), string(got)); diff != "" || err != nil {
		t.Errorf("write it anew with go test ./server/internal/program/config -rewrite: %v\n%s", err, diff)
	}
}

// fullYAML is the full configuration, made from the keys.
func fullYAML() string {
	var all []entry
	for _, k := range keys() {
		e := entry{name: k.name, value: k.def, comments: []string{k.effect}}
		about := "Range: " + k.bounds + "."
		if k.flag != "" {
			about += " Flag: --" + k.flag + "."
		}
		if slices.Contains(reloadable(), k.name) {
			about += " Reloaded on SIGHUP."
		} else {
			about += " Needs a restart."
		}
		e.comments = append(e.comments, about)
		all = append(all, e)
	}
	text, err := render(all)
	if err != nil {
		panic(err)
	}
	return "# All configuration options, with their ranges and defaults. Your own file needs only the options that you change.\n" +
		"# The environment variable for an option is TRUNKLINE_ plus its name in uppercase, with _ for each dot:\n" +
		"# TRUNKLINE_LIMITS_PAYLOAD. Sizes and times have units: 64KiB, 500ms.\n\n" + text
}

func TestPrecedence(t *testing.T) {
	const file = "listen: 127.0.0.1:1\nlimits:\n  payload: 2MiB\n"
	env := []string{"TRUNKLINE_LISTEN=127.0.0.1:2", "TRUNKLINE_LIMITS_PENDING=16MiB"}
	for _, test := range []struct {
		name       string
		file       string
		env, args  []string
		wantListen string
	}{
		{"default", "", nil, nil, "127.0.0.1:8765"},
		{"file over default", file, nil, nil, "127.0.0.1:1"},
		{"environment over file", file, env, nil, "127.0.0.1:2"},
		{"flag over all", file, env, []string{"--listen", "127.0.0.1:3"}, "127.0.0.1:3"},
		{"flag that repeats the default", file, env, []string{"--listen=127.0.0.1:8765"}, "127.0.0.1:8765"},
		{"environment over default", "", env, nil, "127.0.0.1:2"},
	} {
		t.Run(test.name, func(t *testing.T) {
			got, err := load(t, test.file, test.args, test.env)
			if err != nil || got.Listen != test.wantListen {
				t.Errorf("listens on %s, %v", got.Listen, err)
			}
			if test.file != "" && got.Limits.Payload != 2<<20 || test.env != nil && got.Limits.Pending != 16<<20 {
				t.Errorf("limits %+v", got.Limits)
			}
		})
	}
}

const fileWithEveryKey = `
data: /d
listen: "[::1]:0"
http: "-"
advertise: broker.example:8765
kafka: {listen: "0.0.0.0:9092", advertise: "broker.example:9092"}
websocket: {listen: "0.0.0.0:8767", advertise: "broker.example:443", origins: [https://shop.example]}
broker_id: 7
metadata: zookeeper
zookeeper: {servers: ["zk1:2181", "zk2:2181"], chroot: /a/b, session: 3s, digest: "user:pass:word", ca_file: /za, cert_file: /zc, key_file: /zk}
etcd: {prefix: /e, compact_after: 2h, max_txn_ops: 256, user: u, password: p, ca_file: /ca, cert_file: /c, key_file: /k}
rack: r1
tls: {cert_file: /tc, key_file: /tk, ca_file: /ta, handshake_first: true, allow_plain: true, handshake_timeout: 2s}
cluster: {size: 3, secret_file: /s, old_secret_file: /o, ca_file: /ba, balance: off, replace_after: 1m, move_rate: 1MiB/s}
auth: {admin: root, admin_password: pw, anonymous_user: old, open_http: true, timeout: 3s}
replica: {lag: {max: 7s}}
topics: {auto_create: false, auto_create_max: 5, defaults: {partitions: 6}}
subjects: {live: ["live.>", "a.*"]}
limits: {connections: 10, control_line: 8KiB, payload: 64KiB, pending: 1MiB, pending_total: 64MiB, write_deadline: 500ms,
  publish_timeout: 1m, transaction_timeout: 2h, subscriptions: 7, ping_interval: 1s, lame_duck_grace: 2s, lame_duck_spread: 3s}
storage: {sync_parallel: 2, journal: 4KiB, open_files: 4096, reserve: 1MiB, memory: 1GiB}
cleaner: {memory: 2MiB, rate: 3MiB}
tier: {url: "s3://logs/p", endpoint: "https://s3.example/", region: r, addressing: path, access_key: a, secret_key_file: /sk, ca_file: /sa, delete_delay: 3s}
plugins: {dir: /p, breaker_crashes: 5, breaker_window: 30s}
bridges: [{name: b, nats: "nats://n", import: [{stream: S, to: t}]}]
mirrors: [{name: m, kafka: "k:9092"}]
schemas: {url: "https://r", user: u, password_file: /rp, ca_file: /ra, cert_file: /rc, key_file: /rk}
log: {level: debug, format: json}
`

func TestEveryKeyCanBeSetEverywhere(t *testing.T) {
	want := Config{
		WebSocket: WebSocket{"0.0.0.0:8767", "broker.example:443", []string{"https://shop.example"}},
		Data:      "/d", Listen: "[::1]:0", Advertise: "broker.example:8765",
		Kafka: Kafka{[]string{"0.0.0.0:9092"}, []string{"broker.example:9092"}}, BrokerID: 7, Metadata: "zookeeper",
		Zookeeper: Zookeeper{
			Servers: []string{"zk1:2181", "zk2:2181"}, Chroot: "/a/b", Session: 3 * time.Second,
			Digest: "user:pass:word", CAFile: "/za", CertFile: "/zc", KeyFile: "/zk",
		},
		Cluster: Cluster{
			MetadataQuota: 2 << 30, Size: 3, SecretFile: "/s", OldSecretFile: "/o", CAFile: "/ba", Rack: "r1", ReplaceAfter: time.Minute,
			MoveRate: 1 << 20, Session: 3 * time.Second, SilenceTimeout: silenceTimeoutMin, ReplicaLagMax: 7 * time.Second,
		},
		TLS:    TLS{CertFile: "/tc", KeyFile: "/tk", CAFile: "/ta", HandshakeFirst: "true", AllowPlain: true, HandshakeTimeout: 2 * time.Second},
		Etcd:   Etcd{Prefix: "/e", CompactAfter: 2 * time.Hour, OperationsMax: 256, User: "u", Password: "p", CAFile: "/ca", CertFile: "/c", KeyFile: "/k"},
		Auth:   Auth{Admin: "root", AdminPassword: "pw", AnonymousUser: "old", OpenHTTP: "true", Timeout: 3 * time.Second},
		Topics: Topics{AutoCreateMax: 5, Partitions: 6, LiveSubjects: []string{"live.>", "a.*"}},
		Limits: Limits{Connections: 10, ControlLine: 8 << 10, Payload: 64 << 10, Pending: 1 << 20,
			PendingTotal: 64 << 20, WriteDeadline: 500 * time.Millisecond, PublishTimeout: time.Minute,
			Transaction:   2 * time.Hour,
			Subscriptions: 7, PingInterval: time.Second, LameDuck: LameDuck{Grace: 2 * time.Second, Spread: 3 * time.Second}},
		Storage: Storage{SyncParallel: 2, Journal: 4 << 10, OpenFiles: 4096, Reserve: 1 << 20, Memory: 1 << 30, CleanerMemory: 2 << 20, CleanerRate: 3 << 20},
		Plugins: Plugins{Dir: "/p", BreakerCrashes: 5, BreakerWindow: 30 * time.Second},
		Links: Links{
			Bridges: []bridge.Config{{Name: "b", NATS: "nats://n", Import: []bridge.Import{{Stream: "S", To: "t"}}}},
			Mirrors: []bridge.Mirror{{Name: "m", Kafka: "k:9092"}},
		},
		Log:     Log{Level: slog.LevelDebug, Format: "json"},
		Schemas: Schemas{URL: "https://r", User: "u", PasswordFile: "/rp", CAFile: "/ra", CertFile: "/rc", KeyFile: "/rk"},
		Tier: Tier{URL: "s3://logs/p", Plugin: "s3", Bucket: "logs", Path: "p", Endpoint: "https://s3.example", Region: "r", Addressing: "path",
			AccessKey: "a", SecretKeyFile: "/sk", CAFile: "/sa", DeleteDelay: 3 * time.Second},
	}
	ignore := cmp.FilterPath(func(p cmp.Path) bool { return p.String() == "Invocation.File" }, cmp.Ignore())
	got, err := load(t, fileWithEveryKey, nil, nil)
	if diff := cmp.Diff(want, got, ignore); diff != "" || err != nil {
		t.Errorf("file: %v\n%s", err, diff)
	}
	env := []string{"TRUNKLINE_DATA=/d", "TRUNKLINE_LISTEN=[::1]:0", "TRUNKLINE_HTTP=", "TRUNKLINE_ADVERTISE=broker.example:8765", "TRUNKLINE_BROKER_ID=7",
		"TRUNKLINE_METADATA=zookeeper", "TRUNKLINE_ZOOKEEPER_SERVERS=zk1:2181, zk2:2181",
		"TRUNKLINE_ZOOKEEPER_CHROOT=/a/b", "TRUNKLINE_ZOOKEEPER_SESSION=3s", "TRUNKLINE_REPLICA_LAG_MAX=7s",
		"TRUNKLINE_ETCD_SERVERS=", "TRUNKLINE_ETCD_PREFIX=/e", "TRUNKLINE_ETCD_COMPACT_AFTER=2h",
		"TRUNKLINE_ETCD_MAX_TXN_OPS=256", "TRUNKLINE_ETCD_USER=u", "TRUNKLINE_ETCD_PASSWORD=p",
		"TRUNKLINE_ETCD_CA_FILE=/ca", "TRUNKLINE_ETCD_CERT_FILE=/c", "TRUNKLINE_ETCD_KEY_FILE=/k", "TRUNKLINE_CLUSTER_SESSION=3s",
		"TRUNKLINE_TLS_CERT_FILE=/tc", "TRUNKLINE_TLS_KEY_FILE=/tk", "TRUNKLINE_TLS_CA_FILE=/ta",
		"TRUNKLINE_TLS_HANDSHAKE_FIRST=true", "TRUNKLINE_TLS_ALLOW_PLAIN=true",
		"TRUNKLINE_CLEANER_MEMORY=2MiB", "TRUNKLINE_CLEANER_RATE=3MiB", "TRUNKLINE_TLS_HANDSHAKE_TIMEOUT=2s",
		"TRUNKLINE_CLUSTER_CA_FILE=/ba", "TRUNKLINE_CLUSTER_OLD_SECRET_FILE=/o",
		"TRUNKLINE_AUTH_ADMIN=root", "TRUNKLINE_AUTH_ADMIN_PASSWORD=pw", "TRUNKLINE_AUTH_ADMIN_PASSWORD_FILE=",
		"TRUNKLINE_AUTH_ANONYMOUS_USER=old", "TRUNKLINE_AUTH_OPEN_HTTP=true", "TRUNKLINE_AUTH_TIMEOUT=3s",
		"TRUNKLINE_TLS_KEY=", "TRUNKLINE_ZOOKEEPER_KEY=", "TRUNKLINE_ETCD_KEY=",
		"TRUNKLINE_ZOOKEEPER_DIGEST_FILE=", "TRUNKLINE_ETCD_PASSWORD_FILE=",
		"TRUNKLINE_CLUSTER_SECRET=", "TRUNKLINE_CLUSTER_OLD_SECRET=", "TRUNKLINE_LIMITS_MEMORY=off",
		"TRUNKLINE_ZOOKEEPER_CA_FILE=/za", "TRUNKLINE_ZOOKEEPER_CERT_FILE=/zc", "TRUNKLINE_ZOOKEEPER_KEY_FILE=/zk",
		"TRUNKLINE_RACK=r1", "TRUNKLINE_CLUSTER_BALANCE=off", "TRUNKLINE_CLUSTER_SIZE=3",
		"TRUNKLINE_CLUSTER_REPLACE_AFTER=1m", "TRUNKLINE_CLUSTER_MOVE_RATE=1MiB",
		"TRUNKLINE_ZOOKEEPER_DIGEST=user:pass:word", "TRUNKLINE_CLUSTER_SECRET_FILE=/s", "TRUNKLINE_TOPICS_AUTO_CREATE=false",
		"TRUNKLINE_TOPICS_AUTO_CREATE_MAX=5", "TRUNKLINE_TOPICS_DEFAULTS_PARTITIONS=6",
		"TRUNKLINE_SUBJECTS_LIVE=live.>, a.*", "TRUNKLINE_LIMITS_CONNECTIONS=10", "TRUNKLINE_LIMITS_CONTROL_LINE=8KiB", "TRUNKLINE_LIMITS_PAYLOAD=64KiB",
		"TRUNKLINE_LIMITS_PENDING=1MiB", "TRUNKLINE_LIMITS_PENDING_TOTAL=64MiB", "TRUNKLINE_LIMITS_WRITE_DEADLINE=500ms", "TRUNKLINE_LIMITS_PUBLISH_TIMEOUT=1m",
		"TRUNKLINE_LIMITS_TRANSACTION_TIMEOUT=2h", "TRUNKLINE_LIMITS_SUBSCRIPTIONS=7",
		"TRUNKLINE_LIMITS_PING_INTERVAL=1s", "TRUNKLINE_LIMITS_LAME_DUCK_GRACE=2s",
		"TRUNKLINE_LIMITS_LAME_DUCK_SPREAD=3s", "TRUNKLINE_STORAGE_SYNC_PARALLEL=2", "TRUNKLINE_STORAGE_JOURNAL=4KiB",
		"TRUNKLINE_STORAGE_OPEN_FILES=4096", "TRUNKLINE_STORAGE_RESERVE=1MiB", "TRUNKLINE_STORAGE_MEMORY=1GiB",
		"TRUNKLINE_PLUGINS_DIR=/p", "TRUNKLINE_PLUGINS_BREAKER_CRASHES=5", "TRUNKLINE_PLUGINS_BREAKER_WINDOW=30s",
		"TRUNKLINE_WEBSOCKET_LISTEN=0.0.0.0:8767", "TRUNKLINE_WEBSOCKET_ADVERTISE=broker.example:443", "TRUNKLINE_WEBSOCKET_ORIGINS=https://shop.example",
		`TRUNKLINE_MIRRORS=[{name: m, kafka: "k:9092"}]`,
		`TRUNKLINE_BRIDGES=[{name: b, nats: "nats://n", import: [{stream: S, to: t}]}]`, "TRUNKLINE_KAFKA_LISTEN=0.0.0.0:9092",
		"TRUNKLINE_KAFKA_ADVERTISE=broker.example:9092", "TRUNKLINE_LOG_LEVEL=debug", "TRUNKLINE_LOG_FORMAT=json"}
	env = append(env, "TRUNKLINE_CLUSTER_NO_ADVERTISE=false", "TRUNKLINE_CLUSTER_SILENCE_TIMEOUT=auto",
		"TRUNKLINE_CLUSTER_VOTERS=", "TRUNKLINE_CLUSTER_METADATA_QUOTA=2GiB")
	for _, entry := range strings.Fields("URL=s3://logs/p ENDPOINT=https://s3.example REGION=r ADDRESSING=path ACCESS_KEY=a ACCESS_KEY_FILE= SECRET_KEY= " +
		"SECRET_KEY_FILE=/sk MACHINE_CREDENTIALS=false CA_FILE=/sa DELETE_DELAY=3s") {
		env = append(env, "TRUNKLINE_TIER_"+entry)
	}
	for _, entry := range strings.Fields("URL=https://r USER=u PASSWORD= PASSWORD_FILE=/rp TOKEN= TOKEN_FILE= CA_FILE=/ra CERT_FILE=/rc KEY_FILE=/rk KEY=") {
		env = append(env, "TRUNKLINE_SCHEMAS_"+entry)
	}
	for _, k := range topicDefaultKeys() { // they have tests of their own
		env = append(env, k.envName()+"=")
	}
	if len(env) != len(keys()) {
		t.Errorf("%d variables for %d keys", len(env), len(keys()))
	}
	got, err = open(nil, env)
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("environment: %v\n%s", err, diff)
	}
	got, err = open([]string{
		"-t", "--data", "/d", "--listen", "[::1]:0", "--http", "-", "--advertise", "broker.example:8765",
		"--broker-id", "7", "--metadata", "zookeeper", "--zookeeper", "zk1:2181,zk2:2181",
	}, env[7:])
	want.Test = true
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("flags: %v\n%s", err, diff)
	}
}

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
	{"no YAML", "listen: [1\n", nil, nil, ":1: not valid YAML: a list or group in brackets is not closed"},
	{"indented with a tab", "log:\n\tlevel: info\n", nil, nil, ":2: the line is indented with a tab"},
	{"a quote that is not closed", "data: /x\nlisten: \"127.0.0.1:1\nhttp: \"-\"\n", nil, nil, ":2: not valid YAML: "},
	{"a key without a colon", "data: /x\nlisten\nhttp: \"-\"\n", nil, nil, ":2: not valid YAML: a key has no colon"},
	{"a line indented too far", "data: /x\n  listen: a:1\n", nil, nil, ":2: not valid YAML: a key is indented too far"},
	{"a pattern without quotes", "subjects:\n  live: [*]\n", nil, nil, ":2: not valid YAML: a value that begins with * "},
	{"a file in Windows-1252", "# f\xfcr alle\ndata: /\xe4\n", nil, nil, ":1: the file is not UTF-8"},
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
		`has a unit that is not known; write a whole number with B, KiB, MiB, GiB or TiB, such as 2MiB`},
	{"a time of another spelling", "limits: {write_deadline: 10sec}\n", nil, nil,
		`has a unit that is not known; write whole numbers with d, h, m, s or ms, such as 10s`},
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
		nil, nil, "bridges b: import 1: unknown option strem; did you mean stream?"},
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

func TestNoBreakSpaceIsNamedBeforeItsConsequences(t *testing.T) {
	_, err := load(t, "data: /x\nlisten:\u00a0127.0.0.1:1\n", nil, nil)
	e, ok := errors.AsType[*Error](err)
	if !ok || !strings.Contains(e.Faults[0], ":2: the line has a no-break space") {
		t.Errorf("got %v", err)
	}
}

func TestLoadAcceptsValueSyntaxOfOtherSystems(t *testing.T) {
	c, err := load(t, "broker_id: 010\r\ntopics: {auto_create: False}\r\ndata: ~/log\r\n", nil, []string{
		"HOME=/home/ann\r", "TRUNKLINE_KAFKA_LISTEN=0.0.0.0:9092",
		"TRUNKLINE_KAFKA_ADVERTISE=broker.example:9092", "TRUNKLINE_LOG_LEVEL=warn\r",
	})
	if err != nil || c.BrokerID != 8 || c.Topics.AutoCreate || c.Data != "/home/ann/log" || c.Log.Level != slog.LevelWarn {
		t.Errorf("%+v, %v", c, err)
	}
	if len(c.Warnings) != 1 || !strings.Contains(c.Warnings[0], ":1: broker_id: 010 is an octal number in YAML: 8 is taken") {
		t.Errorf("warnings: %q", c.Warnings)
	}
	c, err = open([]string{"--data=~/log\r", "--broker-id", "010"}, []string{"HOME=/home/ann", "TRUNKLINE_TOPICS_AUTO_CREATE=True"})
	if err != nil || c.Data != "/home/ann/log" || c.BrokerID != 10 || !c.Topics.AutoCreate {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestDataInADirectoryWithTheLiteralNameIsNamed(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"~/log", "log\r"} {
		if err := os.MkdirAll(name, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(name, "meta.properties"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := open([]string{"--data", name}, []string{"HOME=/home/ann"}); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", name)) {
			t.Errorf("%q: %v", name, err)
		}
		if _, err := open([]string{"--data", "./" + strings.TrimSpace(name) + "2"}, []string{"HOME=/home/ann"}); err != nil {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func TestZooKeeperServersSelectZooKeeperMetadata(t *testing.T) {
	c, err := open([]string{"--zookeeper", "zk1:2181"}, nil)
	if err != nil || c.Metadata != MetadataZookeeper {
		t.Errorf("metadata is %q, %v", c.Metadata, err)
	}
	_, err = load(t, "zookeeper: {digest: \"secret\"}\n", nil, nil)
	if err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("a password is repeated: %v", err)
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

func TestDefaultFileIsFoundIfNoneIsSpecified(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	write := func(path, listen string) string {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("listen: "+listen+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	home := []string{"HOME=" + filepath.Join(dir, "home")}
	if c, err := open(nil, home); c.File != "" || err != nil {
		t.Errorf("read %q, %v", c.File, err)
	}
	steps := []struct{ path, listen string }{
		{write(filepath.Join(dir, "home", ".config", "trunkline", "trunkline.yaml"), "h:1"), "h:1"},
		{write(filepath.Join(dir, "xdg", "trunkline", "trunkline.yaml"), "h:2"), "h:2"},
	}
	xdg := append([]string{"XDG_CONFIG_HOME=" + filepath.Join(dir, "xdg")}, home...)
	for i, env := range [][]string{home, xdg} {
		if c, err := open(nil, env); c.File != steps[i].path || c.Listen != steps[i].listen || err != nil {
			t.Errorf("read %q: %+v, %v", c.File, c.Listen, err)
		}
	}
	write("trunkline.yaml", "h:3")
	if c, err := open(nil, xdg); c.File != "trunkline.yaml" || c.Listen != "h:3" || err != nil {
		t.Errorf("read %q, %v", c.File, err)
	}
	named := append([]string{"TRUNKLINE_CONFIG=" + write(filepath.Join(dir, "other.yaml"), "h:4")}, xdg...)
	if c, err := open(nil, named); c.Listen != "h:4" || err != nil || len(c.Warnings) != 0 {
		t.Errorf("read %q, %v, %q", c.File, err, c.Warnings)
	}
	if c, err := open([]string{"-c", write(filepath.Join(dir, "flag.yaml"), "h:5")}, named); c.Listen != "h:5" || err != nil {
		t.Errorf("read %q, %v", c.File, err)
	}
	if _, err := open(nil, []string{"TRUNKLINE_CONFIG=" + filepath.Join(dir, "gone.yaml")}); err == nil || !strings.Contains(err.Error(), "gone.yaml") {
		t.Error(err)
	}
}

func TestEmptySectionIsAccepted(t *testing.T) {
	if _, err := load(t, "limits:\n  # payload: 1MiB\nlog: {}\n", nil, nil); err != nil {
		t.Error(err)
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

func TestHelp(t *testing.T) {
	for _, arg := range []string{"-h", "--help"} {
		if _, err := open([]string{arg}, nil); !errors.Is(err, ErrHelp) {
			t.Errorf("%s: %v", arg, err)
		}
	}
	usage := Usage()
	for _, want := range []string{"-c, --config FILE ", "-t, --test ", "--data DIR ",
		"--listen HOST:PORT ", "--http HOST:PORT ", "--advertise HOST:PORT ", "--broker-id N ",
		"--metadata NAME ", "--zookeeper HOST:PORT,... ", "(default 127.0.0.1:8765)"} {
		if !strings.Contains(usage, want) {
			t.Errorf("usage lacks %q:\n%s", want, usage)
		}
	}
	for _, k := range keys() {
		if k.flag != "" && placeholders()[k.flag] == "" {
			t.Errorf("--%s has no word for its value", k.flag)
		}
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

func TestNATSFlagChangesOnlyDefaults(t *testing.T) {
	for _, tt := range []struct {
		name, file   string
		args, env    []string
		listen, http string
		own          bool
	}{
		{name: "alone", listen: "127.0.0.1:4222", http: "127.0.0.1:8222", own: true},
		{name: "flag", args: []string{"--listen", "127.0.0.1:8765"}, listen: "127.0.0.1:8765", http: "127.0.0.1:8222", own: true},
		{name: "variable", env: []string{"TRUNKLINE_HTTP=-"}, listen: "127.0.0.1:4222", own: true},
		{name: "file", file: "listen: 0.0.0.0:1\ntopics: {auto_create: true}\n", listen: "0.0.0.0:1", http: "127.0.0.1:8222"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, err := load(t, tt.file, append(tt.args, "--nats"), tt.env)
			if err != nil || c.Listen != tt.listen || c.HTTP != tt.http || !c.Topics.AutoCreate || c.Topics.AutoCreateOwn != tt.own {
				t.Errorf("got %s, %s, %+v, %v", c.Listen, c.HTTP, c.Topics, err)
			}
		})
	}
	shown, err := Show([]string{"--nats", "--http", "-"}, nil, true)
	for _, want := range []string{"listen: 127.0.0.1:4222  # --nats\n", "http: '-'  # --http\n", "auto_create: own  # --nats\n"} {
		if !strings.Contains(shown, want) {
			t.Errorf("config show lacks %q: %v", want, err)
		}
	}
}
