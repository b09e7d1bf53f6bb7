package clustercmd

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	"github.com/trunkline-mq/trunkline/internal/system/dirent"
	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

const (
	brokersMax  = 9
	portMax     = 65535
	planFile    = "cluster.json"
	secretFile  = "cluster-secret"
	votersMax   = 3
	loopback    = "127.0.0.1"
	ownChroot   = "/trunkline"
	jar         = "/usr/share/java/zookeeper.jar"
	portSpacing = 1000 // between the ports in use and those that are suggested
)

// plan says how many brokers run, where they listen, and where their data are. Its JSON is kept in the data directory,
// so that the next start continues.
type plan struct {
	Brokers int `json:"brokers"`
	// Port is that of the first broker for clients. Its HTTP port, the other brokers and the metadata store follow.
	Port int `json:"port"`
	// OnEtcd means that etcd is the metadata store, and not ZooKeeper.
	OnEtcd bool `json:"on_etcd,omitempty"`
	// OnQuorum means that the brokers store the metadata themselves.
	OnQuorum bool `json:"on_quorum,omitempty"`
	// Servers are those of a store that runs already, as HOST:PORT,…; if it is empty, the cluster runs its own.
	Servers string `json:"zookeeper,omitempty"`
	Chroot  string `json:"chroot"` // or etcd's prefix
	Kafka   bool   `json:"kafka,omitempty"`

	dir     string
	config  string // the brokers' configuration file
	plugins string // their plugin folder; empty: only the file names it
	secret  string // the file with the generated cluster secret, if the brokers use it
}

func local(port int) string { return net.JoinHostPort(loopback, strconv.Itoa(port)) }

// clients returns the address of a broker for clients. Brokers count from 1.
func (p *plan) clients(broker int) string { return local(p.Port + 2*(broker-1)) }

func (p *plan) data(broker int) string { return filepath.Join(p.dir, fmt.Sprintf("broker-%d", broker)) }

// inside returns the address at which this program asks one of some brokers. That is a local socket, which needs no
// login, unless the server's version has none.
func (p *plan) inside(brokers ...int) string {
	var all []string
	for _, b := range brokers {
		if url, err := target.LocalURL(p.data(b)); err == nil {
			return url
		}
		all = append(all, p.clients(b))
	}
	return cmp.Or(strings.Join(all, ","), p.url())
}

func (p *plan) http(broker int) string { return local(p.Port + 2*(broker-1) + 1) }

// kafkaPortDefault is where Kafka's clients look first.
const kafkaPortDefault = 9092

// kafkaPort returns the first broker's port for Kafka's clients. A cluster with other ports than the default ones may
// run beside another, so it has these ports after its others.
func (p *plan) kafkaPort() int {
	if p.Port == portDefault {
		return kafkaPortDefault
	}
	return p.Port + p.ports() - p.Brokers
}

// kafka returns the address of a broker for Kafka's clients, or "".
func (p *plan) kafka(broker int) string {
	if !p.Kafka {
		return ""
	}
	return local(p.kafkaPort() + broker - 1)
}

// store returns the name of the metadata store. In small letters it is also that of its plugin.
func (p *plan) store() string {
	switch {
	case p.OnQuorum:
		return "quorum"
	case p.OnEtcd:
		return "etcd"
	}
	return "ZooKeeper"
}

// ensemble returns the servers of the metadata store.
func (p *plan) ensemble() string {
	if p.Servers != "" {
		return p.Servers
	}
	return local(p.Port + 2*p.Brokers)
}

// url returns the addresses of all brokers, as TRUNKLINE_URL has them.
func (p *plan) url() string { return p.addresses(p.Brokers) }

// voters returns the value of cluster.voters, which must list an odd number of brokers.
func (p *plan) voters() string {
	if p.Brokers < votersMax {
		return p.addresses(1)
	}
	return p.addresses(votersMax)
}

// addresses joins the client addresses of the first n brokers.
func (p *plan) addresses(n int) string {
	all := make([]string, n)
	for i := range all {
		all[i] = p.clients(i + 1)
	}
	return strings.Join(all, ",")
}

// ports returns the number of ports that the cluster uses, from Port on.
func (p *plan) ports() int {
	n := 2 * p.Brokers
	if p.Kafka && p.Port != portDefault {
		n += p.Brokers
	}
	switch {
	case p.Servers != "", p.OnQuorum:
		return n
	case p.OnEtcd: // it also listens for other members
		return n + 2
	}
	return n + 1
}

// busy returns the first of n ports from first on that cannot be listened on, with the reason, or nil.
func busy(first, n int) (port int, err error) {
	for port := first; port < first+n; port++ {
		l, err := net.Listen("tcp", local(port))
		if err != nil {
			return port, err
		}
		_ = l.Close()
	}
	return 0, nil
}

// checkPorts returns an error that names other ports if one of the cluster's is in use.
func (p *plan) checkPorts() error {
	first, n := p.Port, p.ports()
	port, err := busy(first, n)
	if err == nil && p.Kafka {
		first, n = p.kafkaPort(), p.Brokers
		port, err = busy(first, n)
	}
	if err == nil {
		return nil
	}
	advice := "choose others with --port"
	for first := p.Port + portSpacing; first+p.ports() <= portMax; first += portSpacing {
		if _, err := busy(first, p.ports()); err == nil {
			advice = fmt.Sprintf("try --port %d", first)
			break
		}
	}
	return fmt.Errorf("the cluster needs the ports %d to %d, and %d cannot be used: %w; %s", first, first+n-1, port, errors.Unwrap(err), advice)
}

// errForeign means that a directory has something else in it.
var errForeign = errors.New("it has other files, and no cluster that trunkline cluster up has made; name a new or empty directory")

