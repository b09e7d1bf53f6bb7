// Package config builds a checked Config from flags, environment variables, a YAML file and defaults, in this order of
// precedence. Open reports all faults at once, so that an operator can fix a file in one round.
//
// It is the only package that uses viper. It opens no certificate and no data. The server itself finds out
// whether a directory is writable or a port is free.
package config

import (
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"

	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

// Recovery asks to rebuild the metadata of the cluster if they are lost.
type Recovery struct {
	Wanted      bool
	LostBrokers []int32 // for which it does not wait
}

// Invocation is what only the command line can say.
type Invocation struct {
	File     string // the file that was read; empty without one
	Test     bool   // check the configuration and exit
	Recovery Recovery

	ReadyFile     string // "-": standard output; empty: none
	Ephemeral     bool   // nothing is synced
	TemporaryData bool   // Data is a pattern for a new directory, which the server removes at its end
}

// Config is a checked configuration.
type Config struct {
	Invocation

	Data      string
	Listen    string
	HTTP      string // empty: no HTTP
	Advertise string // empty: the address the client reached
	Kafka     Kafka
	WebSocket WebSocket
	BrokerID  int32     // -1: the directory or the cluster decides
	Metadata  string    // MetadataEmbedded, MetadataZookeeper, MetadataEtcd, MetadataQuorum, or the name of a third party's plugin
	Zookeeper Zookeeper // has servers only if it is the metadata store
	Etcd      Etcd      // the same
	Cluster   Cluster
	TLS       TLS

	Auth    Auth
	Topics  Topics
	Limits  Limits
	Storage Storage
	Tier    Tier
	Schemas Schemas
	Plugins Plugins
	Links
	Log Log

	HTTPProfiles bool // the HTTP port serves /debug/pprof/

	Warnings []string // problems that do not prevent the start
}

// The metadata stores there are.
const (
	MetadataEmbedded  = "embedded"
	MetadataZookeeper = "zookeeper"
	MetadataEtcd      = "etcd"
	MetadataQuorum    = "quorum"
)

// Zookeeper holds the address of ZooKeeper and the path used there.
type Zookeeper struct {
	Servers    []string // HOST:PORT each
	Chroot     string
	Session    time.Duration // equal to Cluster.Session
	Digest     string        // "user:password"; empty: everybody may read and write
	DigestFile string        // ReadLogins sets Digest from it

	CAFile, CertFile, KeyFile string // absolute or empty
	Key                       string // PEM in place of KeyFile
}

// Cluster configures how brokers reach each other, and how replicas move.
type Cluster struct {
	Voters            []string // HOST:PORT each
	MetadataQuota     int64    // bytes
	Size              int      // 0: not set
	Secret, OldSecret string   // in place of their files
	SecretFile        string   // empty, and no Secret: the secret is in the metadata
	OldSecretFile     string   // SecretInMetadata or a file; empty: the secret does not change
	CAFile            string   // absolute; empty: TLS.CAFile
	Rack              string
	NoAdvertise       bool // INFO has no connect_urls
	Balance           bool
	AvoidSlowDisk     bool
	ReplaceAfter      time.Duration
	MoveRate          int64 // bytes per second; 0: no limit

	Session        time.Duration
	SilenceTimeout time.Duration // 0: off
	ReplicaLagMax  time.Duration
}

// SecretInMetadata is the value of cluster.old_secret_file for a cluster that had no file.
const SecretInMetadata = "metadata"

// Topics holds the settings of topics that are created without their own.
type Topics struct {
	AutoCreate    bool
	AutoCreateOwn bool // not by NATS libraries
	AutoCreateMax int  // no topic is made by a publish when there are so many
	Partitions    int32
	Defaults      setting.Preset // of the other settings
	LiveSubjects  []string       // never become topics
}

// Limits limits the resources that clients can use. Sizes are in bytes.
type Limits struct {
	Connections    int
	ControlLine    int
	Payload        int
	Pending        int
	PendingTotal   int
	Memory         int64 // of the server with its plugins; 0: no limit
	WriteDeadline  time.Duration
	PublishTimeout time.Duration
	Transaction    time.Duration // its longest timeout
	Subscriptions  int           // of one connection; 0: any number
	PingInterval   time.Duration
	LameDuck       LameDuck
}

// Budget returns the bytes for all clients together, which one connection alone cannot exceed.
func (l Limits) Budget() int { return max(l.PendingTotal, 2*l.Pending) }

// LameDuck says how a server that is to go lets its clients go.
type LameDuck struct {
	Grace  time.Duration // for going by themselves
	Spread time.Duration // over which those that are left are closed
}

// Storage limits the resources that the log can use.
type Storage struct {
	SyncParallel int
	Journal      int64
	OpenFiles    int   // file descriptors for segments; 0: those that connections do not need
	Reserve      int64 // bytes; -1: the store decides
	Memory       int64 // bytes that topics in memory may hold together

	CleanerMemory int64
	CleanerRate   int64 // bytes per second; 0: no limit
}

// Log selects the level and format of the log.
type Log struct {
	Level  slog.Level
	Format string // "auto", "console", "json" or "text"
}

// Error lists the faults of a command line or configuration. The exit code is 2.
type Error struct{ Faults []string }

func (e *Error) Error() string { return strings.Join(e.Faults, "\n") }

var (
	// ErrHelp says that the command line asks for Usage.
	ErrHelp = errors.New("help is asked for")
	// ErrVersion says that the command line asks for the server's version.
	ErrVersion = errors.New("the version is asked for")
)

// envPrefix begins the names of our variables.
const envPrefix = "TRUNKLINE_"

// loader gathers values and faults from all sources.
type loader struct {
	keys     []key
	values   *viper.Viper      // prefers flags to variables, and variables to defaults, which the file replaces
	origin   map[string]string // of a value, by key
	inFile   map[string]bool   // its origin is FILE:LINE
	bad      map[string]bool   // keys whose value is a fault
	plugins  map[string]map[string]Plugin
	faults   []string
	warnings []string
	home     home
	links    map[string]*yaml.Node // values of bridges, mirrors and auth.oidc in the file
}

func newLoader() *loader {
	values := viper.NewWithOptions(viper.KeyDelimiter("/")) // keys stay flat, because one may be the beginning of another
	return &loader{keys: keys(), values: values, origin: map[string]string{}, inFile: map[string]bool{}, bad: map[string]bool{},
		plugins: map[string]map[string]Plugin{}}
}

func (l *loader) fault(format string, args ...any) {
	l.faults = append(l.faults, withoutLogins(fmt.Sprintf(format, args...)))
}

func loadAll(args, env []string) (Config, *loader, error) {
	l := newLoader()
	l.home = home(lookup(env, "HOME"))
	for _, k := range l.keys {
		l.values.SetDefault(k.name, k.def)
	}
	flags, opt := l.flagSet()
	switch err := flags.Parse(args); {
	case errors.Is(err, pflag.ErrHelp):
		return Config{}, l, ErrHelp
	case err == nil && *opt.version:
		return Config{}, l, ErrVersion
	case err != nil:
		return Config{}, l, &Error{Faults: []string{err.Error() + l.nearestFlag(flags, err) + "; --help lists the flags"}}
	}
	for _, arg := range flags.Args() {
		l.fault("unexpected argument %q; --help lists the flags", arg)
	}
	if *opt.nats {
		l.changeDefaults("--nats", natsDefaults())
	}
	if *opt.ephemeral {
		l.changeDefaults(ephemeralFlag, ephemeralDefaults())
	}
	c := Config{Invocation: Invocation{
		File: *opt.file, Test: *opt.test, Recovery: Recovery{*opt.recover, *opt.lost}, ReadyFile: *opt.readyFile, Ephemeral: *opt.ephemeral,
	}}
	if len(*opt.lost) > 0 && !*opt.recover {
		l.fault("--lost-brokers needs --recover-metadata; to replace a broker of a working cluster, start a server with its --broker-id and an empty directory")
	}
	switch {
	case flags.Changed("config"):
	case c.Ephemeral: // a test must not depend on the files of the machine's own server
		c.File = lookup(env, "TRUNKLINE_CONFIG")
	default:
		c.File = findFile(env)
	}
	c.File = l.home.path("config", c.File, l.fault)
	if c.File != "" || flags.Changed("config") {
		l.readFile(c.File)
	}
	l.readEnv(env)
	l.bindFlags(flags)
	l.scaleBudgets()
	l.apply(&c)
	c.Warnings = l.warnings
	if len(l.faults) > 0 {
		return Config{}, l, &Error{Faults: l.faults}
	}
	return c, l, nil
}

func (l *loader) changeDefaults(flag string, defaults map[string]string) {
	for name, value := range defaults {
		l.values.SetDefault(name, value)
		l.origin[name] = flag // until another source sets the key
	}
}

// clientVariables are the variables of the command line client, without envPrefix.
var clientVariables = []string{
	"URL", "CONTEXT", "USER", "PASSWORD", "PASSWORD_FILE", "TOKEN",
	"TOKEN_FILE", "NKEY_FILE", "CA_FILE", "CERT_FILE", "KEY_FILE", "TLS_FIRST",
}

// serviceLinkPattern matches the variables that Kubernetes sets for each Service, whose name may begin with trunkline.
var serviceLinkPattern = regexp.MustCompile(`^\w+_(SERVICE_HOST=|SERVICE_PORT(_\w+)?=|PORT=(tcp|udp|sctp)://|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=)`)

func (l *loader) readEnv(env []string) {
	names := map[string]string{}
	for _, k := range l.keys {
		names[k.envName()] = k.name
	}
	values := map[string]any{}
	for _, entry := range env {
		variable, value, _ := strings.Cut(entry, "=")
		switch name, known := names[variable]; {
		case !strings.HasPrefix(variable, envPrefix):
		case known:
			values[name] = withoutCR(value)
			l.setOrigin(name, variable)
		case whyNoDefault(variable) != "":
			l.fault("%s", whyNoDefault(variable))
		case variable == "TRUNKLINE_CONFIG": // names the file
		case slices.Contains(clientVariables, strings.TrimPrefix(variable, envPrefix)), strings.HasPrefix(variable, "TRUNKLINE_TEST_"):
			// the client's, and the tests' own
		case strings.HasPrefix(variable, envPrefix+"SCHEMA_REGISTRY"): // also the client's
		case serviceLinkPattern.MatchString(entry):
		case strings.HasPrefix(variable, envPrefix+"AUTH_"): // the server would be open
			l.fault("environment variable %s is not known%s", variable, l.nearestVariable(variable))
		default:
			l.warnings = append(l.warnings, fmt.Sprintf("environment variable %s is not known and changes nothing%s", variable, l.nearestVariable(variable)))
		}
	}
	// BindEnv reads only the environment of the process, but the servers of a simulated cluster share one process.
	_ = l.values.MergeConfigMap(values) // it never fails
}

func (l *loader) bindFlags(flags *pflag.FlagSet) {
	for _, k := range l.keys {
		if flag := flags.Lookup(k.flag); flag != nil {
			_ = l.values.BindPFlag(k.name, flag) // it fails only for nil
		}
		if flags.Changed(k.flag) {
			l.setOrigin(k.name, "--"+k.flag)
		}
	}
}

// setOrigin records the variable or flag that sets a key, because viper does not report the source of a value.
func (l *loader) setOrigin(name, origin string) {
	l.origin[name] = origin
	delete(l.inFile, name)
}

// withoutCR removes the CR that an environment file or unit file from Windows leaves at the end of a value.
func withoutCR(value string) string { return strings.TrimSuffix(value, "\r") }

// faultOf adds a fault of a key's value and says where the value is set.
func (l *loader) faultOf(name, format string, args ...any) {
	what := fmt.Sprintf(format, args...)
	if l.inFile[name] {
		l.fault("%s: %s %s", l.origin[name], name, what)
		return
	}
	l.fault("%s%s: %s", name, l.from(name), what)
}

// sound reports whether none of the keys has a fault, so that their values can be compared.
func (l *loader) sound(names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return l.bad[name] })
}

