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
		{"listen", "127.0.0.1:8765", "listen", "Listen address for Trunkline and NATS clients. Port 0 picks a free port.",
			socket(func(c *Config) *string { return &c.Listen }, false)},
		{"http", "127.0.0.1:8766", "http", "Address for the console, the HTTP API, metrics and health checks. \"-\" turns HTTP off; port 0 picks a free port.",
			socket(func(c *Config) *string { return &c.HTTP }, true)},
		{"http_profiles", false, "", "Whether administrators can fetch Go's profiles from /debug/pprof/ on the HTTP port. See docs/guides/troubleshoot.md.",
			boolean(func(c *Config) *bool { return &c.HTTPProfiles })},
		{"advertise", "", "advertise", "Address that this broker advertises to clients and other brokers. " +
			"If empty, clients get the address that they connected to, and brokers get one of this machine's addresses.", advertised()},
		{"broker_id", auto, "broker-id",
			"ID of this broker. With auto, an existing data directory keeps its ID, and a new directory gets 1 or the next free ID in its cluster.",
			brokerID()},
		{"rack", "", "rack",
			"Rack or zone of this broker. The replicas of a partition are spread over racks. If empty, the broker counts as a separate rack.", rack()},
		{"metadata", MetadataEmbedded, "metadata", "Metadata store, which holds the topics and their settings. embedded is a file in the data directory. " +
			"The default changes to quorum if you set cluster.voters, to zookeeper if you set zookeeper.servers, and to etcd if you set etcd.servers.",
			parsed(MetadataEmbedded+", "+MetadataZookeeper+", "+MetadataEtcd+", "+MetadataQuorum+", or a plugin's name",
				func(c *Config, s string) error { c.Metadata = s; return nil })},
	}, kafkaKeys(), webSocketKeys(), insecureKeys(), tlsKeys(), authKeys(), zookeeperKeys(), etcdKeys(), voterKeys(), clusterKeys(), []key{
		{"topics.auto_create", "own", "", "Whether publishing to a topic that does not exist creates it. With own, " +
			"NATS libraries create no topics, and all other clients do. A publish with a reply subject never creates a topic.",
			autoCreate()},
		{"topics.auto_create_max", 10000, "", "Number of topics at which the server stops creating topics automatically.",
			count(func(c *Config) *int { return &c.Topics.AutoCreateMax }, 0, 1_000_000)},
		{"topics.defaults.partitions", 1, "", "Default number of partitions for a new topic.",
			count(func(c *Config) *int32 { return &c.Topics.Partitions }, 1, partition.CountMax)},
	}, topicDefaultKeys(), []key{
		{"subjects.live", []string{}, "", "Patterns of subjects that never become topics, such as [\"live.>\"].", subjects()},
	}, limitKeys(), storageKeys(), tierKeys(), schemaKeys(), pluginKeys(), linkKeys(), []key{
		{"log.level", "info", "", "Minimum level of log messages.", level()},
		{"log.format", "auto", "", "Log format. With auto, the format is console on a terminal and json elsewhere.",
			word(func(c *Config) *string { return &c.Log.Format }, "auto", "console", "json", "text")},
	})
}

