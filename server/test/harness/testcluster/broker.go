package testcluster

import (
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Broker is one broker. It keeps its id and its addresses across restarts.
type Broker struct {
	ID        int
	Address   string // the advertised address
	Kafka     string // the same for Kafka's clients; empty without Options.Kafka
	WebSocket string // empty without Options.WebSocket
	HTTP      string
	Data      string // path of the data directory in Files

	// These are nil unless the broker is a process.
	Server *harness.Server // start and end it only through the Broker
	Disk   *harness.Disk   // nil without Options.DiskBytes

	t       testing.TB
	cluster *Cluster
	machine Machine
	volume  Volume
	running atomic.Bool
	resume  func() // nil unless paused
}

// Rack returns the rack that the broker has with Options.Racks.
func (b *Broker) Rack() string { return fmt.Sprint("rack-", b.ID) }

// Setenv adds KEY=VALUE pairs to the environment of later starts.
func (b *Broker) Setenv(env ...string) { b.machine.Setenv(env...) }

// SetFlags replaces the additional flags of later starts.
func (b *Broker) SetFlags(flags ...string) { b.machine.SetFlags(flags...) }

// Log returns what the broker has logged in all its runs.
func (b *Broker) Log() string { return b.machine.Log() }

// Start starts the broker unless it runs, and waits until it is ready.
func (b *Broker) Start() {
	b.t.Helper()
	if err := b.TryStart(); err != nil {
		b.t.Fatal(err)
	}
}

// TryStart is Start for tests that expect a refusal.
func (b *Broker) TryStart() error {
	if b.running.Swap(true) {
		return nil
	}
	err := b.machine.Start()
	b.running.Store(err == nil)
	return err
}

// Kill ends the broker and its plugins as SIGKILL does, unless it is down.
func (b *Broker) Kill() { Kill(b) }

// Kill ends several brokers at the same moment. A broker that has ended by itself fails the test.
func Kill(brokers ...*Broker) {
	waits := make(map[*Broker]func())
	for _, b := range brokers {
		if b.running.Swap(false) {
			waits[b] = b.machine.Kill()
		}
	}
	for b, wait := range waits {
		b.Resume()
		wait()
	}
}

// Stop ends the broker as SIGTERM does, and returns its exit code.
func (b *Broker) Stop() int {
	defer b.running.Store(false)
	return b.machine.Stop()
}

// Wait waits until the broker ends by itself, and returns its exit code.
func (b *Broker) Wait() int {
	defer b.running.Store(false)
	return b.machine.Wait()
}

// Pause stops the broker and its plugins as SIGSTOP does, unless they are paused.
func (b *Broker) Pause() {
	if b.resume == nil {
		b.resume = b.machine.Pause()
	}
}

// Resume continues the broker if it is paused.
func (b *Broker) Resume() {
	if b.resume != nil {
		b.resume()
		b.resume = nil
	}
}

// Files returns the file system with the broker's data directory. It is valid until the next PowerLoss.
func (b *Broker) Files() vfs.FS { return b.volume.Files() }

// FillDisk takes all free space but left bytes. A process needs Options.DiskBytes for it.
func (b *Broker) FillDisk(left int64) (free func()) { return b.volume.Fill(left) }

// FreezeDisk makes every write wait. A process needs Options.DiskBytes for it.
func (b *Broker) FreezeDisk() (thaw func()) { return b.volume.Freeze() }

// SlowDisk adds a delay to each fsync. For a process, that ends with the process.
func (b *Broker) SlowDisk(delay time.Duration) (restore func()) { return b.volume.Slow(delay) }

// Wipe kills the broker and removes its data directory.
func (b *Broker) Wipe() {
	b.t.Helper()
	b.Kill()
	Await(b.t, "the data is removed", func() error { return b.Files().RemoveAll(b.Data) })
	if err := b.Files().SyncDir(filepath.Dir(b.Data)); err != nil { // a power loss must not bring it back
		b.t.Fatal(err)
	}
}

// PowerLoss kills running brokers and drops everything that they have not synced. Processes need Options.DiskBytes.
func PowerLoss(brokers ...*Broker) {
	var pauses sync.WaitGroup
	for _, b := range brokers {
		pauses.Go(b.Pause) // a sync that runs during the shutdown could succeed for dropped bytes
	}
	pauses.Wait()
	for _, b := range brokers {
		b.volume.PowerLoss()
	}
	Kill(brokers...)
	for _, b := range brokers {
		b.Resume() // it may have been down
		b.volume.Remount()
	}
}
