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
			MetadataQuota: 2 << 30, Balance: true, AvoidSlowDisk: true, ReplaceAfter: 30 * time.Minute, MoveRate: 50 << 20,
			Session: 6 * time.Second, SilenceTimeout: 2 * time.Second, ReplicaLagMax: 4 * time.Second,
		},
		TLS:    TLS{HandshakeFirst: "false", HandshakeTimeout: 10 * time.Second},
		Auth:   Auth{OpenHTTP: "false", Timeout: 20 * time.Second, SessionMax: 24 * time.Hour},
		Topics: Topics{AutoCreate: true, AutoCreateOwn: true, AutoCreateMax: 10000, Partitions: 1},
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

func TestLoadAcceptsValueSyntaxOfOtherSystems(t *testing.T) {
	c, err := load(t, "broker_id: 010\r\ntopics: {auto_create: False}\r\ndata: ~/log\r\n", nil, []string{
		"HOME=/home/ann\r", "TRUNKLINE_KAFKA_LISTEN=0.0.0.0:9092",
		"TRUNKLINE_KAFKA_ADVERTISE=broker.example:9092", "TRUNKLINE_LOG_LEVEL=warn\r",
	})
	if err != nil || c.BrokerID != 8 || c.Topics.AutoCreate || c.Data != "/home/ann/log" || c.Log.Level != slog.LevelWarn {
		t.Errorf("%+v, %v", c, err)
	}
	c, err = open([]string{"--data=~/log\r", "--broker-id", "010"}, []string{"HOME=/home/ann", "TRUNKLINE_TOPICS_AUTO_CREATE=True"})
	if err != nil || c.Data != "/home/ann/log" || c.BrokerID != 10 || !c.Topics.AutoCreate {
		t.Errorf("%+v, %v", c, err)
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

func TestEmptySectionIsAccepted(t *testing.T) {
	if _, err := load(t, "limits:\n  # payload: 1MiB\nlog: {}\n", nil, nil); err != nil {
		t.Error(err)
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
	for _, want := range []string{"listen: 127.0.0.1:4222  # --nats\n", "http: '-'  # --http\n", "auto_create: own  # default\n"} {
		if !strings.Contains(shown, want) {
			t.Errorf("config show lacks %q: %v", want, err)
		}
	}
}
