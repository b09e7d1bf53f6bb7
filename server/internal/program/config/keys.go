package config

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// key is one setting with its names, default, allowed values and description.
type key struct {
	name   string
	def    any    // as written in a file
	flag   string // empty: no flag
	effect string
	kind
}

// kind parses and checks the values of a type.
type kind struct {
	bounds string
	set    func(c *Config, value any) error
}

func (k *key) envName() string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(k.name, ".", "_"))
}

// keys lists every key there is, in the order of the full configuration file.
func keys() []key {
	return slices.Concat([]key{
		{"data", "./trunkline-data", "data", "Directory for all data. Only one server can use it at a time.",
			path(func(c *Config) *string { return &c.Data })},
		{"listen", "127.0.0.1:8765", "listen", "Address for clients. Port 0 picks a free port.",
			socket(func(c *Config) *string { return &c.Listen }, false)},
		{"http", "127.0.0.1:8766", "http", "Address for the console, the HTTP API, metrics and health checks. \"-\" turns HTTP off; port 0 picks a free port.",
			socket(func(c *Config) *string { return &c.HTTP }, true)},
		{"advertise", "", "advertise", "Address that clients are given for reconnecting, and other brokers for connecting. Empty: the address they used, and for brokers one of the machine.", advertised()},
		{"broker_id", auto, "broker-id", "Number of this broker. auto: a data directory keeps its number. A new one gets 1, or the next free number of its cluster.",
			brokerID()},
		{"rack", "", "rack", "Rack or zone of this broker. The copies of a partition are spread over racks. Empty: the broker is a rack of its own.", rack()},
		{"metadata", MetadataEmbedded, "metadata", "Store for topics and their settings: embedded is a file in the data directory. zookeeper is the default if zookeeper.servers is set, and etcd if etcd.servers is.",
			parsed(MetadataEmbedded+", "+MetadataZookeeper+", "+MetadataEtcd+", or a plugin's name", func(c *Config, s string) error { c.Metadata = s; return nil })},
	}, kafkaKeys(), webSocketKeys(), tlsKeys(), authKeys(), zookeeperKeys(), etcdKeys(), []key{
		{"cluster.size", 0, "", "Number of brokers that a new cluster expects. No topic is created until that many have joined once; after that it has no effect. Use the same for all brokers. 0: a cluster that this broker founds does not wait.",
			count(func(c *Config) *int { return &c.Cluster.Size }, 0, 1000)},
		{sessionKey, sessionDefault.String(), "", "Time after which a silent broker counts as dead, and its partitions get other leaders. The metadata store may enforce other limits. A third party's plugin needs the same time in its own configuration.",
			span(func(c *Config) *time.Duration { return &c.Cluster.Session }, time.Second, time.Minute)},
		{"cluster.secret_file", "", "", "File with a secret of at least 16 bytes, the same for all brokers of a cluster, which they prove to each other. Empty: they use one that is in the metadata store, so that everybody who can read the keys there can pass for a broker.",
			parsed("a file or empty", func(c *Config, s string) error { c.Cluster.SecretFile = s; return nil })},
		{"cluster.secret", "", "", "The secret itself, in place of cluster.secret_file.", secret(func(c *Config) *string { return &c.Cluster.Secret })},
		{"cluster.old_secret_file", "", "", "File with the secret that is being replaced, which is accepted too. metadata: the one in the metadata store. See docs/guides/tls.md.",
			parsed("a file, "+SecretInMetadata+" or empty", func(c *Config, s string) error { c.Cluster.OldSecretFile = s; return nil })},
		{"cluster.old_secret", "", "", "The old secret itself, in place of cluster.old_secret_file.", secret(func(c *Config) *string { return &c.Cluster.OldSecret })},
		{"cluster.ca_file", "", "", "PEM file with the authorities of the certificates of other brokers. Empty: tls.ca_file, or without it the authorities of the system.",
			file(func(c *Config) *string { return &c.Cluster.CAFile })},
		{"cluster.no_advertise", false, "", "Whether NATS libraries get no addresses of brokers, so that they reconnect only to those that they were given. See docs/guides/addresses.md.",
			boolean(func(c *Config) *bool { return &c.Cluster.NoAdvertise })},
		{"cluster.balance", "on", "", "Whether the cluster evens out its brokers, and replaces the replicas of dead ones, without a command. The value of the controller counts, so use the same for all brokers.",
			onOff(func(c *Config) *bool { return &c.Cluster.Balance })},
		{"cluster.replace_after", "30m", "", "Time after which the replicas of a dead broker are rebuilt on others.",
			span(func(c *Config) *time.Duration { return &c.Cluster.ReplaceAfter }, time.Second, 365*24*time.Hour)},
		{"cluster.move_rate", "50MiB", "", "Maximum bytes per second that this broker sends, and receives, for replicas that move or are added. 0: no limit.",
			rate(func(c *Config) *int64 { return &c.Cluster.MoveRate })},

		{"replica.lag.max", "4s", "", "How long a follower may be behind before the leader goes on without it. Keep it below limits.publish_timeout.",
			span(func(c *Config) *time.Duration { return &c.Cluster.ReplicaLagMax }, 100*time.Millisecond, 10*time.Minute)},

		{"topics.auto_create", true, "", "Whether publishing to a topic that does not exist creates it. own: only for people and Trunkline's clients, not for NATS libraries. A publish with a reply subject never does.",
			autoCreate()},
		{"topics.auto_create_max", 10000, "", "Number of topics above which publishing creates no more.",
			count(func(c *Config) *int { return &c.Topics.AutoCreateMax }, 0, 1_000_000)},
		{"topics.defaults.partitions", 1, "", "Number of partitions of a new topic that names none.",
			count(func(c *Config) *int32 { return &c.Topics.Partitions }, 1, partition.CountMax)},
	}, topicDefaultKeys(), []key{
		{"subjects.live", []string{}, "", "Patterns of subjects that never become topics, such as [\"live.>\"].", subjects()},

		{"limits.connections", 10000, "", "Maximum number of client connections.",
			count(func(c *Config) *int { return &c.Limits.Connections }, 1, 1_000_000)},
		{"limits.subscriptions", 0, "", "Maximum number of subscriptions per connection; 0 means no limit.",
			count(func(c *Config) *int { return &c.Limits.Subscriptions }, 0, 100_000_000)},
		{"limits.control_line", "4KiB", "", "Maximum length of a control line. NATS clients need at least 4KiB.",
			size(func(c *Config) *int { return &c.Limits.ControlLine }, 1<<10, 1<<20)},
		{"limits.payload", "1MiB", "", "Maximum size of a payload with its headers. A topic's own limit is its setting message.bytes, 1MiB by default.",
			size(func(c *Config) *int { return &c.Limits.Payload }, 1<<10, 64<<20)},
		{"limits.pending", "8MiB", "", "Maximum bytes queued for one client, or from it for stalled partitions or between BEGIN and COMMIT. Topic subscriptions pause there; live subscribers are disconnected. At least limits.payload.",
			size(func(c *Config) *int { return &c.Limits.Pending }, 64<<10, 1<<30)},
		{"limits.pending_total", "256MiB", "", "Memory for the requests, reads and unsent messages of all clients together. Beyond it they wait, or the one with the most is disconnected. Values below twice limits.pending count as that.",
			size(func(c *Config) *int { return &c.Limits.PendingTotal }, 1<<20, 1<<40)},
		{memoryKey, auto, "", "Memory that the server has. The garbage collector follows it. Below 2GiB, so do the defaults of limits.pending_total, storage.memory and cleaner.memory. auto: the limit of the cgroup, as in a container.", memoryLimit()},
		{"limits.write_deadline", "10s", "", "Time after which a client that accepts no data is disconnected.",
			span(func(c *Config) *time.Duration { return &c.Limits.WriteDeadline }, 100*time.Millisecond, time.Hour)},
		{"limits.publish_timeout", "10s", "", "Time after which a publish without an outcome is answered with TIMEOUT.",
			span(func(c *Config) *time.Duration { return &c.Limits.PublishTimeout }, 10*time.Millisecond, time.Hour)},
		{"limits.transaction_timeout", "1h", "", "Longest timeout that a client may choose for a transaction. Readers may wait that long for an abandoned one.",
			span(func(c *Config) *time.Duration { return &c.Limits.Transaction }, time.Minute, 7*24*time.Hour)},
		{"limits.ping_interval", "2m", "", "Idle time after which a client is sent a PING. After two unanswered PINGs it is disconnected.",
			span(func(c *Config) *time.Duration { return &c.Limits.PingInterval }, 50*time.Millisecond, 24*time.Hour)},
		{"limits.lame_duck_grace", "10s", "", "Time that clients have to reconnect elsewhere after signal USR2.",
			span(func(c *Config) *time.Duration { return &c.Limits.LameDuck.Grace }, time.Millisecond, time.Hour)},
		{"limits.lame_duck_spread", "2m", "", "Time over which the remaining clients are then disconnected, one by one.",
			span(func(c *Config) *time.Duration { return &c.Limits.LameDuck.Spread }, time.Millisecond, 24*time.Hour)},

		{"storage.sync_parallel", 64, "", "Maximum number of partitions that are synced at the same time.",
			count(func(c *Config) *int { return &c.Storage.SyncParallel }, 1, 1024)},
		{"storage.journal", "12KiB", "", "Largest write that shares one sync with other partitions, through the file logs/journal. It is written twice. Above the default, that costs more bandwidth than a sync of its own. 0: no journal. All values are equally durable.",
			size(func(c *Config) *int64 { return &c.Storage.Journal }, 0, 1<<20)},
		{"storage.open_files", 0, "", "Maximum number of open segment files. Above it, files of idle partitions are closed. 0: what limits.connections leaves of the process's limit, but at most half of that limit.",
			count(func(c *Config) *int { return &c.Storage.OpenFiles }, 0, 10_000_000)},
		{"storage.reserve", "auto", "", "Disk space reserved for the store's own files, so that records can be deleted when the disk is full. auto: 64MiB, or 1/16 of the file system if that is less.",
			reserve()},
		{"storage.memory", "256MiB", "", "Maximum memory for all topics with storage=memory. Publishing beyond it fails with STORAGE_FULL.",
			size(func(c *Config) *int64 { return &c.Storage.Memory }, 1<<20, 1<<40)},

		{"cleaner.memory", "128MiB", "", "Maximum memory for the keys of a pass of compaction, at 64 bytes per key. With more keys, the cleaner needs several passes.",
			size(func(c *Config) *int64 { return &c.Storage.CleanerMemory }, 64<<10, 1<<40)},
		{"cleaner.rate", "100MiB", "", "Maximum bytes per second that the cleaner reads and writes together. 0: no limit.",
			rate(func(c *Config) *int64 { return &c.Storage.CleanerRate })},
	}, tierKeys(), pluginKeys(), []key{
		{bridgesKey, []any{}, "", "Bridges to NATS servers. Each copies streams and subjects into topics, and topics to subjects. See docs/guides/bridges.md.", bridges()},

		{"log.level", "info", "", "Minimum level of log messages.", level()},
		{"log.format", "auto", "", "Log format. auto: console on a terminal, json elsewhere.",
			word(func(c *Config) *string { return &c.Log.Format }, "auto", "console", "json", "text")},
	})
}

