package bench

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// product is a system of the wide comparison.
type product string

const (
	noPeer           product = ""
	trunklineProduct product = "Trunkline"
	natsProduct      product = "nats-server"
	kafkaProduct     product = "Kafka"
)

// setup has the features that a wide load needs of its servers.
type setup struct {
	isCluster, hasTLS, hasPassword, hasWebSocket, hasKafkaPort, hasTier bool
}

// login is both the user and the password of a setup with a password.
const login = "wide-comparison"

// endpoint has the addresses of a server.
type endpoint struct{ client, http, kafka, websocket string }

// deployment has the servers of a trial: one server or three, of one product.
type deployment struct {
	setup
	tb         testing.TB
	dir        string
	ca         *testcert.CA // nil without TLS
	endpoints  []endpoint
	ours       []*harness.Server
	nats       []*natsd.Server
	shared     *kafkaServers
	isStopped  bool
	cliSeconds float64 // CPU time of the commands that have run
}

// deploy starts new servers for a load. Only Kafka is already running, because a restart would discard its compiled code.
func deploy(tb testing.TB, p product, l wideLoad, kafka *kafkaServers) *deployment {
	d := &deployment{setup: l.setup, tb: tb, dir: tb.TempDir()}
	servers := 1
	if d.isCluster {
		servers = copies
	}
	for range servers {
		d.endpoints = append(d.endpoints, endpoint{harness.FreeAddress(tb), harness.FreeAddress(tb), harness.FreeAddress(tb), harness.FreeAddress(tb)})
	}
	if d.hasTLS {
		d.ca = testcert.NewCA(tb)
	}
	switch p {
	case kafkaProduct:
		d.shared = kafka
		d.endpoints[0].kafka = kafka.kafkaAddress()
	case natsProduct:
		d.startNATS(l.durability)
	default:
		d.startTrunkline()
	}
	return d
}

func (d *deployment) isOurs() bool { return d.ours != nil }

func (d *deployment) isRunning() bool { return !d.isStopped }

func (d *deployment) path(name string) string { return filepath.Join(d.dir, name) }

// startTrunkline uses voters for a cluster, because nats-server needs no other service either.
func (d *deployment) startTrunkline() {
	var voters []string
	for _, e := range d.endpoints {
		voters = append(voters, e.client)
	}
	d.configure("")
	for _, e := range d.endpoints {
		s := harness.Prepare(d.tb, d.tb.TempDir(), "--nats", "-c", d.path("trunkline.yaml"), "--listen", e.client, "--http", e.http)
		if d.hasKafkaPort {
			s.Flags = append(s.Flags, "--kafka", e.kafka)
		}
		if d.hasTLS {
			s.Setenv(d.ca.Env(d.ca.Server(d.tb))...)
		}
		if d.isCluster {
			s.Flags = append(s.Flags, "--voters", strings.Join(voters, ","))
			s.Setenv("TRUNKLINE_CLUSTER_SECRET=" + testcluster.Secret)
		}
		d.ours = append(d.ours, s)
	}
	d.tb.Cleanup(d.kill)
	d.start()
}

// configure writes Trunkline's configuration file for the next start, with an additional line.
func (d *deployment) configure(more string) {
	lines := []string{"http_profiles: true", more}
	if d.hasPassword {
		lines = append(lines, fmt.Sprintf("auth: {admin: %s, admin_password: %[1]s}", login))
	}
	if d.hasWebSocket {
		lines = append(lines, fmt.Sprintf("websocket: {listen: %q}", d.endpoints[0].websocket))
	}
	if d.hasTier {
		lines = append(lines, fmt.Sprintf("tier: {url: %q}", "file://"+d.tb.TempDir()))
	}
	must(d.tb, os.WriteFile(d.path("trunkline.yaml"), []byte(strings.Join(lines, "\n")), 0o600))
}

func (d *deployment) startNATS(sync durability) {
	var lines []string
	if !d.isCluster { // all servers have the same configuration
		lines = append(lines, "http: "+d.endpoints[0].http)
	}
	if sync == withSync {
		lines = append(lines, syncAlways)
	}
	if d.hasTLS { // natsd waits for the server without TLS
		cert := d.ca.Server(d.tb)
		lines = append(lines, fmt.Sprintf("tls {cert_file: %q, key_file: %q}", cert.CertFile, cert.KeyFile), "allow_non_tls: true")
	}
	if d.hasWebSocket {
		lines = append(lines, fmt.Sprintf("websocket {listen: %q, no_tls: true}", d.endpoints[0].websocket))
	}
	d.nats = natsd.StartOn(d.tb, tempDirs(d.tb, len(d.endpoints)), strings.Join(lines, "\n"))
	for i, address := range natsStreams(d.nats).addresses {
		d.endpoints[i].client = address
	}
	if d.hasPassword {
		d.kill()
		for _, s := range d.nats {
			s.User = login
		}
		d.start()
	}
}

// start starts the stopped servers, and returns when they accept clients.
func (d *deployment) start() {
	d.isStopped = false
	var starts errgroup.Group // a voter is not ready without another voter
	for _, s := range d.ours {
		starts.Go(s.Launch)
	}
	must(d.tb, starts.Wait())
	for _, s := range d.nats {
		s.Restart()
	}
}

// stop shuts the servers down cleanly.
func (d *deployment) stop() {
	for _, s := range d.ours {
		s.Term()
	}
	for _, s := range d.nats {
		s.Stop()
	}
	d.kill() // it waits for the plugins
}

func (d *deployment) kill() {
	d.isStopped = true
	for _, s := range d.ours {
		s.Kill()
	}
	for _, s := range d.nats {
		s.Kill()
	}
}

// wipe starts Trunkline again without its data.
func (d *deployment) wipe() {
	d.kill()
	d.ours[0].Data = d.tb.TempDir()
	d.start()
}

// running returns the servers' processes.
func (d *deployment) running() (all processes) {
	if d.isStopped {
		return nil
	}
	if d.shared != nil {
		return d.shared.processes
	}
	for _, s := range d.ours {
		all = append(all, s.PID())
	}
	for _, s := range d.nats {
		all = append(all, s.PID())
	}
	return all
}

// pids returns the processes of the servers and their plugins.
func (d *deployment) pids() []int { return d.running().withDescendants() }

// cpuTime returns the CPU time in seconds of some processes and of the commands that have run, without the JVM's compiler.
func (d *deployment) cpuTime(pids []int) float64 {
	sum := d.cliSeconds
	for _, pid := range pids {
		seconds, _ := cpuSeconds(pid) // a plugin may have exited
		sum += seconds
	}
	if d.shared != nil {
		sum -= d.shared.compilerSeconds()
	}
	return sum
}
