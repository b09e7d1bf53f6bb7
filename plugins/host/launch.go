package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/go-plugin"
	"github.com/hashicorp/go-plugin/runner"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/internal/handshake"
)

// envPassed lists the environment variables that a plugin inherits. None may contain a secret.
var envPassed = []string{"PATH", "TZ", "LANG", "LC_ALL", "TMPDIR", "GOTRACEBACK", "GOMAXPROCS", "GOMEMLIMIT", "GOCOVERDIR", "GORACE"}

const socketNameBytes = len("/plugin") + 10 // longest name from os.CreateTemp

// startNotices is how often the wait for a plugin is logged within Options.StartTimeout.
const startNotices = 20

// unhurried lifts gRPC's limit of 20 s for a new connection, because the host has its own limits.
var unhurried = grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 24 * time.Hour})

// launch starts a process and returns it connected and identified. On error the process has ended.
func (s *Supervisor) launch(ctx context.Context, number uint64, limit time.Duration) (*Instance, error) {
	sockDir, err := s.prepareRunDir()
	if err != nil {
		return nil, err
	}
	s.unfit = ""
	exe, err := s.executable()
	if err != nil {
		return nil, err
	}
	files, err := s.inherited()
	if exe != nil {
		files = append(files, exe.file)
	}
	if err != nil {
		return nil, errors.Join(err, closeAll(files))
	}
	cmd, err := s.command(exe, files)
	if err != nil {
		return nil, errors.Join(err, closeAll(files))
	}
	lines := newLineLog(s.log.With("plugin", s.spec.Kind+"/"+s.spec.Name), time.Now)
	proc := newProcess(s.starter, cmd, sockDir, lines)
	for _, v := range s.versions {
		proc.versions = append(proc.versions, strconv.Itoa(v))
	}
	inst := &Instance{number: number, proc: proc, exe: exe, doomed: make(chan struct{})}
	inst.client = plugin.NewClient(s.clientConfig(proc, sockDir))

	ctx, cancel := fairtimeout.WithTimeout(ctx, proc.pid, limit, fmt.Errorf("%w (%v)", ErrStartTimeout, limit.Round(time.Second)))
	defer cancel()
	begin := s.now()
	err = connect(ctx, inst, s.spec)
	inst.took = s.now().Sub(begin)
	if cerr := closeAll(files); err == nil && cerr != nil {
		err = fmt.Errorf("%w: %w", ErrSpec, cerr)
	}
	if exe != nil && errors.Is(err, ErrProtocol) {
		s.unfit = exe.SHA256
	}
	if err != nil {
		return nil, s.discard(inst, err)
	}
	s.fastest = min(inst.took, cmp.Or(s.fastest, inst.took))
	inst.startTime = s.fastest
	return inst, nil
}

// watchStart logs the wait for a slow start until stop is called. After the first log line, a reload ends the returned context.
func (s *Supervisor) watchStart(ctx context.Context, limit time.Duration) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	begin := time.Now()
	var watcher sync.WaitGroup
	watcher.Go(func() {
		var impatient <-chan struct{}
		for ctx.Err() == nil {
			select {
			case <-time.After(s.opt.StartTimeout / startNotices):
				impatient = s.impatient
				s.log.Info("waiting for a plugin to start", "kind", s.spec.Kind, "name", s.spec.Name,
					"waited", time.Since(begin).Round(time.Second).String(), "limit", limit.Round(time.Second).String())
			case <-impatient:
				cancel(ErrReloaded)
			case <-ctx.Done():
			}
		}
	})
	return ctx, func() { cancel(nil); watcher.Wait() }
}

// discard ends an instance that did not become ready, and returns the reason as a *StartError.
func (s *Supervisor) discard(inst *Instance, err error) error {
	if inst.proc.isStarted() {
		inst.Kill(err)
		<-inst.proc.exited
		<-inst.proc.drained
		inst.release()
	}
	return &StartError{Kind: s.spec.Kind, Name: s.spec.Name, Err: err, Said: inst.proc.lines.said()}
}