func text(value any) (string, error) {
	switch v := value.(type) {
	case string:
		return v, nil
	case bool, int, int64, uint64, float64:
		return fmt.Sprint(v), nil
	}
	return "", fmt.Errorf("is a %T where one value belongs", value)
}

// parsed is a kind for which one text says everything.
func parsed(bounds string, parse func(c *Config, s string) error) kind {
	return kind{bounds, func(c *Config, value any) error {
		s, err := text(value)
		if err != nil {
			return err
		}
		return parse(c, s)
	}}
}

func path(at func(*Config) *string) kind {
	return parsed("a directory", func(c *Config, s string) error {
		if s == "" || strings.ContainsRune(s, 0) {
			return errors.New("is no directory's name; name one")
		}
		*at(c) = s
		return nil
	})
}

func splitAddress(s string, portMin int) error {
	_, port, err := net.SplitHostPort(s)
	if err == nil {
		var n int
		if n, err = strconv.Atoi(port); err == nil && n >= portMin && n <= 65535 {
			return nil
		}
	}
	return fmt.Errorf("%q is no address; write HOST:PORT with a port from %d to 65535, such as 127.0.0.1:8765", s, portMin)
}

func socket(at func(*Config) *string, mayBeOff bool) kind {
	bounds := "HOST:PORT"
	if mayBeOff {
		bounds += " or \"-\""
	}
	return parsed(bounds, func(c *Config, s string) error {
		if mayBeOff && (s == "" || s == "-") {
			*at(c) = ""
			return nil
		}
		*at(c) = s
		if err := splitAddress(s, 0); err != nil {
			return err
		}
		return listenable(s)
	})
}

