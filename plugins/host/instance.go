package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/plugins/internal/handshake"
)

// Instance is one running process of a plugin. Its methods may be called at any time, from any goroutine.
type Instance struct {
	number  uint64
	proc    *process
	client  *plugin.Client
	conn    *grpc.ClientConn // connection for calls, made by go-plugin
	heart   *grpc.ClientConn // a separate connection, so that a busy plugin does not look like a hang
	version string
	exe     *Executable   // the executed file, whose descriptor is closed; nil for Spec.Command
	doomed  chan struct{} // closed when the process is being killed or has ended
	stop    context.CancelFunc
	wg      sync.WaitGroup // the goroutines of watch

	took      time.Duration // time from the start of the process to its first health check
	startTime time.Duration // shortest such time among this instance and its predecessors
	readyAt   time.Time     // owned by the supervisor
	grace     atomic.Int64  // Options.StartTimeout until a supervisor's first instance is ready, and otherwise 0

	mu     sync.Mutex
	reason error // why the process is being killed or has ended; set before doomed is closed
}

// Conn returns the connection to this instance. It fails after the instance has ended and never leads to the next one.
func (i *Instance) Conn() grpc.ClientConnInterface { return i.conn }

// SocketDir returns the private directory of this instance's sockets. A later start removes those that are left.
func (i *Instance) SocketDir() string { return i.proc.sockDir }

// PID returns the process id. Another process may get it after Done is closed.
func (i *Instance) PID() int { return i.proc.cmd.Process.Pid }

// StartTime returns the shortest start of this process and its predecessors, without OnUp. A single slow start, for
// example during a disk stall, does not show that the machine is slow.
func (i *Instance) StartTime() time.Duration { return i.startTime }

// Limit returns the time limit for a call whose limit is usual on a fast machine. It is longer if StartTime is
// long. During the first OnUp of a supervisor it is at least Options.StartTimeout, because Start does not retry.
func (i *Instance) Limit(usual time.Duration) time.Duration {
	return max(fairtimeout.Stretch(usual, i.startTime), time.Duration(i.grace.Load()))
}

// Number returns the number of this instance. A supervisor numbers its instances from 1.
func (i *Instance) Number() uint64 { return i.number }

// Done returns a channel that is closed when the process has ended.
func (i *Instance) Done() <-chan struct{} { return i.proc.exited }

// Kill ends the process with SIGKILL and does not wait for it. Use it when the outcome of a call is unknown: after Done
// the process can change no more files. Only the first reason is reported.
func (i *Instance) Kill(reason error) {
	i.doom(reason)
	i.proc.kill()
}

func (i *Instance) doom(reason error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.reason == nil {
		i.reason = reason
		close(i.doomed)
	}
}

// Version returns the version that the plugin reports; it may be empty.
func (i *Instance) Version() string { return i.version }

// Executable returns the file that the process runs, which is closed, or nil for Spec.Command.
func (i *Instance) Executable() *Executable { return i.exe }

// Protocol returns the version of the plugin protocol that the instance uses.
func (i *Instance) Protocol() int { return i.client.NegotiatedVersion() }

// cause returns why the instance is being killed, or nil.
func (i *Instance) cause() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.reason
}

// watch starts two goroutines. One waits for the end of the process, and the other detects with heartbeats that it
// hangs.
func (i *Instance) watch(opt Options) {
	ctx, cancel := context.WithCancel(context.Background())
	i.stop = cancel
	i.wg.Go(func() {
		<-i.proc.exited
		i.doom(fmt.Errorf("%w: %s", ErrExited, i.proc.exitStatus()))
		cancel()
	})
	i.wg.Go(func() { i.beat(ctx, opt) })
}

func (i *Instance) beat(ctx context.Context, opt Options) {
	tick := backoff.NextTick(opt.HeartbeatEvery)
	misses, answered := 0, time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		tick = backoff.NextTick(opt.HeartbeatEvery) // first, so that no pause follows a timeout
		err := i.ping(ctx, fairtimeout.Stretch(opt.HeartbeatTimeout, i.startTime))
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			misses, answered = 0, time.Now()
			continue
		}
		misses++
		inGrace := errors.Is(err, context.DeadlineExceeded) && time.Since(answered) < time.Duration(i.grace.Load())
		if misses >= opt.HeartbeatMisses && !inGrace {
			i.Kill(fmt.Errorf("%w: %d in a row, the last: %w", ErrHung, misses, err))
			return
		}
	}
}

func (i *Instance) ping(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := fairtimeout.WithTimeout(ctx, i.PID, timeout, context.DeadlineExceeded)
	defer cancel()
	if _, err := i.health(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

var errNotServing = errors.New("plugin says that it is not serving")

// health makes a health check and returns the headers of the answer.
func (i *Instance) health(ctx context.Context) (metadata.MD, error) {
	var md metadata.MD
	req := &grpc_health_v1.HealthCheckRequest{Service: handshake.HealthService}
	resp, err := grpc_health_v1.NewHealthClient(i.heart).Check(ctx, req, grpc.Header(&md))
	if err != nil {
		return nil, err
	}
	if resp.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
		return nil, errNotServing
	}
	return md, nil
}

// identify makes the first health check, and compares the plugin's kind and name with the expected ones.
func (i *Instance) identify(ctx context.Context, spec Spec) error {
	md, err := i.health(ctx)
	if err != nil {
		return fmt.Errorf("first health check: %w", err)
	}
	first := func(key, otherwise string) string {
		if v := md.Get(key); len(v) > 0 {
			return clean(v[0], 80)
		}
		return otherwise
	}
	kind, name := first(handshake.HeaderKind, spec.Kind), first(handshake.HeaderName, spec.Name)
	if kind != spec.Kind || name != spec.Name {
		return fmt.Errorf("%w: it is %s %s", ErrWrongPlugin, kind, name)
	}
	i.version = first(handshake.HeaderVersion, "")
	return nil
}

// shutdown asks the process to exit, kills it after the timeout, and waits for its end.
func (i *Instance) shutdown(timeout time.Duration) {
	i.stop() // no more heartbeats: a plugin that is closing its store does not answer them
	timeout = i.Limit(timeout)
	ctx, cancel := fairtimeout.WithTimeout(context.Background(), i.PID, timeout, context.DeadlineExceeded)
	defer cancel()
	// The plugin's server stops before it can answer, so the error is ignored.
	_ = i.conn.Invoke(ctx, handshake.ShutdownMethod, &emptypb.Empty{}, &emptypb.Empty{})
	select {
	case <-i.Done():
	case <-ctx.Done():
		i.Kill(fmt.Errorf("%w: still running %v after it was asked to stop", ErrHung, timeout))
		<-i.Done()
	}
}

// release waits for the process and everything that was started for it.
func (i *Instance) release() {
	<-i.Done()
	if i.stop != nil {
		i.stop()
	}
	i.wg.Wait()
	if i.heart != nil {
		_ = i.heart.Close() // the process has ended, so an error has no consequence
	}
	i.client.Kill() // the process has ended: this closes connections and waits for go-plugin's goroutines
	i.proc.join()
}
