package testcluster

import (
	"context"
	"net"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// Platform provides the machines of a cluster. Start uses processes, and package sim the test's own process.
type Platform interface {
	// StartStores starts the metadata store. It is called once, before the other methods.
	StartStores(c *Cluster) []Store
	// NewMachine sets the addresses and the directory of a new broker, and returns what it runs on.
	NewMachine(b *Broker) (Machine, Volume)
	// DialContext connects a client to an address of the cluster.
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// Store is a server of the metadata store.
type Store interface {
	Kill()
	Restart()
	WaitReady()
}

// Machine runs the server of one broker, again and again.
type Machine interface {
	// Setenv adds KEY=VALUE pairs to the environment of later starts.
	Setenv(env ...string)
	// SetFlags replaces the additional flags of later starts.
	SetFlags(flags ...string)
	// Start returns when the server is ready.
	Start() error
	// Stop ends the server in order, and returns its exit code.
	Stop() int
	// Wait waits until the server ends by itself, and returns its exit code.
	Wait() int
	// Kill ends the server and its plugins at once. The result waits until the machine can start again.
	// A server that has ended by itself fails the test.
	Kill() (wait func())
	// Pause stops the server and its plugins.
	Pause() (resume func())
	// Log returns what all runs have logged.
	Log() string
}

// Volume has the data directory of one broker.
type Volume interface {
	// Files gives the test access to the files, until the next loss of power.
	Files() vfs.FS
	// Fill takes all free space but left bytes.
	Fill(left int64) (free func())
	// Freeze makes every write wait.
	Freeze() (thaw func())
	// Slow adds a delay to each fsync.
	Slow(delay time.Duration) (restore func())
	// PowerLoss drops what is not synced. The volume cannot be used before Remount.
	PowerLoss()
	Remount()
}