// listenable refuses a host that no listener can be opened on. Whether a name resolves, the server finds out.
func listenable(s string) error {
	host, port, _ := net.SplitHostPort(s) // it was split before
	if host == "*" {
		return fmt.Errorf("%q is no address; write 0.0.0.0:%s for every IPv4 address of the machine, or [::]:%s for all addresses", s, port, port)
	}
	if i := strings.IndexFunc(host, func(c rune) bool { return c <= ' ' || strings.ContainsRune("*/@?#,\"'\\", c) }); i >= 0 {
		return fmt.Errorf("%q is no address: a host has no %q; write HOST:PORT, such as 127.0.0.1:8765", s, host[i:i+1])
	}
	return nil
}

func advertised() kind {
	return parsed("HOST:PORT or empty", func(c *Config, s string) error {
		c.Advertise = s
		if s == "" {
			return nil
		}
		if host, _, _ := net.SplitHostPort(s); host == "" {
			return fmt.Errorf("%q names no host that a client could reach; write HOST:PORT", s)
		}
		return splitAddress(s, 1)
	})
}

// servers are a list in a file, and separated by commas elsewhere.
func servers(at func(*Config) *[]string, example, second string) kind {
	return kind{"a list of HOST:PORT", func(c *Config, value any) error {
		all, err := list(value, "server", fmt.Sprintf("[%q, %q]", example, second))
		if err != nil {
			return err
		}
		*at(c) = nil
		for _, s := range all {
			host, _, err := net.SplitHostPort(s)
			if err != nil || host == "" {
				return fmt.Errorf("%q is no server; write HOST:PORT, as in %s", s, example)
			}
			if err := splitAddress(s, 1); err != nil {
				return err
			}
			*at(c) = append(*at(c), s)
		}
		return nil
	}}
}