func clusterKeys() []key {
	return []key{
		{"cluster.size", 0, "", "Number of brokers that a new cluster expects. No topic is created until that many have joined once; after that, " +
			"the option has no effect. Use the same value on all brokers. With 0, a cluster that this broker founds waits only for cluster.voters.",
			count(func(c *Config) *int { return &c.Cluster.Size }, 0, 1000)},
		{sessionKey, sessionDefault.String(), "", "Session timeout, after which an unresponsive broker is considered dead and its partitions fail over. " +
			"The metadata store may enforce its own limits. A third-party metadata plugin needs the same timeout in its own configuration.",
			span(func(c *Config) *time.Duration { return &c.Cluster.Session }, time.Second, time.Minute)},
		silenceKey(),
		{"cluster.secret_file", "", "", "File with a shared secret of at least 16 bytes, which the brokers of a cluster use to authenticate each other. " +
			"If empty, they use a secret in the metadata store, so anyone who can read the metadata store can impersonate a broker.",
			parsed("a file or empty", func(c *Config, s string) error { c.Cluster.SecretFile = s; return nil })},
		{"cluster.secret", "", "", "The secret itself, in place of cluster.secret_file.", secret(func(c *Config) *string { return &c.Cluster.Secret })},
		{"cluster.old_secret_file", "", "", "File with the previous secret, which is still accepted while you rotate the secret. " +
			"The value metadata selects the secret in the metadata store. See docs/guides/tls.md.",
			parsed("a file, "+SecretInMetadata+" or empty", func(c *Config, s string) error { c.Cluster.OldSecretFile = s; return nil })},
		{"cluster.old_secret", "", "", "The old secret itself, in place of cluster.old_secret_file.",
			secret(func(c *Config) *string { return &c.Cluster.OldSecret })},
		{"cluster.ca_file", "", "",
			"PEM file with the CA certificates for verifying other brokers. If empty, the broker uses tls.ca_file, or else the system's CA certificates.",
			file(func(c *Config) *string { return &c.Cluster.CAFile })},
		{"cluster.no_advertise", false, "",
			"Whether to hide broker addresses from NATS clients, so that they reconnect only to their configured addresses. See docs/guides/addresses.md.",
			boolean(func(c *Config) *bool { return &c.Cluster.NoAdvertise })},
		{"cluster.balance", "on", "", "Whether the cluster automatically balances its brokers and replaces the replicas of dead brokers. " +
			"The controller's value applies, so use the same value on all brokers.",
			onOff(func(c *Config) *bool { return &c.Cluster.Balance })},
		{"cluster.replace_after", "30m", "", "Time after which the replicas of a dead broker are rebuilt on other brokers.",
			span(func(c *Config) *time.Duration { return &c.Cluster.ReplaceAfter }, time.Second, 365*24*time.Hour)},
		{"cluster.move_rate", "50MiB", "",
			"Maximum bytes per second that this broker sends, and receives, for replicas that move or are added. 0 means no limit.",
			rate(func(c *Config) *int64 { return &c.Cluster.MoveRate })},
		{"cluster.avoid_slow_disk", "on", "", "Whether this broker hands over its leaderships and leaves the in-sync replicas while its disk is much " +
			"slower than the disks of the other brokers. See docs/reference/replication.md#slow-disks.",
			onOff(func(c *Config) *bool { return &c.Cluster.AvoidSlowDisk })},

		{"replica.lag.max", "4s", "",
			"How long a follower may lag before the leader removes it from the in-sync replicas (ISR). Keep it below limits.publish_timeout.",
			span(func(c *Config) *time.Duration { return &c.Cluster.ReplicaLagMax }, 100*time.Millisecond, 10*time.Minute)},
	}
}

func limitKeys() []key {
	return []key{
		{"limits.connections", 10000, "", "Maximum number of client connections.",
			count(func(c *Config) *int { return &c.Limits.Connections }, 1, 1_000_000)},
		{"limits.subscriptions", 0, "", "Maximum number of subscriptions per connection; 0 means no limit.",
			count(func(c *Config) *int { return &c.Limits.Subscriptions }, 0, 100_000_000)},
		{"limits.control_line", "4KiB", "", "Maximum length of a control line. NATS clients need at least 4KiB.",
			size(func(c *Config) *int { return &c.Limits.ControlLine }, 1<<10, 1<<20)},
		{"limits.payload", "1MiB", "", "Maximum size of a payload with its headers. A topic's own limit is its setting message.bytes, 1MiB by default.",
			size(func(c *Config) *int { return &c.Limits.Payload }, 1<<10, 64<<20)},
		{"limits.pending", "8MiB", "", "Maximum bytes queued for one client. At this limit, topic subscriptions pause and live subscribers are " +
			"disconnected. The limit also applies to what a client sends to stalled partitions, or between BEGIN and COMMIT. Must be at least limits.payload.",
			size(func(c *Config) *int { return &c.Limits.Pending }, 64<<10, 1<<30)},
		{"limits.pending_total", "256MiB", "", "Memory for the requests, reads and unsent messages of all clients together. " +
			"At this limit, clients wait, or the client that uses the most memory is disconnected. The effective value is at least twice limits.pending.",
			size(func(c *Config) *int { return &c.Limits.PendingTotal }, 1<<20, 1<<40)},
		{memoryKey, auto, "",
			"Memory available to the server, used to tune the garbage collector. Below 2GiB, it also lowers the defaults of limits.pending_total, " +
				"storage.memory and cleaner.memory. With auto, the server uses its cgroup limit, for example in a container.", memoryLimit()},
		{"limits.write_deadline", "10s", "", "Time after which a client that accepts no data is disconnected.",
			span(func(c *Config) *time.Duration { return &c.Limits.WriteDeadline }, 100*time.Millisecond, time.Hour)},
		{"limits.publish_timeout", "10s", "", "Time after which a publish that has not completed fails with TIMEOUT.",
			span(func(c *Config) *time.Duration { return &c.Limits.PublishTimeout }, 10*time.Millisecond, time.Hour)},
		{"limits.transaction_timeout", "1h", "",
			"Longest timeout that a client may choose for a transaction. Readers may wait that long for an abandoned transaction.",
			span(func(c *Config) *time.Duration { return &c.Limits.Transaction }, time.Minute, 7*24*time.Hour)},
		{"limits.ping_interval", "2m", "", "Idle time after which a client is sent a PING. After two unanswered PINGs it is disconnected.",
			span(func(c *Config) *time.Duration { return &c.Limits.PingInterval }, 50*time.Millisecond, 24*time.Hour)},
		{"limits.lame_duck_grace", "10s", "", "Time that clients have to reconnect elsewhere after the server receives SIGUSR2.",
			span(func(c *Config) *time.Duration { return &c.Limits.LameDuck.Grace }, time.Millisecond, time.Hour)},
		{"limits.lame_duck_spread", "2m", "", "Time over which the remaining clients are then disconnected, one by one.",
			span(func(c *Config) *time.Duration { return &c.Limits.LameDuck.Spread }, time.Millisecond, 24*time.Hour)},
	}
}

