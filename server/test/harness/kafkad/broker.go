package kafkad

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Broker is a Kafka broker, its own controller, that can be stopped cleanly and started again on its data.
type Broker struct {
	Java    *Java
	Address string // HOST:PORT
	Data    string // directory

	config  string
	cmd     *exec.Cmd
	output  lockedBuffer
	waiting sync.WaitGroup
	ended   chan struct{}
}

// lockedBuffer collects the output of a process while others read it.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// BrokerPatience is how long a broker may take to start, to stop and to answer.
const BrokerPatience = 3 * time.Minute

// Listeners stands for the usual listeners in a setting that adds more.
const Listeners = "$LISTENERS"

// NewBroker formats a fresh data directory; Start starts it. The last one of a setting counts.
func NewBroker(t testing.TB, j *Java, settings ...string) *Broker {
	t.Helper()
	controller := harness.FreeAddress(t)
	b := configure(t, j, controller, append([]string{"node.id=1", "controller.quorum.bootstrap.servers=" + controller}, settings...))
	b.format(t, "--standalone")
	return b
}

// StartCluster starts a broker on each data directory, with the ids from 1 on. Each broker is also a controller. It does
// not wait for them; see Await.
func StartCluster(t testing.TB, j *Java, dirs []string, settings ...string) []*Broker {
	t.Helper()
	n := len(dirs)
	controllers, voters, brokers := make([]string, n), make([]string, n), make([]*Broker, n)
	for i := range n {
		controllers[i] = harness.FreeAddress(t)
		voters[i] = fmt.Sprintf("%d@%s", i+1, controllers[i])
	}
	for i := range n {
		own := []string{fmt.Sprint("node.id=", i+1), "controller.quorum.voters=" + strings.Join(voters, ","), "log.dirs=" + dirs[i]}
		brokers[i] = configure(t, j, controllers[i], append(own, settings...))
		brokers[i].Data = dirs[i]
		brokers[i].format(t)
	}
	for _, b := range brokers {
		b.launch(t)
	}
	return brokers
}

func (b *Broker) format(t testing.TB, flags ...string) {
	t.Helper()
	b.Java.Run(t, "", "kafka.tools.StorageTool", append([]string{"format", "-t", "4L6g3nShT-eMCtK--X86sw", "-c", b.config}, flags...)...)
}

// configure writes the configuration of a broker whose controller listens on an address.
func configure(t testing.TB, j *Java, controller string, settings []string) *Broker {
	t.Helper()
	dir := t.TempDir()
	b := &Broker{Java: j, Address: harness.FreeAddress(t), Data: filepath.Join(dir, "data"), config: filepath.Join(dir, "server.properties")}
	listeners := "PLAINTEXT://" + b.Address + ",CONTROLLER://" + controller
	text := strings.Join([]string{
		"process.roles=broker,controller", "controller.listener.names=CONTROLLER",
		"listeners=" + listeners, "advertised.listeners=" + listeners,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT", "log.dirs=" + b.Data,
		"auto.create.topics.enable=false", "num.partitions=1", "default.replication.factor=1", "offsets.topic.replication.factor=1",
		"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
		"share.coordinator.state.topic.replication.factor=1", "share.coordinator.state.topic.min.isr=1",
		"log.retention.ms=-1", "num.network.threads=1", "num.io.threads=2", "log.cleaner.enable=false", strings.Join(settings, "\n"), "",
	}, "\n")
	if err := os.WriteFile(b.config, []byte(strings.ReplaceAll(text, Listeners, listeners)), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if b.cmd != nil {
			b.Kill()
		}
	})
	return b
}

// Start starts it and waits until ready, which asks it something, returns nil.
func (b *Broker) Start(t testing.TB, ready func(ctx context.Context) error) {
	t.Helper()
	b.launch(t)
	b.Await(t, ready)
}

func (b *Broker) launch(t testing.TB) {
	t.Helper()
	b.cmd = b.Java.Command(context.Background(), "kafka.Kafka", b.config)
	b.cmd.Stdout, b.cmd.Stderr = &b.output, &b.output
	b.cmd.SysProcAttr = sys.EndWithThread()
	if err := b.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	b.ended = make(chan struct{})
	b.waiting.Go(func() {
		_ = b.cmd.Wait()
		close(b.ended)
	})
}

// Await waits until ready returns nil. It fails the test after BrokerPatience, or if the broker ends.
func (b *Broker) Await(t testing.TB, ready func(ctx context.Context) error) {
	t.Helper()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(BrokerPatience); ; {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		err := ready(ctx)
		cancel()
		if err == nil {
			return
		}
		select {
		case <-b.ended:
			t.Fatalf("Kafka has ended:\n%s", b.Output())
		case <-tick.C:
		}
		if time.Now().After(end) {
			t.Fatalf("Kafka does not answer: %v\n%s", err, b.Output())
		}
	}
}

// Stop shuts the broker down cleanly, so that its files are complete.
func (b *Broker) Stop(t testing.TB) {
	t.Helper()
	_ = b.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-b.ended:
	case <-time.After(BrokerPatience):
		t.Fatalf("Kafka does not end:\n%s", b.Output())
	}
}

// Kill ends the broker with SIGKILL, and waits for its end.
func (b *Broker) Kill() {
	_ = b.cmd.Process.Kill() // it may have ended
	b.waiting.Wait()
}

// PID is the broker's process.
func (b *Broker) PID() int { return b.cmd.Process.Pid }

// Output returns the end of the broker's output.
func (b *Broker) Output() string { return tail(b.output.String()) }