// readPlan returns the plan that a directory was used with, or nil if it is new or empty.
func readPlan(dir string) (*plan, error) {
	text, err := smallfile.Read(filepath.Join(dir, planFile))
	if errors.Is(err, fs.ErrNotExist) {
		entries, err := os.ReadDir(dir)
		entries = slices.DeleteFunc(entries, dirent.IsIncidental)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if len(entries) > 0 {
			return nil, errForeign
		}
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	p := new(plan)
	if err := json.Unmarshal(text, p); err != nil || p.Brokers < 1 || p.Brokers > brokersMax || p.Port < 1 || p.Chroot == "" {
		return nil, errors.Join(fmt.Errorf("%s in it is damaged", planFile), err)
	}
	return p, nil
}

func (p *plan) save() error {
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(p.dir, planFile), append(text, '\n'), 0o600)
}

// newChroot returns the path of a new cluster in its store. In a shared one, each cluster gets a path of its own.
func newChroot(shared bool) string {
	if !shared {
		return ownChroot
	}
	id := make([]byte, 4)
	_, _ = rand.Read(id) // never fails
	return ownChroot + "-" + hex.EncodeToString(id)
}

// broker returns the program of a broker.
func (p *plan) broker(server string, number int, env func(string) string) *program {
	name, store := fmt.Sprintf("broker-%d", number), strings.ToLower(p.store())
	settings := []string{
		"TRUNKLINE_LOG_FORMAT=console", "TRUNKLINE_ZOOKEEPER_CHROOT=" + p.Chroot, "TRUNKLINE_METADATA=" + store, "TRUNKLINE_ADVERTISE=",
		"TRUNKLINE_CONFIG=" + p.config,
	}
	if p.OnEtcd {
		settings = append(settings, "TRUNKLINE_ETCD_PREFIX="+p.Chroot)
	}
	// These are defaults for trying things out: other values in the environment count.
	orElse := func(variable, value string) {
		if env(variable) == "" {
			settings = append(settings, variable+"="+value)
		}
	}
	orElse("TRUNKLINE_CLUSTER_SIZE", strconv.Itoa(p.Brokers))
	orElse("TRUNKLINE_STORAGE_RESERVE", "1MiB")
	if env("TRUNKLINE_CLUSTER_SESSION") == "" && !p.OnQuorum { // with a short session, a busy machine fences the voters' leader
		orElse("TRUNKLINE_ZOOKEEPER_SESSION", "4s") // the name that every version of the server knows
	}
	if p.OnEtcd && p.Servers != "" { // a trial leaves the history of other programs alone
		orElse("TRUNKLINE_ETCD_COMPACT_AFTER", "off")
	}
	if p.Kafka {
		settings = append(settings, "TRUNKLINE_KAFKA_LISTEN="+p.kafka(number))
	}
	storeFlag, servers := "--"+store, p.ensemble()
	if p.OnQuorum {
		storeFlag, servers = "--voters", p.voters()
	}
	if p.secret != "" {
		settings = append(settings, "TRUNKLINE_CLUSTER_SECRET_FILE="+p.secret)
	}
	return &program{
		broker: number, env: settings, log: filepath.Join(p.dir, name+".log"),
		argv: []string{server, storeFlag, servers, "--data", p.data(number), "--broker-id", strconv.Itoa(number),
			"--listen", p.clients(number), "--http", p.http(number)},
	}
}

// zookeeper returns the program of ZooKeeper, and writes its configuration.
func (p *plan) zookeeper(java string) (*program, error) {
	dir := filepath.Join(p.dir, "zookeeper")
	_, port, err := net.SplitHostPort(p.ensemble())
	if err != nil {
		return nil, err
	}
	config := filepath.Join(dir, "zoo.cfg")
	files := map[string]string{
		config: "tickTime=500\nadmin.enableServer=false\nmaxClientCnxns=0\nclientPortAddress=" + loopback + "\nclientPort=" + port +
			"\ndataDir=" + filepath.Join(dir, "data") + "\n",
		filepath.Join(dir, "log4j.properties"): "log4j.rootLogger=WARN, out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\n" +
			"log4j.appender.out.layout=org.apache.log4j.PatternLayout\nlog4j.appender.out.layout.ConversionPattern=%d %p %m%n\n",
	}
	if err := os.MkdirAll(filepath.Join(dir, "data"), 0o700); err != nil {
		return nil, err
	}
	for path, text := range files {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return nil, err
		}
	}
	beside := filepath.Dir(jar)
	classes := slices.Concat([]string{dir, jar}, []string{filepath.Join(beside, "slf4j-log4j12.jar"), filepath.Join(beside, "log4j-1.2.jar")})
	return &program{
		store: p.store(), log: filepath.Join(p.dir, "zookeeper.log"),
		argv: []string{java, "-Xms16m", "-Xmx64m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Dzookeeper.jmx.log4j.disable=true",
			"-Dzookeeper.preAllocSize=1024", "-cp", strings.Join(classes, string(os.PathListSeparator)),
			"org.apache.zookeeper.server.quorum.QuorumPeerMain", config},
	}, nil
}

// etcd returns the program of etcd.
func (p *plan) etcd(path string) *program {
	clients, peers := "http://"+p.ensemble(), "http://"+local(p.Port+2*p.Brokers+1)
	return &program{
		store: p.store(), log: filepath.Join(p.dir, "etcd.log"), env: []string{"ETCD_UNSUPPORTED_ARCH=" + runtime.GOARCH}, // 3.4 needs it on arm64
		argv: []string{path, "--name", "local", "--data-dir", filepath.Join(p.dir, "etcd"), "--listen-client-urls", clients, "--advertise-client-urls", clients,
			"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "local=" + peers},
	}
}