// apply checks each value by itself, and then those that depend on each other.
func (l *loader) apply(c *Config) {
	for _, k := range l.keys {
		if value := l.values.Get(k.name); value == hidden && k.shown("x") == hidden { // the file was printed by config show
			l.values.Set(k.name, k.def)
			l.warnings = append(l.warnings,
				fmt.Sprintf("%s%s: %s stands for a value that config show does not print, and counts as not set; write the password itself",
					k.name, l.from(k.name), hidden))
		}
		if err := k.set(c, l.values.Get(k.name)); err != nil {
			l.bad[k.name] = true
			l.locateEntryFault(k.name, err)
			l.faultOf(k.name, "%v", err)
		}
	}
	if l.sound("data") {
		l.applyData(c)
	}
	c.Plugins.Dir = l.home.path("plugins.dir", c.Plugins.Dir, l.fault)
	l.applyPlugins(c)
	if l.sound("metadata", "zookeeper.servers", "etcd.servers", votersKey) {
		l.applyMetadata(c)
		l.applyVoters(c)
		l.applyEphemeral(c)
	}
	l.applyEtcd(&c.Etcd)
	l.applyTier(&c.Tier)
	l.applySchemas(&c.Schemas)
	l.applyTLS(c)
	l.checkAuth(c)
	l.applyAuthPlugin(&c.Auth)
	l.checkSecrets(c)
	l.warnOfVariables(c)
	l.warnOfLineEnds(c)
	l.warnOfBridgeFiles(c)
	l.warnOfSize(c)
	l.warnOfMemory(c)
	l.warnOfWebSocket(c.WebSocket)
	if l.sound(sessionKey, zookeeperSessionKey) {
		l.applySession(c)
	}
	c.Cluster.applySilenceTimeout()
	if l.sound("limits.pending", "limits.payload") && c.Limits.Pending < c.Limits.Payload {
		l.fault("limits.pending%s is less than limits.payload%s: a connection could never be sent the largest payload; raise the one or lower the other",
			l.from("limits.pending"), l.from("limits.payload"))
	}
	l.checkPorts(c)
	l.checkKafkaPairs(c.Kafka)
	l.checkTopicDefaults(c)
}

