// Package host starts and supervises plugin processes, one per Supervisor. It starts the plugin with a clean
// environment, waits for its handshake, checks its heartbeat, kills it when it hangs, and restarts it with back-off.
//
// Call New, then Start once, then Run until the context ends. OnUp receives the connection and returns nil when the
// plugin is usable. OnDown is called when the plugin can no longer be used.
//
// The package needs Linux or macOS. It is independent of the plugin's contract and sets deadlines only for its own
// calls. It restarts a plugin forever, with growing pauses, unless Options.BreakerCrashes is
// set. An executable without a supported protocol version is not restarted until its file changes.
package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/internal/handshake"
)

// Spec describes a plugin process.
type Spec struct {
	Kind, Name string   // "storage", "filelog"
	Command    []string // absolute path and arguments; not used with Executable
	// Executable opens and verifies a third-party plugin. It is called for each start, and for a reload before the
	// running process is stopped. The host closes the result. nil: run Command.
	Executable func() (*Executable, error)
	// Config is a JSON object for the plugin, passed in its environment. It may be empty.
	Config []byte
	// Data is the data directory for plugins that store files, passed in the environment. It may be empty.
	Data string
	// RunDir is the directory for sockets. Each plugin uses a subdirectory of its kind and name, with mode 0700, which
	// is cleared at each start. A socket's path has at most 107 bytes, so keep it short.
	RunDir string
	// Slot replaces the name in that subdirectory, unless it is 0. So one plugin can have several supervisors.
	Slot int
	// Files returns the descriptors that the child inherits, from 3 on. It is called for each start; the host closes
	// the files in any case. nil: the child inherits none.
	Files func() ([]*os.File, error)
	// OnUp prepares the use of a new instance. The instance is ready when OnUp has returned nil, and killed after an
	// error. ctx ends when the instance ends or OnUp returns. If OnUp is nil, an instance is ready at once.
	OnUp func(ctx context.Context, inst *Instance) error
	// OnDown is called once for each OnUp that returned nil: when the instance has ended, is being killed, or was
	// replaced by an overlapping successor. Without Overlap it returns before a successor starts. It may be nil.
	OnDown func(inst *Instance, err error)
	// OnFault is called with the reason when a restart has failed or the breaker has opened, and with nil before each
	// restart. It may be nil.
	OnFault func(err error)
	// Overlap allows a reload to start the new instance, OnUp included, while the old one still serves. Plugins that
	// need exclusive access to a directory or a session must not set it.
	Overlap bool
}

// Options configure the supervision. A zero field means its default. The three timeouts do not include the time in
// which the plugin or the host waits for a processor. If a process needs more than 2 s to start, its HeartbeatTimeout and
// ShutdownTimeout grow in proportion, up to 30 times. During the first OnUp, a plugin may be silent for StartTimeout.
type Options struct {
	// StartTimeout is the time limit from the start to the first successful health check, without OnUp. The default is
	// 2 minutes, because an emulated machine or a slow disk can take that long to load a program. The host logs the wait
	// after each twentieth of the limit. A plugin that exits fails at once. A restart after a crash first gets four times
	// as long as the previous start, but at least 5 s. That limit grows with each timeout, up to StartTimeout.
	StartTimeout time.Duration
	// A plugin is considered hanging after HeartbeatMisses health checks in a row without an answer within
	// HeartbeatTimeout. The defaults are 500 ms, 1 s and 2, in the order of the fields.
	HeartbeatEvery   time.Duration
	HeartbeatTimeout time.Duration
	HeartbeatMisses  int
	// BackoffMin doubles with each crash up to BackoffMax. It starts again after an instance was ready for a minute.
	// Defaults 100 ms, 30 s.
	BackoffMin, BackoffMax time.Duration
	// After BreakerCrashes crashes or failed starts within BreakerWindow, the plugin stays stopped until a reload. By
	// default, BreakerCrashes is 0, which turns this off, and BreakerWindow is a minute.
	BreakerCrashes int
	BreakerWindow  time.Duration
	// ShutdownTimeout is the time for a plugin to end after a request. Default 5 s.
	ShutdownTimeout time.Duration
	// Logger receives the log lines of the host and of the plugin. Default slog.Default().
	Logger *slog.Logger
}

