package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

const (
	portDefault   = trunkline.DefaultPort
	startPatience = 10 * time.Minute // for the start of a program; a broker exits earlier if a plugin hangs
	noticePause   = 20 * time.Second // between two notes about a slow start
	meetPatience  = 10 * time.Second // for the brokers to connect to each other
	reachPatience = 5 * time.Second  // for an ensemble that runs already
	pollPause     = 20 * time.Millisecond
	storePause    = time.Second // before the metadata store is started again
	exampleTopic  = "orders"
)

const upHelp = `Start a metadata store and several brokers on this machine, to try out a cluster. They listen only on 127.0.0.1, and
stop when this command exits. The command suggests what to type next, and then prints the brokers' warnings and
errors.

With three or more brokers, topics have three replicas: if you kill a broker, the others take over within seconds. A
broker that exits is restarted after a delay, and catches up. All data is deleted when the command exits, unless you
use --data. In that case, the next start with the same directory resumes the cluster. The directory also contains the
complete server logs.

All brokers read the configuration file trunkline.yaml in that directory, and load plugins from its plugins folder.
The command prints both paths, and keeps your changes. Set TRUNKLINE_CONFIG to use another file.

Broker 1 uses PORT for clients and PORT+1 for HTTP. The other brokers and the metadata store use the following ports.
With --kafka, the Kafka ports start at 9092, or after the ports of the metadata store if you change PORT.

With --metadata quorum, the brokers store the metadata themselves, so you need no other software. The first three
brokers are the voters, or only broker 1 in a smaller cluster. Their secret is in the file cluster-secret.
--metadata zookeeper needs Java and ZooKeeper (Debian: openjdk-17-jre-headless libzookeeper-java), and --metadata etcd
needs etcd (Debian: etcd-server). A new cluster uses ZooKeeper if it is installed, and quorum otherwise. An existing
directory keeps its metadata store.

With --zookeeper or --etcd, the command uses an existing metadata store, and does not remove its keys afterwards.
A store on another machine needs credentials, such as TRUNKLINE_ZOOKEEPER_DIGEST, or TRUNKLINE_INSECURE=open-metadata.
Environment variables such as TRUNKLINE_LIMITS_PAYLOAD=4MiB apply to all brokers.`

// storeNames are the values of --metadata.
var storeNames = []string{"quorum", "zookeeper", "etcd"}

// upOptions are the flags of cluster up.
type upOptions struct {
	brokers, port             int
	data, server, restart     string
	metadata, zookeeper, etcd string
	kafka                     bool

	lacksZookeeper bool                       // it is not installed
	pause          time.Duration              // restart, parsed
	given          func(string) bool          // whether a flag was given
	wrong          func(string, ...any) error // returns an error of the command line
}

