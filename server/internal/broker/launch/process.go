package launch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/plugins/auth/authrpc"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/bridgerpc"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatarpc"
	"github.com/trunkline-mq/trunkline/plugins/objects/objectsrpc"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagerpc"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Processes runs each plugin as a child process.
type Processes struct {
	data    *datadir.Dir
	program string // has the shipped plugins
	runDir  string // private directory of all sockets
	log     *slog.Logger
}

// NewProcesses returns a launcher that starts a shipped plugin as "PROGRAM plugin KIND NAME".
func NewProcesses(data *datadir.Dir, program string, log *slog.Logger) (*Processes, error) {
	runDir, err := host.MakeRunDir(data.Path)
	if err != nil {
		return nil, fmt.Errorf("make a directory for plugin sockets: %w", err)
	}
	return &Processes{data: data, program: program, runDir: runDir, log: log}, nil
}

// Supervise implements Launcher.
func (p *Processes) Supervise(spec Spec, o host.Options) Supervisor {
	c := &child{spec: spec, data: p.data, instances: make(map[*host.Instance]*Instance)}
	process := host.Spec{
		Kind: spec.Kind, Name: spec.Name, Config: spec.Config, Executable: spec.Executable, Overlap: spec.Overlap,
		RunDir: p.runDir, Slot: spec.Slot, OnUp: c.up, OnDown: c.down, OnFault: spec.OnFault,
	}
	if spec.Executable == nil {
		process.Command = []string{p.program, "plugin", spec.Kind, spec.Name}
	}
	if spec.Kind == KindStorage || spec.Kind == KindMetadata {
		process.Data = p.data.Path
		process.Files = c.inheritedFiles
	}
	if spec.Kind == KindObjects || spec.Kind == KindAuth { // without the lock: a process that hangs on its mount must not delay the next server
		process.Data = p.data.Path
	}
	return host.New(process, o)
}

// localFile is in the data directory while the server runs, and has two lines: the paths of the local socket and of the
// directory. The second shows that a copy of the directory has no server.
const localFile = "local-socket"

// LocalURL returns the address of the local socket of the server with a data directory, or "".
func LocalURL(data string) string {
	text, _ := os.ReadFile(filepath.Join(data, localFile)) // without it, no server can be reached
	socket, original, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
	here, _ := os.Stat(data)
	there, _ := os.Stat(original)
	if !os.SameFile(here, there) {
		return ""
	}
	return "unix:" + socket
}

// Listen implements Launcher.
func (p *Processes) Listen() (net.Listener, error) {
	socket := filepath.Join(p.runDir, "local")
	_ = os.Remove(socket) // of a killed server
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, fmt.Errorf("listen for bridges and local commands: %w", err)
	}
	file := filepath.Join(p.data.Path, localFile)
	if err := os.WriteFile(file, []byte(socket+"\n"+p.data.Path+"\n"), 0o600); err != nil { // a server must start on a full disk
		p.log.Warn("trunkline --data will not find the server", "err", err, "do", "use trunkline -s unix:"+errcode.Quote(socket))
	}
	return announced{l, file}, nil
}

// announced is a listener whose address is in a file.
type announced struct {
	net.Listener
	file string
}

func (l announced) Close() error {
	_ = os.Remove(l.file) // it may not exist
	return l.Listener.Close()
}

// Close implements Launcher.
func (p *Processes) Close() error { return host.RemoveRunDir(p.runDir) }

// child connects the processes of one plugin to the clients of its contract. Only the supervisor's goroutine uses it.
type child struct {
	spec      Spec
	data      *datadir.Dir
	socket    *storagerpc.Socket           // for the descriptors of a store's newest process
	instances map[*host.Instance]*Instance // those that are up
}

// inheritedFiles returns the lock of the data directory. A store gets its socket for descriptors before it.
func (c *child) inheritedFiles() ([]*os.File, error) {
	lock, err := c.data.Inherit()
	if err != nil {
		return nil, err
	}
	if c.spec.Kind != KindStorage {
		return []*os.File{lock}, nil
	}
	c.closeSocket()
	ours, theirs, err := storagerpc.SocketPair()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make the descriptor socket: %w", err), lock.Close())
	}
	c.socket = ours
	return []*os.File{theirs, lock}, nil
}

func (c *child) syncDisk() error {
	_, err := c.data.TimeSync()
	return err
}

func (c *child) closeSocket() {
	if c.socket != nil {
		_ = c.socket.Close() // its process has ended, or is ending
		c.socket = nil
	}
}

func (c *child) up(ctx context.Context, process *host.Instance) error {
	inst := &Instance{Executable: process.Executable(), SocketDir: process.SocketDir(), StartTime: process.StartTime(), PID: process.PID, Kill: process.Kill}
	switch conn := process.Conn(); c.spec.Kind {
	case KindStorage:
		inst.Storage = storagerpc.NewPacedClient(conn, c.socket, storagerpc.Pace{PID: process.PID, Limit: process.Limit, SyncDisk: c.syncDisk})
	case KindMetadata:
		// The first calls need no longer limit, because they are repeated, and their errors explain what the start waits for.
		timeout := fairtimeout.Stretch(metadatarpc.CallTimeout, inst.StartTime)
		inst.Metadata = metadatarpc.NewPacedClient(conn, func() time.Duration {
			if c.spec.Stretch == nil {
				return timeout
			}
			return max(timeout, c.spec.Stretch(metadatarpc.CallTimeout))
		})
		inst.Voting = metadatarpc.NewVotingClientTimeout(conn, timeout)
	case KindPartitioner:
		inst.Partitioner = partitionerrpc.NewPacedClient(conn, process.Limit)
	case KindObjects:
		client, err := objectsrpc.NewClient(conn, process.SocketDir())
		if err != nil {
			return err
		}
		inst.Objects = client
	case KindAuth:
		inst.Auth = authrpc.NewClient(conn)
	case KindBridge:
		inst.Bridge = func(ctx context.Context) (bridge.Status, error) { return bridgerpc.Status(ctx, conn) }
	}
	if err := c.spec.OnUp(ctx, inst); err != nil {
		closeObjects(inst)
		return err
	}
	c.instances[process] = inst
	return nil
}

func (c *child) down(process *host.Instance, cause error) {
	c.spec.OnDown(c.instances[process], cause)
	closeObjects(c.instances[process])
	delete(c.instances, process)
	c.closeSocket()
}

func closeObjects(inst *Instance) {
	if client, ok := inst.Objects.(*objectsrpc.Client); ok {
		_ = client.Close() // the next start removes a socket that is left
	}
}