// connect runs the steps of a start that can hang, and kills the process when ctx ends first.
func connect(ctx context.Context, inst *Instance, spec Spec) error {
	var (
		wg  sync.WaitGroup
		err error
	)
	done := make(chan struct{})
	wg.Go(func() {
		defer close(done)
		err = handshakeAndDial(ctx, inst)
	})
	select {
	case <-done:
	case <-ctx.Done():
		inst.proc.kill() // go-plugin's calls have no context, but they end with the process
	}
	wg.Wait()
	if err == nil {
		err = inst.proc.died(inst.identify(ctx, spec))
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// died returns ErrExited instead of a gRPC error if the process has just ended.
func (p *process) died(err error) error {
	if err == nil || errors.Is(err, ErrWrongPlugin) {
		return err
	}
	select {
	case <-p.exited:
		return fmt.Errorf("%w right after its handshake: %s", ErrExited, p.exitStatus())
	case <-time.After(exitGrace):
		return err
	}
}

func handshakeAndDial(ctx context.Context, inst *Instance) error {
	addr, err := inst.client.Start()
	if err != nil {
		return inst.proc.explain(ctx, err)
	}
	protocol, err := inst.client.Client()
	if err != nil {
		return inst.proc.died(fmt.Errorf("connection to the plugin: %w", err))
	}
	raw, err := protocol.Dispense(dispensed)
	if err != nil {
		return fmt.Errorf("connection to the plugin: %w", err)
	}
	inst.conn = raw.(*grpc.ClientConn) // the only type that borrowed.GRPCClient returns
	inst.heart, err = dialHeart(addr)
	return err
}

func dialHeart(addr net.Addr) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:///plugin",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		unhurried,
		grpc.WithStaticStreamWindowSize(handshake.WindowBytes), // otherwise each answer causes a ping that measures the link
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, addr.Network(), addr.String())
		}))
	if err != nil {
		return nil, fmt.Errorf("connection for heartbeats: %w", err)
	}
	return conn, nil
}

// explain returns an error that says why there was no handshake. The parameter err is go-plugin's error.
func (p *process) explain(ctx context.Context, err error) error {
	if errors.Is(err, syscall.ENOEXEC) {
		return fmt.Errorf("%w: %w: the file does not begin with #!, is incomplete, or was built for another machine", ErrSpec, err)
	}
	if !p.isStarted() {
		return fmt.Errorf("%w: %w", ErrSpec, err)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	line := p.stdout.firstLine()
	switch {
	case strings.TrimSpace(line) == "":
		select {
		case <-p.exited:
			return fmt.Errorf("%w before its handshake: %s", ErrExited, p.exitStatus())
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	case strings.Count(line, "|") < 3:
		return fmt.Errorf("%w: the plugin printed %q first; it must print nothing before its handshake", ErrHandshake, clean(line, 120))
	case !slices.Contains(p.versions, strings.Split(line, "|")[1]):
		return fmt.Errorf("%w: the plugin speaks version %s, this host speaks %s; build the plugin with another version of the SDK, or use another server",
			ErrProtocol, clean(strings.Split(line, "|")[1], 20), strings.Join(p.versions, " and "))
	}
	return fmt.Errorf("%w: %s", ErrHandshake, clean(err.Error(), saidBytesMax))
}

func (s *Supervisor) clientConfig(proc *process, sockDir string) *plugin.ClientConfig {
	return &plugin.ClientConfig{
		HandshakeConfig: plugin.HandshakeConfig{
			MagicCookieKey:   handshake.CookieKey,
			MagicCookieValue: handshake.CookieValue,
		},
		VersionedPlugins: s.offered(),
		AllowedProtocols: []plugin.Protocol{plugin.ProtocolGRPC},
		SkipHostEnv:      true,
		StartTimeout:     math.MaxInt64, // the host has its own limit, after which it kills the process
		Logger:           hclog.NewNullLogger(),
		SyncStdout:       proc.lines,
		SyncStderr:       proc.lines,
		GRPCDialOptions: []grpc.DialOption{
			unhurried,
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(handshake.MessageBytesMax), grpc.MaxCallSendMsgSize(handshake.MessageBytesMax)),
			grpc.WithStaticStreamWindowSize(handshake.WindowBytes), grpc.WithStaticConnWindowSize(handshake.WindowBytes),
		},
		UnixSocketConfig: &plugin.UnixSocketConfig{TempDir: sockDir},
		RunnerFunc: func(_ hclog.Logger, theirs *exec.Cmd, _ string) (runner.Runner, error) {
			proc.cmd.Env = append(proc.cmd.Env, theirs.Env...)
			// The last value of a variable counts. go-plugin's own directory would make the socket's path 20 bytes
			// longer.
			proc.cmd.Env = append(proc.cmd.Env, handshake.SocketDirEnv+"="+sockDir)
			return proc, nil
		},
	}
}

// offered returns go-plugin's plugin sets, one for each protocol version that the host supports.
func (s *Supervisor) offered() map[int]plugin.PluginSet {
	sets := make(map[int]plugin.PluginSet, len(s.versions))
	for _, v := range s.versions {
		sets[v] = plugin.PluginSet{dispensed: borrowed{}}
	}
	return sets
}

// executable opens a third-party plugin's file. It returns nil if the plugin is a command.
func (s *Supervisor) executable() (*Executable, error) {
	if s.spec.Executable == nil {
		return nil, nil
	}
	exe, err := s.spec.Executable()
	if err != nil {
		return nil, err
	}
	if exe.Interpreter != "" {
		s.log.Warn("plugin is a script; its interpreter is not verified", "kind", s.spec.Kind, "name", s.spec.Name, "interpreter", exe.Interpreter)
	}
	return exe, nil
}

// command returns the child's command, without the additions of go-plugin. If exe is not nil, its file is the last one
// of files.
func (s *Supervisor) command(exe *Executable, files []*os.File) (*exec.Cmd, error) {
	argv := s.spec.Command
	if exe != nil {
		argv = []string{exe.Path}
	}
	if len(argv) == 0 || !filepath.IsAbs(argv[0]) {
		return nil, fmt.Errorf("%w: command %q is not an absolute path", ErrSpec, argv)
	}
	cmd := exec.Command(argv[0], argv[1:]...)
	if exe != nil {
		// Run the file whose hash was checked, by its descriptor number in the child. The descriptor stays open, because
		// the interpreter of a script opens the script through this path.
		cmd.Path = sys.InheritedExecutable(exe.Path, 2+len(files))
	}
	cmd.Env = []string{}
	for _, key := range envPassed {
		if v, ok := os.LookupEnv(key); ok {
			cmd.Env = append(cmd.Env, key+"="+v)
		}
	}
	if s.spec.Data != "" {
		cmd.Env = append(cmd.Env, handshake.DataEnv+"="+s.spec.Data)
	}
	config := s.spec.Config
	if exe != nil && exe.Config != nil {
		config = exe.Config
	}
	if err := CheckConfig(config); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSpec, err)
	}
	if len(config) > 0 {
		cmd.Env = append(cmd.Env, handshake.ConfigEnv+"="+string(config))
	}
	cmd.ExtraFiles = files
	return cmd, nil
}

