package standby

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const sitePassword = "a-long-password"

// site is one of two clusters that require TLS and a login. Its mirror of the other cluster has the name peer.
type site struct {
	*testcluster.Cluster
	t       *testing.T
	name    string
	ca      *testcert.CA
	console *harness.Console // logs in as root
	other   *site
}

// startSites starts two clusters without mirrors. The first has the users root and copier, which the second lacks.
func startSites(t *testing.T) (east, west *site) {
	ca := testcert.NewCA(t)
	east, west = startSite(t, "east", ca), startSite(t, "west", ca)
	east.other, west.other = west, east
	east.run("trunkline user add root --admin --password-file password")
	east.logIn()
	east.awaitUser("root")
	east.run("trunkline user add copier --password-file password; trunkline acl add copier backup cluster")
	west.run("trunkline user add local --admin --password-file password")
	west.SetLogin("local", sitePassword)
	return east, west
}

func startSite(t *testing.T, name string, ca *testcert.CA) *site {
	s := &site{t: t, name: name, ca: ca}
	s.Cluster = testcluster.Start(t, testcluster.Options{
		Quorum: true, Direct: true, Kafka: true, Session: 4 * time.Second, LagMax: 4 * time.Second, Config: "mirrors: []",
		Env: append(ca.Env(ca.Server(t)), "TRUNKLINE_STORAGE_RESERVE=1MiB"), TLS: ca.Config(),
	})
	s.console = harness.NewConsole(t, s.URL())
	s.console.Set("TRUNKLINE_CA_FILE", ca.File)
	s.run("echo " + sitePassword + " >password")
	return s
}

func (s *site) logIn() {
	s.SetLogin("root", sitePassword)
	s.console.Set("TRUNKLINE_USER", "root")
	s.console.Set("TRUNKLINE_PASSWORD", sitePassword)
}

// awaitUser waits until all brokers know a user.
func (s *site) awaitUser(name string) {
	s.t.Helper()
	for _, b := range s.Brokers {
		testcluster.Await(s.t, s.name+" has the user "+name, func() error { return b.Query("USER INFO "+name, new(any)) })
	}
}

// run runs a command, which must succeed.
func (s *site) run(command string) string {
	s.t.Helper()
	out, code := s.console.Run(s.t, "set -e; "+command)
	if code != "0" {
		s.t.Fatalf("%s in %s: exit status %s:\n%s", command, s.name, code, out)
	}
	return out
}

// addMirror needs all brokers of the site running.
func (s *site) addMirror() {
	s.SetConfig(fmt.Sprintf("mirrors: [{name: peer, trunkline: %q, user: copier, password: %s, tls: {ca: %q}}]", s.other.URL(), sitePassword, s.ca.File))
	for _, b := range s.Brokers {
		scenario.Must(s.t, syscall.Kill(b.Server.PID(), syscall.SIGHUP))
	}
}

func (s *site) mirror() (m answer.Mirror, err error) {
	for _, b := range s.Brokers {
		if err = b.Query("MIRROR INFO peer", &m); err == nil {
			break
		}
	}
	return m, err
}

func (s *site) awaitMirror(what string, ok func(answer.Mirror) bool) {
	s.t.Helper()
	testcluster.Await(s.t, "the mirror of "+s.name+" "+what, func() error {
		m, err := s.mirror()
		if err == nil && (m.Standby == nil || !ok(m)) {
			return fmt.Errorf("%+v, %+v", m, m.Standby)
		}
		return err
	})
}

// awaitCopy waits until the partitions of a copy have ends, such as "[1 0]".
func (s *site) awaitCopy(topic, ends string) {
	s.t.Helper()
	s.awaitMirror("has copied "+topic+" up to "+ends, func(m answer.Mirror) bool {
		return slices.ContainsFunc(m.Topics, func(t answer.MirrorTopic) bool { return t.Name == topic && fmt.Sprint(t.Ends) == ends })
	})
}

// runner waits for a broker that has a process of the mirror.
func (s *site) runner() (found *testcluster.Broker) {
	s.t.Helper()
	harness.Eventually(s.t, "the mirror of "+s.name+" runs", func() bool {
		for _, b := range s.Brokers {
			if b.Server.Plugin("bridge", "mirror.peer") != 0 {
				found = b
			}
		}
		return found != nil
	})
	return found
}

func TestOfflinePartitionOfThePrimaryDelaysOnlyItself(t *testing.T) {
	east, west := startSites(t)
	east.CreateTopic("t", "partitions=3 replicas=1")
	east.CreateTopic("u", "replicas=3")
	east.WaitReplicated()
	placed := east.WaitInSync("t")
	east.run("for p in t/0 t/1 t/2 u; do trunkline pub $p 1; done; trunkline group create g")
	east.Broker(placed[0].Leader).Kill()
	west.addMirror()
	west.awaitCopy("t", "[0 1 1]")
	west.awaitCopy("u", "[1]")
	east.StartAll()
	west.awaitCopy("t", "[1 1 1]")

	east.WaitReplicated()
	east.Broker(placed[1].Leader).Kill()
	survivor := east.Broker(placed[0].Leader)
	survivor.WaitFor("u", "the killed broker has left the ISR", func(p testcluster.Partition) bool { return len(p.ISR) == 2 })
	east.run("for p in t/0 t/2 u; do trunkline pub $p 2; done; trunkline group seek g u/0@2")
	west.awaitCopy("t", "[2 1 2]")
	west.awaitCopy("u", "[2]")
	testcluster.Await(t, "the group follows", func() error {
		var committed any
		if err := west.Brokers[0].Query("COMMITTED g", &committed); err != nil || !strings.Contains(fmt.Sprint(committed), "offset:2") {
			return fmt.Errorf("%v, %w", committed, err)
		}
		return nil
	})
	east.StartAll()
	east.WaitInSync("t") // the other brokers reconnect a moment after the broker is ready
	east.run("trunkline pub t/1 2")
	west.awaitCopy("t", "[2 2 2]")
}

func TestMirrorStopsAfterAMetadataRecoveryOfThePrimary(t *testing.T) {
	east, west := startSites(t)
	east.CreateTopic("t", "replicas=3")
	east.run("trunkline pub t 1")
	west.addMirror()
	west.awaitCopy("t", "[1]")
	survivor := east.Broker(2)
	survivor.Stop()
	testcluster.Kill(east.Others(survivor)...)
	survivor.SetFlags("--recover-metadata", "--lost-brokers", "1,3")
	survivor.Start()
	west.awaitMirror("has stopped", func(m answer.Mirror) bool {
		return m.State == answer.MirrorStopped && strings.Contains(m.Error, "the metadata of the source was recovered")
	})
	if got := west.Brokers[0].ReadAll("t", 0); len(got) != 1 {
		t.Errorf("the copy has %v", got)
	}
}