// chrootBytesMax is the metadata store's limit.
const chrootBytesMax = 100

func chroot(at func(*Config) *string) kind {
	return parsed("a path of letters, digits, . _ and -; / for the root", func(c *Config, s string) error {
		*at(c) = s
		if s == "/" {
			return nil
		}
		if !chrootPattern().MatchString(s) || len(s) > chrootBytesMax {
			return fmt.Errorf("%q is no path of at most %d bytes; write one like /trunkline", s, chrootBytesMax)
		}
		return nil
	})
}

// chrootPattern allows no segment that begins with a dot, which excludes "." and "..".
func chrootPattern() *regexp.Regexp { return regexp.MustCompile(`^(/[A-Za-z0-9_-][A-Za-z0-9._-]*)+$`) }

const digestBytesMax = 128

// digest does not repeat the value in errors, because it contains a password.
func digest() kind {
	return parsed("USER:PASSWORD or empty", func(c *Config, s string) error {
		c.Zookeeper.Digest = s
		user, password, _ := strings.Cut(s, ":")
		if s != "" && (user == "" || password == "" || len(s) > digestBytesMax) {
			return fmt.Errorf("it is not USER:PASSWORD of at most %d bytes", digestBytesMax)
		}
		return nil
	})
}

func autoCreate() kind {
	return parsed("true, false or own", func(c *Config, s string) error {
		low := strings.ToLower(s) // YAML takes True and TRUE, too
		if low != "true" && low != "false" && low != "own" {
			return fmt.Errorf("%q is neither true nor false nor own", s)
		}
		c.Topics.AutoCreate, c.Topics.AutoCreateOwn = low != "false", low == "own"
		return nil
	})
}

func count[T int | int32](at func(*Config) *T, lo, hi int64) kind {
	bounds := fmt.Sprintf("%d to %d", lo, hi)
	return parsed(bounds, func(c *Config, s string) error {
		n, err := strconv.ParseInt(s, 10, 64)
		if err != nil || n < lo || n > hi {
			return fmt.Errorf("%q is not a whole number from %s", s, bounds)
		}
		*at(c) = T(n)
		return nil
	})
}

func size[T int | int64](at func(*Config) *T, lo, hi int64) kind {
	bounds := address.FormatBytes(lo) + " to " + address.FormatBytes(hi)
	return parsed(bounds, func(c *Config, s string) error {
		n, err := address.ParseBytes(s)
		if lo == 0 && (s == "off" || s == "false") {
			return fmt.Errorf("%q is not a size; write 0 to turn it off", s)
		} else if err != nil {
			return plain(err)
		}
		if n < lo || n > hi {
			return fmt.Errorf("%q is not a size from %s", s, bounds)
		}
		*at(c) = T(n)
		return nil
	})
}