func (s *Supervisor) inherited() ([]*os.File, error) {
	if s.spec.Files == nil {
		return nil, nil
	}
	files, err := s.spec.Files()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%w: descriptors to inherit: %w", ErrSpec, err), closeAll(files))
	}
	return files, nil
}

func closeAll(files []*os.File) error {
	var errs []error
	for _, f := range files {
		errs = append(errs, f.Close())
	}
	return errors.Join(errs...)
}

// prepareRunDir creates the empty, private directory for the socket. The process that used it before has ended.
func (s *Supervisor) prepareRunDir() (string, error) {
	dir := filepath.Join(s.spec.RunDir, s.spec.Kind+"-"+s.spec.Name)
	if s.spec.Slot != 0 {
		dir = filepath.Join(s.spec.RunDir, fmt.Sprint(s.spec.Kind, "-+", s.spec.Slot)) // no plugin's name has a +
	}
	if s.second {
		dir += "~" // the old instance still uses the other directory
	}
	if !filepath.IsAbs(dir) {
		return "", fmt.Errorf("%w: run directory %q is not an absolute path", ErrSpec, s.spec.RunDir)
	}
	if len(dir)+socketNameBytes > sys.SocketPathBytesMax {
		return "", fmt.Errorf("%w: run directory %q is too long for a socket's path; choose one at most %d bytes shorter",
			ErrSpec, s.spec.RunDir, len(dir)+socketNameBytes-sys.SocketPathBytesMax)
	}
	if err := removeSockets(dir); err != nil {
		return "", fmt.Errorf("%w: sweep run directory: %w", ErrSpec, err)
	}
	if err := os.MkdirAll(s.spec.RunDir, 0o700); err != nil {
		return "", fmt.Errorf("%w: make run directory: %w", ErrSpec, err)
	}
	var st unix.Stat_t
	if err := unix.Stat(s.spec.RunDir, &st); err != nil {
		return "", fmt.Errorf("%w: look at run directory %s: %w", ErrSpec, s.spec.RunDir, err)
	}
	if st.Mode&0o022 != 0 && st.Mode&unix.S_ISVTX == 0 {
		return "", fmt.Errorf("%w: run directory %s can be written by others; remove that permission", ErrSpec, s.spec.RunDir)
	}
	// An existing directory may belong to another user and must not get our sockets. MkdirAll would accept it.
	if err := os.Mkdir(dir, 0o700); err != nil && !(errors.Is(err, fs.ErrExist) && isOwnDir(dir)) {
		return "", fmt.Errorf("%w: make socket directory: %w", ErrSpec, err)
	}
	return dir, nil
}

// dispensed is the only entry of go-plugin's plugin set. It stands for the whole connection.
const dispensed = "connection"

// borrowed returns go-plugin's connection unchanged.
type borrowed struct{ plugin.NetRPCUnsupportedPlugin }

var _ plugin.GRPCPlugin = borrowed{}

// GRPCClient returns the connection.
func (borrowed) GRPCClient(_ context.Context, _ *plugin.GRPCBroker, conn *grpc.ClientConn) (any, error) {
	return conn, nil
}

// GRPCServer is only needed in the SDK.
func (borrowed) GRPCServer(*plugin.GRPCBroker, *grpc.Server) error {
	return errors.New("a host serves no plugin")
}
