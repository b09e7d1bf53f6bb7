package bench

import (
	"fmt"
	"io/fs"
	"net"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

const (
	startRounds = 21
	startPoll   = 200 * time.Microsecond // between two attempts to connect
)

// startedServer names a server, and returns its command for an address and an empty directory.
type startedServer struct {
	name    string
	command func(address, dir string) *exec.Cmd
}

func startedTrunkline(name, program string, flags ...string) startedServer {
	return startedServer{name, func(address, dir string) *exec.Cmd {
		return exec.Command(program, append([]string{"--listen", address, "--http", "127.0.0.1:0", "--kafka", "127.0.0.1:0", "--data", dir}, flags...)...)
	}}
}

// startedNATS builds the real program, because a server inside this test's program would initialise all of its libraries.
func startedNATS(t testing.TB) startedServer {
	program := filepath.Join(t.TempDir(), "nats-server")
	if out, err := exec.Command("go", "build", "-o", program, "github.com/nats-io/nats-server/v2").CombinedOutput(); err != nil {
		t.Fatalf("build nats-server: %v\n%s", err, out)
	}
	return startedServer{"nats-server", func(address, dir string) *exec.Cmd {
		host, port, _ := net.SplitHostPort(address) // cannot fail
		return exec.Command(program, "-a", host, "-p", port, "-js", "-sd", dir)
	}}
}

// BenchmarkStart compares the life of an empty server with nats-server's, in alternating rounds. A server is ready when it has
// created a stream and acknowledged a message. The flag -other adds another build.
func BenchmarkStart(b *testing.B) {
	describe()
	ours := harness.Binary("trunkline-server")
	servers := []startedServer{startedNATS(b), startedTrunkline("--ephemeral", ours, "--ephemeral"), startedTrunkline("default", ours)}
	if *otherBuild != "" {
		servers = append(servers, startedTrunkline("other build", filepath.Join(*otherBuild, "trunkline-server")))
	}
	for b.Loop() {
		lives := make([][]serverLife, len(servers))
		for range startRounds {
			for i, s := range servers {
				lives[i] = append(lives[i], measureLife(b, s))
			}
		}
		for i, s := range servers {
			var ready, ratio, cpu, stop, disk []float64
			for round, life := range lives[i] {
				ready = append(ready, life.ready.Seconds()*1000)
				ratio = append(ratio, life.ready.Seconds()/lives[0][round].ready.Seconds())
				cpu = append(cpu, life.cpu.Seconds()*1000)
				stop = append(stop, life.stop.Seconds()*1000)
				disk = append(disk, float64(life.diskBytes)/1024)
			}
			fmt.Printf("%s: ready after %s ms, %s × nats-server; stopped after %s ms; %.1f ms of CPU time; %.0f KiB on disk\n",
				s.name, spread(ready), spread(ratio), spread(stop), median(cpu), median(disk))
		}
	}
}

// serverLife is what a server needs from its start to its end.
type serverLife struct {
	ready     time.Duration
	stop      time.Duration // after SIGTERM, with a connected client
	cpu       time.Duration // with the plugins
	diskBytes int64
}

func measureLife(t testing.TB, s startedServer) (life serverLife) {
	address := testenv.ReserveAddress(t)
	dir := t.TempDir()
	cmd := s.command(address, dir)
	begin := time.Now()
	scenario.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // it has usually ended
	nc := connectOnceListening(t, address)
	defer nc.Close()
	js, err := jetstream.New(nc)
	scenario.Must(t, err)
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "orders"})
	scenario.Must(t, err)
	_, err = js.Publish(t.Context(), "orders", []byte("first"))
	scenario.Must(t, err)
	life.ready = time.Since(begin)
	life.diskBytes = allocatedBytes(dir)

	begin = time.Now()
	scenario.Must(t, cmd.Process.Signal(syscall.SIGTERM))
	_ = cmd.Wait() // nats-server exits with 1
	life.stop = time.Since(begin)
	life.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return life
}

func connectOnceListening(t testing.TB, address string) *nats.Conn {
	for begin := time.Now(); ; <-time.After(startPoll) {
		nc, err := nats.Connect(address, nats.NoReconnect(), nats.Timeout(harness.Patience))
		if err == nil {
			return nc
		}
		if time.Since(begin) > harness.Patience {
			t.Fatal(err)
		}
	}
}

// allocatedBytes is the space that a directory takes on its disk.
func allocatedBytes(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		var st syscall.Stat_t
		if syscall.Lstat(path, &st) == nil { // the file may have been removed
			bytes += st.Blocks * 512
		}
		return nil
	})
	return bytes
}

func TestEphemeralServerTakesAtMostTwoMebibytes(t *testing.T) {
	life := measureLife(t, startedTrunkline("--ephemeral", harness.Binary("trunkline-server"), "--ephemeral"))
	if life.diskBytes == 0 || life.diskBytes > 2<<20 {
		t.Errorf("the data directory takes %d bytes", life.diskBytes)
	}
}
