package standby

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var (
	switchovers = flag.Int("switchovers", 2, "number of switchovers between two clusters; make test-all uses 10")
	faultSeed   = flag.Uint64("seed", 0, "seed for the faults during these switchovers; 0: a random seed")
)

// loadedTopics has the number of partitions of the topics that the clients use.
var loadedTopics = map[string]int{"orders": 3, "payments": 2, "jobs": 2, "EVENTS": 1, "KV_state": 1}

func TestClustersSwitchOverAndBackUnderLoadAndKills(t *testing.T) {
	seed := *faultSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("-seed %d", seed)
	primary, standby := startSites(t)
	primary.createLoadedTopics()
	standby.addMirror()
	primary.addMirror()
	standby.awaitMirror("is synced", func(m answer.Mirror) bool {
		return m.State == answer.MirrorSynced && m.Standby.PeerRole == "primary" && len(m.Topics) == len(loadedTopics)
	})
	standby.awaitUser("root")
	standby.logIn()
	ids := map[*site]map[string]string{primary: primary.topicIDs(), standby: standby.topicIDs()}

	l := newLedger(t, primary)
	stop := startClients(l, primary, standby)
	defer stop()
	l.awaitProgress(primary)
	d := drill{t: t, random: rand.New(rand.NewPCG(seed, 0)), ledger: l, begin: time.Now()}
	for round := 0; round < *switchovers && !t.Failed(); round++ {
		d.switchOver(standby, round%3 == 0)
		primary, standby = standby, primary
	}
	if t.Failed() {
		return
	}
	l.awaitDeliveries("orders", "jobs", "EVENTS")
	stop()

	var logs map[place]string
	testcluster.Await(t, "both clusters have the same records, and no transaction is open", func() (err error) {
		if out := primary.run("trunkline transaction ls --json"); strings.Contains(out, "payer") {
			return errors.New(out)
		}
		copies, copyErr := standby.readLogs()
		if logs, err = primary.readLogs(); err != nil || copyErr != nil {
			return errors.Join(err, copyErr)
		}
		if !maps.Equal(logs, copies) {
			return fmt.Errorf("the primary has %d records, and the standby has %d", len(logs), len(copies))
		}
		return nil
	})
	l.audit(logs)
	for s, before := range ids {
		if after := s.topicIDs(); !maps.Equal(after, before) {
			t.Errorf("the topics of %s have the ids %v, and had %v", s.name, after, before)
		}
	}
}

func (s *site) createLoadedTopics() {
	for _, name := range []string{"orders", "payments", "jobs"} {
		s.CreateTopic(name, fmt.Sprintf("partitions=%d replicas=3", loadedTopics[name]))
	}
	s.run("trunkline group create jobs:workers --set share=records --set ack=explicit --set ack_wait=2s --set start=earliest --set max_deliver=1000")
	s.run("trunkline group create billing") // otherwise a member at the standby could create a local group of that name first
	js, err := s.dialJetStream()
	scenario.Must(s.t, err)
	defer js.Conn().Close()
	ctx, cancel := context.WithTimeout(s.t.Context(), harness.Patience)
	defer cancel()
	stream, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "EVENTS", Subjects: []string{"events.*"}, Replicas: 3})
	scenario.Must(s.t, err)
	_, err = stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "reader", AckWait: 2 * time.Second})
	scenario.Must(s.t, err)
	_, err = js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "state", Replicas: 3})
	scenario.Must(s.t, err)
	s.WaitReplicated()
}

func (s *site) topicIDs() map[string]string {
	ids := make(map[string]string)
	for name := range loadedTopics {
		var info struct{ ID string }
		testcluster.Await(s.t, s.name+" describes "+name, func() error { return s.Brokers[0].Query("TOPIC INFO "+name, &info) })
		if info.ID == "" {
			s.t.Fatalf("topic %s of %s has no id", name, s.name)
		}
		ids[name] = info.ID
	}
	return ids
}

