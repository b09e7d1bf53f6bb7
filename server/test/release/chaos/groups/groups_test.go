// Package groups kills, stops and starts the members of a consumer group and its server, while records are published at a
// steady rate. Every record must be processed at least once, and each member must see the records of its partitions in
// order and without gaps.
package groups

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var (
	recordsFlag = flag.Int("records", 6000, "to publish")
	rateFlag    = flag.Int("rate", 1000, "records per second")
	killsFlag   = flag.Int("kills", 1, "how often the server is killed")
	seedFlag    = flag.Uint64("seed", 0, "of every random choice; 0 takes one")
)

func TestMain(m *testing.M) {
	if file := os.Getenv(memberEnv); file != "" {
		switch os.Getenv(clientEnv) {
		case "worker":
			os.Exit(workerMain(file))
		case "go":
			os.Exit(clientMain(file))
		}
		os.Exit(memberMain(file))
	}
	os.Exit(harness.Main(m))
}

const (
	clientEnv  = "TRUNKLINE_TEST_CLIENT" // go: the Go client; worker: a queue subscriber of nats.go; otherwise a raw connection
	partitions = 12
	membersMax = 6
)

// process is a running member.
type process struct {
	cmd     *exec.Cmd
	stopped bool
	done    chan struct{} // closed when its output has ended
}

// run is one test: its members and what they have processed.
type run struct {
	t       *testing.T
	kind    string // of the members
	server  *harness.Server
	address string // file with the server's address
	rng     *rand.Rand
	members []*process
	reading sync.WaitGroup

	mu     sync.Mutex
	seen   map[string]int // how often each record was processed
	events map[string]int
}

func (r *run) start() {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), memberEnv+"="+r.address)
	switch {
	case r.kind != "":
		cmd.Env = append(cmd.Env, clientEnv+"="+r.kind)
	case r.rng.IntN(2) == 0:
		cmd.Env = append(cmd.Env, clientEnv+"=go")
	}
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		r.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		r.t.Fatal(err)
	}
	p := &process{cmd: cmd, done: make(chan struct{})}
	r.reading.Go(func() {
		defer close(p.done)
		r.follow(cmd.Process.Pid, out)
	})
	r.members = append(r.members, p)
}

// follow checks the output of one member.
func (r *run) follow(pid int, out io.Reader) {
	next := map[string]int64{}
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		r.mu.Lock()
		r.events[fields[0]]++
		switch fields[0] {
		case "assign":
			next[fields[1]], _ = strconv.ParseInt(fields[2], 10, 64)
		case "revoke":
			delete(next, fields[1])
		case "lost":
			clear(next)
		case "done":
			if len(fields) == 2 {
				r.seen[fields[1]]++
			}
		case "read":
			if len(fields) < 4 { // it was killed while it wrote
				break
			}
			offset, _ := strconv.ParseInt(fields[2], 10, 64)
			if want, owned := next[fields[1]]; !owned || offset != want {
				r.t.Errorf("member %d reads offset %d of %s, want %d (owned: %t)", pid, offset, fields[1], want, owned)
			}
			next[fields[1]] = offset + 1
			r.seen[fields[3]]++
		}
		r.mu.Unlock()
	}
}

// disturb does something to a random member.
func (r *run) disturb() string {
	if len(r.members) == 0 || len(r.members) < membersMax && r.rng.IntN(2) == 0 {
		r.start()
		return "start"
	}
	i := r.rng.IntN(len(r.members))
	p := r.members[i]
	if p.stopped {
		_ = p.cmd.Process.Signal(syscall.SIGCONT)
		p.stopped = false
		return "continue"
	}
	switch r.rng.IntN(3) {
	case 0:
		_ = testenv.Signal(p.cmd.Process.Pid, syscall.SIGSTOP)
		p.stopped = true
		return "stop"
	case 1:
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
	default:
		_ = p.cmd.Process.Kill()
	}
	r.members = append(r.members[:i], r.members[i+1:]...)
	<-p.done
	_ = p.cmd.Wait()
	return "end"
}

// publish sends records at a steady rate. It sends a record again if its outcome is unknown.
func (r *run) publish() {
	var l *publisher
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for i := 0; i < *recordsFlag; {
		<-tick.C
		for range *rateFlag / 100 {
			if l == nil {
				if l = r.dial(); l == nil {
					break
				}
			}
			if !l.send(fmt.Sprintf("SEND load/%d v%d\n", i%partitions, i)) {
				_ = l.conn.Close()
				l = nil
				break
			}
			if i++; i == *recordsFlag {
				return
			}
		}
	}
}

// publisher is a connection that may break.
type publisher struct {
	conn  net.Conn
	lines *bufio.Reader
}

