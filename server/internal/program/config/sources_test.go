package config

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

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
http_profiles: true
advertise: broker.example:8765
kafka: {listen: "0.0.0.0:9092", advertise: "broker.example:9092", follower_fetch: true}
websocket: {listen: "0.0.0.0:8767", advertise: "broker.example:443", origins: [https://shop.example]}
broker_id: 7
metadata: zookeeper
zookeeper: {servers: ["zk1:2181", "zk2:2181"], chroot: /a/b, session: 3s, digest: "user:pass:word", ca_file: /za, cert_file: /zc, key_file: /zk}
etcd: {prefix: /e, compact_after: 2h, max_txn_ops: 256, user: u, password: p, ca_file: /ca, cert_file: /c, key_file: /k}
rack: r1
insecure: [anonymous, open-metadata]
tls: {cert_file: /tc, key_file: /tk, ca_file: /ta, handshake_first: true, allow_plain: true, handshake_timeout: 2s}
cluster: {size: 3, secret_file: /s, old_secret_file: /o, ca_file: /ba, balance: off, replace_after: 1m, move_rate: 1MiB/s,
  avoid_slow_disk: off}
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
		Kafka: Kafka{[]string{"0.0.0.0:9092"}, []string{"broker.example:9092"}, true}, BrokerID: 7, Metadata: "zookeeper",
		Zookeeper: Zookeeper{
			Servers: []string{"zk1:2181", "zk2:2181"}, Chroot: "/a/b", Session: 3 * time.Second,
			Digest: "user:pass:word", CAFile: "/za", CertFile: "/zc", KeyFile: "/zk",
		},
		Cluster: Cluster{
			MetadataQuota: 2 << 30, Size: 3, SecretFile: "/s", OldSecretFile: "/o", CAFile: "/ba", Rack: "r1", ReplaceAfter: time.Minute,
			MoveRate: 1 << 20, Session: 3 * time.Second, SilenceTimeout: silenceTimeoutMin, ReplicaLagMax: 7 * time.Second,
		},
		TLS:  TLS{CertFile: "/tc", KeyFile: "/tk", CAFile: "/ta", HandshakeFirst: "true", AllowPlain: true, HandshakeTimeout: 2 * time.Second},
		Etcd: Etcd{Prefix: "/e", CompactAfter: 2 * time.Hour, OperationsMax: 256, User: "u", Password: "p", CAFile: "/ca", CertFile: "/c", KeyFile: "/k"},
		Auth: Auth{Admin: "root", AdminPassword: "pw", AnonymousUser: "old", OpenHTTP: "true", Timeout: 3 * time.Second,
			SessionMax: 24 * time.Hour, AcceptedRisks: []string{"anonymous", "open-metadata"}},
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
		Log: Log{Level: slog.LevelDebug, Format: "json"}, HTTPProfiles: true,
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
		"TRUNKLINE_AUTH_OIDC=", "TRUNKLINE_AUTH_PLUGIN=", "TRUNKLINE_AUTH_SESSION_MAX=24h", "TRUNKLINE_AUTH_CONSOLE_URL=",
		"TRUNKLINE_TLS_KEY=", "TRUNKLINE_ZOOKEEPER_KEY=", "TRUNKLINE_ETCD_KEY=",
		"TRUNKLINE_ZOOKEEPER_DIGEST_FILE=", "TRUNKLINE_ETCD_PASSWORD_FILE=",
		"TRUNKLINE_CLUSTER_SECRET=", "TRUNKLINE_CLUSTER_OLD_SECRET=", "TRUNKLINE_LIMITS_MEMORY=off",
		"TRUNKLINE_ZOOKEEPER_CA_FILE=/za", "TRUNKLINE_ZOOKEEPER_CERT_FILE=/zc", "TRUNKLINE_ZOOKEEPER_KEY_FILE=/zk",
		"TRUNKLINE_RACK=r1", "TRUNKLINE_CLUSTER_BALANCE=off", "TRUNKLINE_CLUSTER_SIZE=3",
		"TRUNKLINE_CLUSTER_REPLACE_AFTER=1m", "TRUNKLINE_CLUSTER_MOVE_RATE=1MiB", "TRUNKLINE_CLUSTER_AVOID_SLOW_DISK=off",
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
	env = append(env, "TRUNKLINE_CLUSTER_NO_ADVERTISE=false", "TRUNKLINE_CLUSTER_SILENCE_TIMEOUT=auto", "TRUNKLINE_INSECURE=anonymous,open-metadata",
		"TRUNKLINE_CLUSTER_VOTERS=", "TRUNKLINE_CLUSTER_METADATA_QUOTA=2GiB", "TRUNKLINE_HTTP_PROFILES=true", "TRUNKLINE_KAFKA_FOLLOWER_FETCH=true")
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