// readLogs returns the committed records of the loaded topics.
func (s *site) readLogs() (map[place]string, error) {
	conn, err := s.Brokers[0].Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	logs := make(map[place]string)
	for name := range loadedTopics {
		var info answer.Topic
		if err := conn.Query("TOPIC INFO "+name, &info); err != nil {
			return nil, err
		}
		for id, p := range info.Partitions {
			records, err := conn.Get(name, id, int64(p.Start))
			for ; len(records) > 0 && err == nil; records, err = conn.Get(name, id, records[len(records)-1].Offset+1) {
				for _, r := range records {
					logs[place{name, id, r.Offset}] = r.Value
				}
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return logs, nil
}

// troubles matches the output of a switchover that needs an operator.
var troubles = regexp.MustCompile(`difference: |kept: |delete one of them`)

// drill runs switchovers with faults.
type drill struct {
	t      *testing.T
	random *rand.Rand
	ledger *ledger
	begin  time.Time
}

func (d *drill) logf(format string, args ...any) {
	d.t.Helper()
	d.t.Logf("%5.1f s: %s", time.Since(d.begin).Seconds(), fmt.Sprintf(format, args...))
}

// switchOver makes a site the primary. It kills the first command, and the second command must succeed despite its faults.
// One broker of each site may be down until the end.
func (d *drill) switchOver(target *site, abandons bool) {
	d.ledger.beginRound(target)
	d.logf("%s is to become the primary", target.name)
	sites := []*site{target, target.other}
	d.random.Shuffle(len(sites), func(i, j int) { sites[i], sites[j] = sites[j], sites[i] })
	faults := []func(){func() { d.killBroker(sites[0]) }, func() { d.killMirror(sites[1]) }}
	d.random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })

	first := d.start(target)
	if abandons { // later steps cannot be abandoned
		first.awaitSteps(3)
	} else {
		first.awaitSteps(1 + d.random.IntN(5))
		d.pause()
	}
	faults[0]()
	d.logf("the command is killed")
	_ = first.cmd.Process.Kill() // it may have ended
	if out, err := first.wait(); err != nil && first.cmd.ProcessState.Exited() {
		d.t.Fatalf("the first command has failed:\n%s", out)
	}
	if abandons {
		out, err := d.start(target, "--abandon").wait()
		if err == nil {
			d.ledger.awaitProgress(target.other)
		} else if !strings.Contains(out, "the standby has been promoted") {
			d.t.Fatalf("--abandon: %v:\n%s", err, out)
		}
	}

	second := d.start(target)
	second.awaitSteps(1 + d.random.IntN(4))
	d.pause()
	faults[1]()
	if out, err := second.wait(); err != nil || troubles.MatchString(out) {
		d.t.Fatalf("the repeated command: %v:\n%s", err, out)
	}
	sites[0].StartAll()
	d.ledger.awaitProgress(target)
	sites[0].WaitReplicated()
}

// pause moves a fault to a random moment within a step.
func (d *drill) pause() {
	scenario.Must(d.t, backoff.Sleep(d.t.Context(), time.Duration(d.random.IntN(300))*time.Millisecond))
}

// killBroker prefers the broker that runs the mirror.
func (d *drill) killBroker(s *site) {
	b := s.Brokers[d.random.IntN(len(s.Brokers))]
	if d.random.IntN(3) == 0 {
		b = s.runner()
	}
	d.logf("broker %d of %s is killed", b.ID, s.name)
	b.Kill()
}

func (d *drill) killMirror(s *site) {
	if pid := s.runner().Server.Plugin("bridge", "mirror.peer"); pid != 0 {
		d.logf("the mirror of %s is killed", s.name)
		_ = testenv.Signal(pid, syscall.SIGKILL) // it may just have ended
	}
}

// switchCommand is a running trunkline mirror switchover.
type switchCommand struct {
	drill  *drill
	cmd    *exec.Cmd
	lines  *bufio.Scanner
	output strings.Builder
}

func (d *drill) start(target *site, flags ...string) *switchCommand {
	args := append([]string{"mirror", "switchover", "peer", "-s", target.URL(), "--wait", harness.Patience.String()}, flags...)
	c := &switchCommand{drill: d, cmd: exec.CommandContext(d.t.Context(), harness.Binary("trunkline"), args...)}
	c.cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+target.console.Dir,
		"TRUNKLINE_CA_FILE="+target.ca.File, "TRUNKLINE_USER=root", "TRUNKLINE_PASSWORD="+sitePassword)
	out, err := c.cmd.StdoutPipe()
	scenario.Must(d.t, err)
	c.cmd.Stderr = c.cmd.Stdout
	c.lines = bufio.NewScanner(out)
	scenario.Must(d.t, c.cmd.Start())
	return c
}

// awaitSteps returns when the command has begun n further steps, or has ended.
func (c *switchCommand) awaitSteps(n int) {
	for n > 0 && c.lines.Scan() {
		line := c.lines.Text()
		c.drill.logf("  %s", line)
		c.output.WriteString(line + "\n")
		if strings.Contains(line, "step: ") {
			n--
		}
	}
}

func (c *switchCommand) wait() (output string, _ error) {
	c.awaitSteps(math.MaxInt)
	return c.output.String(), c.cmd.Wait()
}