func (s *commands) upCommand() *cobra.Command {
	o := upOptions{wrong: shell.Usage}
	cmd := &cobra.Command{
		Use: "up [-n N] [--data DIR] [--port PORT]", Short: "Run a cluster on this machine, to try it out", Long: upHelp, Args: shell.ArgCount(0, 0),
		Example:    "  trunkline cluster up\n  trunkline cluster up -n 5 --data ./cluster --port 9765",
		SuggestFor: []string{"start", "run", "create"}, ValidArgsFunction: cobra.NoFileCompletions, DisableFlagsInUseLine: true,
	}
	f := cmd.Flags()
	f.IntVarP(&o.brokers, "brokers", "n", 3, "number `N` of brokers, 1 to 9")
	f.IntVar(&o.port, "port", portDefault, "first `PORT` of the range that the cluster uses")
	f.StringVar(&o.data, "data", "", "keep the data in `DIR`; default is a temporary directory")
	f.BoolVar(&o.kafka, "kafka", false, "give each broker a Kafka port")
	f.StringVar(&o.metadata, "metadata", "", "`NAME` of the metadata store: quorum, zookeeper or etcd; default is zookeeper if installed")
	f.StringVar(&o.etcd, "etcd", "", "use the etcd at `HOST:PORT` instead of starting one")
	f.StringVar(&o.zookeeper, "zookeeper", "", "use the ZooKeeper at `HOST:PORT` instead of starting one")
	f.StringVar(&o.server, "server", "", "`PATH` of trunkline-server; default is the one beside this program, or in PATH")
	f.StringVar(&o.restart, "restart", "15s", "`TIME` to wait before restarting a broker that has exited")
	o.given = f.Changed
	_ = cmd.MarkFlagDirname("data") // these fail only for a flag that does not exist
	_ = cmd.MarkFlagFilename("server")
	_ = cmd.RegisterFlagCompletionFunc("metadata", cobra.FixedCompletions(storeNames, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		_, err := findZookeeper()
		o.lacksZookeeper = err != nil
		p, err := o.plan()
		if err != nil {
			return err
		}
		s.Begin()
		return s.up(cmd.Context(), &o, p)
	}
	return cmd
}

// plan checks the flags, and combines them with the plan of an earlier start on the same directory.
func (o *upOptions) plan() (*plan, error) {
	var err error
	if o.pause, err = address.ParseDuration(o.restart); err != nil || o.pause <= 0 {
		return nil, o.wrong("--restart %q is not a time; write one like 15s", o.restart)
	}
	if o.brokers < 1 || o.brokers > brokersMax {
		return nil, o.wrong("a cluster of %d brokers cannot be started; -n takes 1 to %d", o.brokers, brokersMax)
	}
	p := &plan{Brokers: o.brokers, Port: o.port, Kafka: o.kafka}
	if err := o.chooseStore(p); err != nil {
		return nil, err
	}
	if o.data != "" {
		if err := o.resume(p); err != nil {
			return nil, err
		}
	}
	if last := p.Port + p.ports() - 1; p.Port < 1 || last > portMax {
		return nil, o.wrong("--port %d is not possible: the cluster needs %d ports, from 1 to %d", p.Port, p.ports(), portMax)
	}
	return p, nil
}

func (o *upOptions) namesStore() bool { return cmp.Or(o.metadata, o.zookeeper, o.etcd) != "" }

// chooseStore sets the metadata store of p.
func (o *upOptions) chooseStore(p *plan) error {
	p.OnEtcd, p.Servers = o.metadata == "etcd" || o.etcd != "", cmp.Or(o.zookeeper, o.etcd)
	p.OnQuorum = o.metadata == "quorum" || !o.namesStore() && o.lacksZookeeper
	switch {
	case o.metadata != "" && !slices.Contains(storeNames, o.metadata):
		return o.wrong("--metadata %q is not one of %s", o.metadata, strings.Join(storeNames, ", "))
	case p.OnQuorum && p.Servers != "":
		return o.wrong("with --metadata quorum, the brokers store the metadata themselves; leave out --zookeeper and --etcd")
	case p.OnEtcd && (o.metadata == "zookeeper" || o.zookeeper != ""):
		return o.wrong("the flags name both ZooKeeper and etcd, and a cluster has one metadata store; leave one of them out")
	}
	example := "127.0.0.1:2181"
	if p.OnEtcd {
		example = "127.0.0.1:2379"
	}
	for at := range strings.SplitSeq(p.Servers, ",") {
		if _, port, err := net.SplitHostPort(at); p.Servers != "" && (err != nil || port == "") {
			return o.wrong("--%s %q names no server; write HOST:PORT, such as %s", strings.ToLower(p.store()), p.Servers, example)
		}
	}
	p.Chroot = newChroot(p.Servers != "")
	return nil
}

// resume makes p continue the cluster in the data directory, if there is one.
func (o *upOptions) resume(p *plan) error {
	var err error
	if p.dir, err = filepath.Abs(o.data); err != nil {
		return err
	}
	before, err := readPlan(p.dir)
	if err != nil {
		return o.wrong("--data %s cannot be used: %w", o.data, err)
	}
	if before == nil {
		return nil
	}
	p.Chroot = before.Chroot
	if !o.given("port") {
		p.Port = before.Port
	}
	if !o.given("kafka") {
		p.Kafka = before.Kafka
	}
	if !o.given("brokers") {
		p.Brokers = before.Brokers
	}
	if p.Brokers < before.Brokers {
		return o.wrong("%s has %d brokers, and the replicas on the missing ones would be offline; use -n %d or more", o.data, before.Brokers, before.Brokers)
	}
	switch {
	case p.store() != before.store() && o.namesStore():
		return o.wrong("%s keeps its list of topics in %s; leave out the flags for %s, or name another directory", o.data, before.store(), p.store())
	case p.Servers != "" && before.Servers == "":
		return o.wrong("%s has its own %s with the list of topics; leave out --%s", o.data, p.store(), strings.ToLower(p.store()))
	}
	p.OnEtcd = before.OnEtcd
	p.OnQuorum = before.OnQuorum
	p.Servers = cmp.Or(p.Servers, before.Servers)
	return nil
}

// tools are the programs that the cluster needs.
type tools struct{ server, java, etcd string }

// find looks for the programs, and says how to install what is missing.
func (s *commands) find(o *upOptions, p *plan) (t tools, err error) {
	if runtime.GOOS != "linux" && runtime.GOOS != "darwin" {
		return t, errors.New("cluster up works on Linux and macOS only, as trunkline-server does")
	}
	if t.server = o.server; t.server == "" {
		if t.server, err = s.findServer(); err != nil {
			return t, errors.New("trunkline-server is neither beside this program nor in PATH; install it, or name it with --server PATH")
		}
	} else if t.server, err = exec.LookPath(o.server); err != nil {
		return t, fmt.Errorf("--server %s cannot be run: %w; name the program trunkline-server", o.server, errors.Unwrap(err))
	}
	if t.server, err = filepath.Abs(t.server); err != nil || p.Servers != "" || p.OnQuorum {
		return t, err
	}
	if p.OnEtcd {
		if t.etcd, err = exec.LookPath("etcd"); err != nil {
			return t, errors.New("etcd cannot be started, because it is not in PATH; " +
				"on Debian, run apt install etcd-server; or name an etcd that runs with --etcd HOST:PORT")
		}
		return t, nil
	}
	t.java, err = findZookeeper()
	return t, err
}

// findZookeeper returns the path of Java if ZooKeeper is installed.
func findZookeeper() (java string, err error) {
	missing := "Java"
	if java, err = exec.LookPath("java"); err == nil {
		missing = jar
		_, err = os.Stat(jar)
	}
	if err != nil {
		return "", fmt.Errorf("ZooKeeper cannot be started, because %s is missing; on Debian, run apt install openjdk-17-jre-headless libzookeeper-java; "+
			"or name a ZooKeeper that runs with --zookeeper HOST:PORT; or start a new cluster with --metadata quorum, which needs no other software", missing)
	}
	return java, nil
}

// up runs the cluster until ctx ends or the process gets a signal.
func (s *commands) up(ctx context.Context, o *upOptions, p *plan) (err error) {
	if err := p.checkPorts(); err != nil {
		return err
	}
	t, err := s.find(o, p)
	if err != nil {
		return err
	}
	release, err := p.lockDirectory()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	if err := p.configure(s.Env); err != nil {
		return err
	}
	if err := p.createSecret(s.Env); err != nil {
		return err
	}
	signalled, stop := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	c := newCluster(p, o.pause)
	c.note = s.Note
	defer c.stop()
	if err := c.start(signalled, t, s.Env); err != nil {
		if signalled.Err() != nil {
			return ctx.Err()
		}
		return err
	}
	if err := s.welcome(signalled, o, c); err != nil {
		return err
	}
	for {
		select {
		case e := <-c.events:
			s.tell(e, o.restart, c.shown)
		case <-signalled.Done():
			return ctx.Err() // nil after TERM: it ends as it should
		}
	}
}

// lockDirectory makes the data directory and locks it. The returned function releases it, and deletes it if it is temporary.
func (p *plan) lockDirectory() (release func() error, err error) {
	if p.dir == "" {
		if p.dir, err = os.MkdirTemp("", "trunkline-cluster-"); err != nil {
			return nil, err
		}
		sweeper, err := newSweeper(p.dir)
		if err != nil {
			return nil, errors.Join(err, os.RemoveAll(p.dir))
		}
		return sweeper.end, nil
	}
	if err := os.MkdirAll(p.dir, 0o700); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(p.dir, planFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := platform.Lock(lock); err != nil {
		return nil, errors.Join(fmt.Errorf("another trunkline cluster up uses %s; stop it first", p.dir), lock.Close())
	}
	if err := p.save(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock.Close, nil
}

// startedJSON is the output with --json: one line, when all brokers serve clients.
type startedJSON struct {
	URL     string       `json:"url"`
	Data    string       `json:"data"`
	Config  string       `json:"config"`
	Plugins string       `json:"plugins,omitempty"`
	Kafka   string       `json:"kafka,omitempty"` // for bootstrap.servers
	Brokers []brokerJSON `json:"brokers"`
}

type brokerJSON struct {
	ID      int    `json:"id"`
	Address string `json:"address"`
	HTTP    string `json:"http"`
	PID     int    `json:"pid"`
	Kafka   string `json:"kafka,omitempty"`
}

// welcome prints what to type next, and the warnings since the start.
func (s *commands) welcome(ctx context.Context, o *upOptions, c *cluster) error {
	if err := c.meet(ctx); err != nil {
		return err
	}
	out := startedJSON{URL: c.url(), Data: c.dir, Config: c.config, Plugins: c.plugins}
	last := 0
	for _, last = range c.running() {
		out.Brokers = append(out.Brokers, brokerJSON{last, c.clients(last), c.http(last), c.pids[last], c.kafka(last)})
		out.Kafka = strings.Trim(out.Kafka+","+c.kafka(last), ",")
	}
	var err error
	if s.JSON {
		err = s.PrintJSON(out)
	} else {
		console := "Web console:   http://" + c.http(1) + "/\n"
		if c.Kafka {
			console += "Kafka:         " + out.Kafka + "\n"
		}
		_, err = fmt.Fprint(s.Out, invite(out, commandName(), !hasTopic(ctx, c.inside(c.running()...), exampleTopic)), console, c.places())
	}
	end := "Ctrl-C stops the cluster and deletes its data."
	if o.data != "" {
		end = "Ctrl-C stops the cluster; its data stays in " + o.data + "."
	}
	effect := "failure"
	if c.Brokers >= doctor.ReplicasAdvised {
		effect = "failover"
	}
	s.Note("To see a %s, run kill -9 %d: it kills broker %d, which starts again after %s.\n%s", effect, c.pids[last], last, o.restart, end)
	for _, e := range c.held {
		s.tell(e, o.restart, c.shown)
	}
	return err
}

// invite returns commands that can be pasted into another shell. create says whether their topic does not exist yet.
func invite(c startedJSON, trunkline string, create bool) string {
	lines := []string{"export TRUNKLINE_URL=" + c.URL}
	if create {
		lines = append(lines, fmt.Sprintf("%s topic create %s --partitions %d", trunkline, exampleTopic, 2*len(c.Brokers)))
	}
	lines = append(lines, fmt.Sprintf("%s pub %s 'two coffees' --key anna", trunkline, exampleTopic), trunkline+" cluster info")
	return fmt.Sprintf("The cluster runs; brokers: %d. Type in another shell:\n\n  %s\n\n", len(c.Brokers), strings.Join(lines, "\n  "))
}

// commandName returns how this program is called in any directory.
func commandName() string {
	const name = "trunkline"
	self, err := os.Executable()
	if err != nil {
		return name
	}
	if found, err := exec.LookPath(name); err == nil {
		if found, err = filepath.EvalSymlinks(found); err == nil && found == self {
			return name
		}
	}
	return self
}

// tell prints an event. A broker that has not ended before is not mentioned when it is ready.
func (s *commands) tell(e event, restart string, shown repeats) {
	switch e.kind {
	case said:
		if shown.isNew(e.text, time.Now()) {
			s.Note("%v: %s", e.of, e.text)
		}
	case ready:
		s.Note("%v runs again, with pid %d", e.of, e.pid)
	case removed:
		s.Note("%v was removed from the cluster, and is not started again", e.of)
	case ended:
		if e.of.broker == 0 {
			restart = storePause.String()
		}
		s.Note("%v has exited (%s); it starts again after %s", e.of, e.text, restart)
	}
}