// onOff also takes true and false, because YAML's writers often mean these.
func onOff(at func(*Config) *bool) kind {
	return parsed("on, off", func(c *Config, s string) error {
		if *at(c) = s == "on" || s == "true"; !*at(c) && s != "off" && s != "false" {
			return fmt.Errorf("%q is neither on nor off", s)
		}
		return nil
	})
}

// rate reads 0, or a size that may end with "/s".
func rate(at func(*Config) *int64) kind {
	limit := size(at, 1<<10, 1<<40)
	return parsed("0, or "+limit.bounds, func(c *Config, s string) error {
		if s == "0" {
			*at(c) = 0
			return nil
		}
		return limit.set(c, strings.TrimSuffix(s, "/s"))
	})
}

func rack() kind {
	return parsed("a word of at most 64 characters, or empty", func(c *Config, s string) error {
		if c.Cluster.Rack = s; len(s) > 64 || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' }) {
			return fmt.Errorf("%.80q is no word of at most 64 characters", s)
		}
		return nil
	})
}

// auto is a value that the server chooses.
const auto = "auto"

// brokerID reads a number, or "auto", which is -1.
func brokerID() kind {
	number := count(func(c *Config) *int32 { return &c.BrokerID }, 0, 1<<31-1)
	return parsed("auto, or "+number.bounds, func(c *Config, s string) error {
		if s == auto {
			c.BrokerID = -1
			return nil
		}
		return number.set(c, s)
	})
}

// reserve reads a size, or "auto", which is -1.
func reserve() kind {
	return parsed("auto, or 0B to 1TiB", func(c *Config, s string) error {
		if s == auto {
			c.Storage.Reserve = -1
			return nil
		}
		n, err := address.ParseBytes(s)
		if err != nil {
			return plain(err)
		}
		if n < 0 || n > 1<<40 {
			return fmt.Errorf("%q is not auto or a size from 0B to 1TiB", s)
		}
		c.Storage.Reserve = n
		return nil
	})
}

func span(at func(*Config) *time.Duration, lo, hi time.Duration) kind {
	bounds := address.FormatDuration(lo) + " to " + address.FormatDuration(hi)
	return parsed(bounds, func(c *Config, s string) error {
		d, err := address.ParseDuration(s)
		if err != nil {
			return plain(err)
		}
		if d < lo || d > hi {
			return fmt.Errorf("%q is not a time from %s", s, bounds)
		}
		*at(c) = d
		return nil
	})
}

// plain removes the protocol's error code, which has no meaning in a file.
func plain(err error) error { return errors.New(errcode.From(err, errcode.BadSetting).Text()) }

func word(at func(*Config) *string, allowed ...string) kind {
	bounds := strings.Join(allowed, ", ")
	return parsed(bounds, func(c *Config, s string) error {
		*at(c) = s
		if !slices.Contains(allowed, s) {
			return fmt.Errorf("%q is not one of %s", s, bounds)
		}
		return nil
	})
}

func level() kind {
	levels := map[string]slog.Level{"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError}
	const bounds = "debug, info, warn, error"
	return parsed(bounds, func(c *Config, s string) error {
		at, ok := levels[s]
		if !ok {
			return fmt.Errorf("%q is not one of %s", s, bounds)
		}
		c.Log.Level = at
		return nil
	})
}

// list reads several values: a list in a file, separated by commas elsewhere.
func list(value any, what, example string) ([]string, error) {
	var all []string
	switch v := value.(type) {
	case []string:
		all = v
	case string:
		if v != "" {
			all = strings.Split(v, ",")
		}
	case []any:
		for _, item := range v {
			s, ok := item.(string)
			if !ok {
				return nil, fmt.Errorf("%v is a %T, not a %s; write it in quotes", item, item, what)
			}
			all = append(all, s)
		}
	default:
		return nil, fmt.Errorf("is no list; write %s", example)
	}
	trimmed := make([]string, len(all))
	for i, s := range all {
		trimmed[i] = strings.TrimSpace(s)
	}
	return trimmed, nil
}

func subjects() kind {
	return kind{"a list of subjects, * and > allowed", func(c *Config, value any) error {
		all, err := list(value, "subject", `["live.>"]`)
		if err != nil {
			return err
		}
		c.Topics.LiveSubjects = nil
		for _, s := range all {
			if !address.ValidSubject(s) {
				return fmt.Errorf("%q is no subject; write tokens joined by dots, * for one token, > at the end for the rest", s)
			}
			c.Topics.LiveSubjects = append(c.Topics.LiveSubjects, s)
		}
		return nil
	}}
}