func storageKeys() []key {
	return []key{
		{"storage.sync_parallel", 64, "", "Maximum number of partitions that run fsync at the same time.",
			count(func(c *Config) *int { return &c.Storage.SyncParallel }, 1, 1024)},
		{"storage.journal", "64KiB", "", "Largest write that goes through the journal (logs/journal), where several partitions share one fsync. Such data is " +
			"written twice, so a lower value saves disk bandwidth, but needs more fsync calls. 0 disables the journal. All values are equally durable.",
			size(func(c *Config) *int64 { return &c.Storage.Journal }, 0, 1<<20)},
		{"storage.open_files", 0, "", "Maximum number of open segment files. Above it, files of idle partitions are closed. " +
			"With 0, the maximum is the part of the process's open-file limit that limits.connections leaves free, up to half of that limit.",
			count(func(c *Config) *int { return &c.Storage.OpenFiles }, 0, 10_000_000)},
		{"storage.reserve", "auto", "", "Disk space reserved for the storage plugin's own files, so that records can be deleted when the disk is full. " +
			"With auto, the reserve is 64MiB, or 1/16 of the file system if that is less.",
			reserve()},
		{"storage.memory", "256MiB", "", "Maximum memory for all topics with storage=memory. Publishing beyond it fails with STORAGE_FULL.",
			size(func(c *Config) *int64 { return &c.Storage.Memory }, 1<<20, 1<<40)},

		{"cleaner.memory", "128MiB", "",
			"Maximum memory for the record keys in one compaction pass, at 64 bytes per key. With more keys, the cleaner needs several passes.",
			size(func(c *Config) *int64 { return &c.Storage.CleanerMemory }, 64<<10, 1<<40)},
		{"cleaner.rate", "100MiB", "", "Maximum bytes per second that the cleaner reads and writes together. 0 means no limit.",
			rate(func(c *Config) *int64 { return &c.Storage.CleanerRate })},
	}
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
			return errors.New("is not a directory name; specify a directory")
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
	return fmt.Errorf("%q is not an address; write HOST:PORT with a port from %d to 65535, such as 127.0.0.1:8765", s, portMin)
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
		return fmt.Errorf("%q is not an address; write 0.0.0.0:%s for every IPv4 address of the machine, or [::]:%s for all addresses", s, port, port)
	}
	if i := strings.IndexFunc(host, func(c rune) bool { return c <= ' ' || strings.ContainsRune("*/@?#,\"'\\", c) }); i >= 0 {
		return fmt.Errorf("%q is not an address: a host has no %q; write HOST:PORT, such as 127.0.0.1:8765", s, host[i:i+1])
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
				return fmt.Errorf("%q is not a server; write HOST:PORT, as in %s", s, example)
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
			return fmt.Errorf("%q is not a path of at most %d bytes; write one like /trunkline", s, chrootBytesMax)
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
			return fmt.Errorf("%.80q is not a word of at most 64 characters", s)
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
		return nil, fmt.Errorf("is not a list; write %s", example)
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
				return fmt.Errorf("%q is not a subject; write tokens joined by dots, * for one token, > at the end for the rest", s)
			}
			c.Topics.LiveSubjects = append(c.Topics.LiveSubjects, s)
		}
		return nil
	}}
}