func (r *run) dial() *publisher {
	address, err := os.ReadFile(r.address)
	if err != nil {
		r.t.Error(err)
		return nil
	}
	conn, err := net.DialTimeout("tcp", string(address), harness.Patience)
	if err != nil {
		return nil
	}
	p := &publisher{conn: conn, lines: bufio.NewReader(conn)}
	_, _ = p.lines.ReadString('\n') // INFO, or the next call fails
	return p
}

func (p *publisher) send(request string) bool {
	_ = p.conn.SetDeadline(time.Now().Add(harness.Patience))
	_, _ = io.WriteString(p.conn, request)
	got, err := p.lines.ReadString('\n')
	return err == nil && strings.HasPrefix(got, "+OK")
}

// noteAddress tells members and publisher where the server is.
func (r *run) noteAddress() {
	if err := os.WriteFile(r.address+".new", []byte(r.server.Client), 0o600); err != nil {
		r.t.Fatal(err)
	}
	if err := os.Rename(r.address+".new", r.address); err != nil {
		r.t.Fatal(err)
	}
}

type groupLag struct {
	Lag        int64 `json:"lag"`
	Partitions []struct {
		Member string `json:"member"`
	} `json:"partitions"`
}

func (r *run) lag() (lag groupLag) {
	l := r.server.Dial()
	l.Send("GROUP LAG g\n")
	if !strings.HasPrefix(l.Read(), "DATA") {
		return groupLag{Lag: -1}
	}
	if err := json.Unmarshal([]byte(l.Read()), &lag); err != nil {
		r.t.Fatal(err)
	}
	return lag
}

// newRun starts a server with the topic load. kind is worker for queue subscribers, or empty for members that own partitions.
func newRun(t *testing.T, kind string) *run {
	seed := *seedFlag
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("again with -seed %d", seed)
	r := &run{t: t, kind: kind, server: harness.Start(t), rng: rand.New(rand.NewPCG(seed, 0)), seen: map[string]int{}, events: map[string]int{}}
	t.Cleanup(func() {
		for _, p := range r.members {
			_ = p.cmd.Process.Kill()
		}
		r.reading.Wait()
	})
	if got := r.server.Dial().Ask(fmt.Sprintf("TOPIC CREATE load partitions=%d", partitions)); got != "+OK load" {
		t.Fatal(got)
	}
	r.address = filepath.Join(t.TempDir(), "address")
	r.noteAddress()
	return r
}

// disturbWhilePublishing publishes all records and disturbs the members, and the server this many times. Afterwards all members
// run again. It returns what was done to members.
func (r *run) disturbWhilePublishing(kills int) map[string]int {
	published := make(chan struct{})
	var publishing sync.WaitGroup
	defer publishing.Wait()
	publishing.Go(func() {
		defer close(published)
		r.publish()
	})
	did := map[string]int{}
	pause := time.NewTicker(time.Second / 2)
	defer pause.Stop()
	total := time.Duration(*recordsFlag / *rateFlag) * time.Second
	killed, begin := 0, time.Now()
	for {
		select {
		case <-published:
			for _, p := range r.members {
				_ = p.cmd.Process.Signal(syscall.SIGCONT)
			}
			r.start()
			return did
		case <-pause.C:
		}
		did[r.disturb()]++
		if killed < kills && time.Since(begin) > total*time.Duration(killed+1)/time.Duration(kills+1) {
			killed++
			r.server.Kill()
			r.server.Restart()
			r.noteAddress()
		}
	}
}

// endMembers ends all members and waits for their output.
func (r *run) endMembers() {
	for _, p := range r.members {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
	}
	for _, p := range r.members {
		<-p.done
		_ = p.cmd.Wait()
	}
	r.members = nil
}

func TestGroupProcessesEveryRecord(t *testing.T) {
	r := newRun(t, "")
	did := r.disturbWhilePublishing(*killsFlag)
	last := time.Now()
	harness.Eventually(t, "every partition has an owner", func() bool {
		for _, p := range r.lag().Partitions {
			if p.Member == "" {
				return false
			}
		}
		return true
	})
	owned := time.Since(last)
	if limit := 2 * session; owned > limit {
		t.Errorf("partitions had no owner for %s, want at most %s", owned, limit)
	}
	harness.Eventually(t, "everything is processed", func() bool { return r.lag().Lag == 0 })
	r.mu.Lock()
	defer r.mu.Unlock()
	again := 0
	for i := range *recordsFlag {
		switch n := r.seen[fmt.Sprint("v", i)]; {
		case n == 0:
			t.Errorf("record %d was not processed", i)
		case n > 1:
			again++
		}
	}
	t.Logf("%d records, %d of them processed more than once; members: %v; server killed %d times; events: %v; every partition owned after %s",
		*recordsFlag, again, did, *killsFlag, r.events, owned.Round(time.Millisecond))
}