// checkPorts refuses listeners that share an address.
func (l *loader) checkPorts(c *Config) {
	names := append([]string{"listen", "http", webSocketListenKey}, slices.Repeat([]string{kafkaListenKey}, len(c.Kafka.Listen))...)
	at := append([]string{c.Listen, c.HTTP, c.WebSocket.Listen}, c.Kafka.Listen...)
	for i, name := range names {
		if j := slices.Index(at, at[i]); j < i && l.sound(name, names[j]) && at[i] != "" && !strings.HasSuffix(at[i], ":0") {
			l.fault("%s%s and %s%s are the same address %s; give each its own port", names[j], l.from(names[j]), name, l.from(name), at[i])
		}
	}
}

// from names the source of a value, or "" for a default.
func (l *loader) from(name string) string {
	if origin := l.origin[name]; origin != "" {
		return " (from " + origin + ")"
	}
	return ""
}

func (l *loader) known(name string) bool {
	return slices.ContainsFunc(l.keys, func(k key) bool { return k.name == name })
}

func (l *loader) isGroup(name string) bool {
	return slices.ContainsFunc(l.keys, func(k key) bool { return strings.HasPrefix(k.name, name+".") })
}

// didYouMean names the key that was probably meant.
func (l *loader) didYouMean(name string) string {
	var names []string
	for _, k := range l.keys {
		names = append(names, k.name)
	}
	return didYouMean("", name, names)
}

// nearestVariable names the variable that was probably meant.
func (l *loader) nearestVariable(variable string) string {
	names := []string{"CONFIG"}
	for _, k := range l.keys {
		names = append(names, strings.TrimPrefix(k.envName(), envPrefix))
	}
	return didYouMean(envPrefix, strings.ToUpper(strings.TrimPrefix(variable, envPrefix)), names)
}

// nearestFlag names the flag that was probably meant.
func (l *loader) nearestFlag(flags *pflag.FlagSet, err error) string {
	unknown, ok := strings.CutPrefix(err.Error(), "unknown flag: --")
	if !ok {
		return ""
	}
	var names []string
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return didYouMean("--", unknown, names)
}

// didYouMean names the nearest to name, behind the prefix that all of them have, where one is near. Dots and dashes do
// not count.
func didYouMean(prefix, name string, names []string) string {
	flat := func(s string) string { return strings.NewReplacer(".", "", "_", "", "-", "").Replace(s) }
	flattened := make([]string, len(names))
	for i, n := range names {
		flattened[i] = flat(n)
	}
	near := slices.Index(flattened, typo.Nearest(flat(name), flattened, len(name)/3))
	if near < 0 {
		return ""
	}
	return "; did you mean " + prefix + names[near] + "?"
}