func (o Options) withDefaults() Options {
	setDuration(&o.StartTimeout, 2*time.Minute)
	setDuration(&o.HeartbeatEvery, 500*time.Millisecond)
	setDuration(&o.HeartbeatTimeout, time.Second)
	setDuration(&o.BackoffMin, 100*time.Millisecond)
	setDuration(&o.BackoffMax, 30*time.Second)
	setDuration(&o.BreakerWindow, time.Minute)
	setDuration(&o.ShutdownTimeout, 5*time.Second)
	if o.HeartbeatMisses <= 0 {
		o.HeartbeatMisses = 2
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	return o
}

func setDuration(d *time.Duration, byDefault time.Duration) {
	if *d <= 0 {
		*d = byDefault
	}
}

// Reasons why an instance did not start, or why it ended.
var (
	// ErrStartTimeout means that the plugin was not ready within Options.StartTimeout.
	ErrStartTimeout = errors.New("no working connection in time")
	// ErrHandshake means that the plugin's first output was not a handshake.
	ErrHandshake = errors.New("handshake is wrong")
	// ErrProtocol means that host and plugin support no common version of the plugin protocol.
	ErrProtocol = errors.New("plugin protocol is incompatible")
	// ErrExited means that the process ended without being stopped by the host.
	ErrExited = errors.New("plugin process exited")
	// ErrHung means that heartbeats were missed.
	ErrHung = errors.New("plugin does not answer its heartbeat")
	// ErrWrongPlugin means that the process is a different plugin than expected.
	ErrWrongPlugin = errors.New("process is another plugin")
	// ErrStopped means that the supervisor has been stopped.
	ErrStopped = errors.New("supervisor stops")
	// ErrReloaded means that the instance was replaced by a reload.
	ErrReloaded = errors.New("plugin was reloaded")
	// ErrBreaker means that the plugin crashed too often and stays stopped until a reload.
	ErrBreaker = errors.New("crashed too often")
	// ErrSpec means that a Spec is invalid.
	ErrSpec = errors.New("plugin cannot be set up")
)

// StartError describes a plugin that did not become ready.
type StartError struct {
	Kind, Name string
	Err        error
	// Said is the plugin's last error message, cleaned. It may be empty.
	Said string
}

func (e *StartError) Error() string {
	s := fmt.Sprintf("%s plugin %s did not start: %v", e.Kind, e.Name, e.Err)
	if e.Said != "" {
		s += fmt.Sprintf(" (its last output: %s)", e.Said)
	}
	return s
}

// Unwrap returns the cause.
func (e *StartError) Unwrap() error { return e.Err }

// The states of a supervised plugin.
const (
	StateStarting   = "starting"
	StateReady      = "ready"
	StateRestarting = "restarting"
	StateStopped    = "stopped"
)

// Status is the state of a plugin for operators.
type Status struct {
	Kind, Name string
	State      string    // one of the State constants
	Since      time.Time // start of this state
	PID        int       // 0 when no process runs
	RSS        int64     // memory of the process, in bytes; 0 when no process runs
	Restarts   int       // starts after the first
	Reloads    int       // those of them that have replaced a running process on request
	// LastError is why the last instance ended or did not start, or the last fault of the running one. It is kept after
	// a successful restart.
	LastError string
	ErrorAt   time.Time // time of LastError; may be zero
	Version   string    // version that the running plugin reports; may be empty
	Protocol  int       // version of the plugin protocol in use; 0 before the first handshake
	// Path and SHA256 describe the executable of the last start. They are empty for plugins in the host's own binary.
	Path, SHA256 string
	// Interpreter is the program that runs a script. It is not verified. Empty for a binary.
	Interpreter string
}

// blame stores err as the last error, with the current time.
func (st *Status) blame(err error) {
	st.LastError, st.ErrorAt = clean(err.Error(), lineBytesMax), time.Now()
}

// CheckConfig returns an error if a plugin's configuration does not fit into an environment variable, which Linux limits to
// 32 pages.
func CheckConfig(config []byte) error {
	variableBytesMax := 32 * os.Getpagesize()
	if limit := variableBytesMax - len(handshake.ConfigEnv+"=\x00"); len(config) > limit {
		return fmt.Errorf("the configuration has %d bytes as JSON, and the limit is %d bytes (about %d KiB); "+
			"shorten it, or let the plugin read its data from a file", len(config), limit, variableBytesMax>>10)
	}
	return nil
}
