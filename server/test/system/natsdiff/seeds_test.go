package natsdiff

import (
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var (
	firstSeed = flag.Uint64("seed", 0, "first seed of the random tests; with -for, the default is a new seed")
	seeds     = flag.Uint64("seeds", 0, "number of seeds for each random test; 0: its fixed sample")
	duration  = flag.Duration("for", 0, "run each random test for this long, instead of a number of seeds")
	patience  = flag.Duration("patience", harness.Patience, "how long a random test waits for a response, or for both servers to agree")
)

// features are the kinds of steps that only some seeds have, so that a frequent difference does not hide the others.
type features struct {
	restarts bool
	leaves   bool // clients leave
	extremes bool // values are far from the usual ones
}

// forSeeds plays the seeds that the flags select, by default the first sample seeds.
func forSeeds(t *testing.T, sample uint64, play func(*run)) {
	t.Parallel()
	first := *firstSeed
	if *duration > 0 && first == 0 {
		first = uint64(rand.Uint32())
	}
	if *seeds > 0 {
		sample = *seeds
	}
	end := time.Now().Add(*duration)
	accepted := readDifferences(t)
	pair := startServers(t)
	for seed := first; *duration == 0 && seed < first+sample || time.Now().Before(end); seed++ {
		isComplete := false
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := &run{t: t, Rand: rand.New(rand.NewPCG(seed, 0)), accepts: accepted, stream: fmt.Sprint("S", seed), servers: pair}
			// In a cluster, a restart would be a failover, which nats-server does not have here.
			r.uses = features{restarts: r.IntN(2) == 0 && !harness.InCluster(), leaves: r.IntN(2) == 0, extremes: r.IntN(2) == 0}
			for i, address := range pair.addresses() {
				r.sides[i] = newSide(t, address, r.stream)
			}
			play(r)
			isComplete = true
		})
		if !isComplete { // the streams of the seed are left, and a failure may have damaged the servers
			pair.stop()
			pair = startServers(t)
		}
	}
}

// servers are the two servers of a random test.
type servers struct {
	t        *testing.T
	storeDir string
	theirs   *natsd.Server
	ours     *harness.Server
}

func startServers(t *testing.T) *servers {
	p := &servers{t: t, storeDir: t.TempDir(), ours: harness.Start(t, "--nats")}
	p.startTheirs()
	t.Cleanup(p.stop)
	return p
}

func (p *servers) startTheirs() {
	p.theirs = launchServer(p.t, &natsd.Options{JetStream: true, StoreDir: p.storeDir})
}

func (p *servers) addresses() [2]string { return [2]string{p.theirs.Addr().String(), p.ours.Client} }

// stop stops both servers cleanly.
func (p *servers) stop() {
	p.theirs.Shutdown()
	p.theirs.WaitForShutdown()
	if code := p.ours.Term(); code != 0 {
		p.t.Errorf("the server has exited with %d:\n%s", code, p.ours.Stderr())
	}
}

// restart stops both servers cleanly, starts them again, and gives each side a new connection.
func (r *run) restart() {
	r.history = append(r.history, "restart")
	for _, s := range r.sides {
		s.nc.Close()
	}
	r.servers.stop()
	r.servers.startTheirs()
	r.servers.ours.Restart()
	for i, address := range r.servers.addresses() {
		r.sides[i].connect(address, r.stream)
		r.sides[i].isRenumbered = r.accepts[restarts]
	}
}

// century is a very long time, whose end in nanoseconds since 1970 still fits into 63 bits.
const century = 100 * 365 * 24 * never

// numbered returns n texts, for a format with one number.
func numbered(format string, n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf(format, i)
	}
	return all
}

// abridge replaces the middle of a long text with a checksum.
func abridge(text string) string {
	const kept = 300
	if len(text) <= 3*kept {
		return text
	}
	return fmt.Sprintf("%s…(%d bytes, CRC %x)…%s", text[:kept], len(text), crc32.ChecksumIEEE([]byte(text)), text[len(text)-kept:])
}
