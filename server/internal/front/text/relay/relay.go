// Package relay passes commands about consumer groups on to the broker that runs the groups. For that broker, a Relay
// is a client like others: it sends the commands as the client wrote them, and the client gets the answers and records
// unchanged. Only for CONSUME, the events go to a Member at the client's broker.
//
// Each client that uses groups has a Relay of its own for each coordinator partition of these. So a client that reads
// slowly delays no other, its records wait in the log, and a change of one coordinator does not end its memberships at
// others.
//
// A Relay sends the JSON of the client's CONNECT once, before all commands. That JSON names the client's user,
// whose permissions the other broker applies.
package relay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Client gets what the other broker sends beside answers. The methods are called one at a time, and may block to slow
// the other broker down. Frames are valid during the call.
type Client interface {
	// Record gets a MSG or HMSG frame for a subscription.
	Record(sid string, frame []byte)
	// Event gets another frame, such as ASSIGN, and its text. An error ends the connection.
	Event(f *line.Frame, text []byte) error
	// Ping is called for a PING of the other broker. Pong answers it.
	Ping()
	// Ended is called once, when the connection has ended.
	Ended(reason error)
}

// Relay is a connection on behalf of one client. It is safe for concurrent use.
type Relay struct {
	nc     net.Conn
	to     Target
	client Client
	task   sync.WaitGroup

	mu      iolock.Mutex
	answers []func(frame []byte, err error) // of the commands without an answer, in their order
	ended   error
}

const (
	dialTime  = 3 * time.Second
	writeTime = 10 * time.Second
	// lineMax is the length of the longest line, such as INFO or an event.
	lineMax = 64 << 10
)

// Target is the broker that runs the groups.
type Target struct {
	Broker  int32
	Address string
	Moved   <-chan struct{} // closed when the broker has lost that role; a paused broker does not end its connections
}

func (t Target) hasMoved() bool {
	select {
	case <-t.Moved:
		return true
	default:
		return false
	}
}

// open returns the connection of a relay. It gives up when the broker loses its role, because it may be paused.
func open(ctx context.Context, to Target, o Dialer) (net.Conn, error) {
	var watch sync.WaitGroup
	defer watch.Wait()
	ctx, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	watch.Go(func() {
		select {
		case <-to.Moved:
			cancel()
		case <-ctx.Done():
		}
	})
	nc, err := o.Dial(ctx, to)
	switch {
	case err != nil && to.hasMoved():
		err = errMoved
	case err != nil && ctx.Err() != nil:
		err = errSilent
	}
	return nc, err
}

var (
	errMoved  = errors.New("it has lost this role")
	errSilent = errors.New("it does not answer")
)

// Dial connects to a broker on behalf of the owner.
func Dial(ctx context.Context, to Target, o Dialer, c Client) (*Relay, error) {
	nc, err := open(ctx, to, o)
	if err != nil {
		return nil, reasonOf(err)
	}
	r := &Relay{nc: nc, to: to, client: c}
	over := make(chan struct{})
	r.task.Go(func() {
		defer close(over)
		r.read()
	})
	r.task.Go(func() {
		select {
		case <-to.Moved:
			_ = nc.Close() // read reports it
		case <-over:
		}
	})
	failed := make(chan error, 1)
	r.Ask(fmt.Appendf(nil, "CONNECT %s\r\n", o.Connect()), func(frame []byte, err error) {
		if err == nil && len(frame) > 0 && frame[0] == '-' {
			err = fmt.Errorf("it refuses the connection: %s", bytes.TrimSpace(frame))
		}
		failed <- err
	})
	select {
	case err = <-failed:
	case <-time.After(dialTime):
		err = errSilent
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Ask sends a command. answer gets the frame that answers it, or the reason why there is none, in the order of the
// commands and before later events. It must not block.
func (r *Relay) Ask(command []byte, answer func(frame []byte, err error)) {
	r.mu.Lock()
	if r.ended != nil {
		r.mu.Unlock()
		answer(nil, r.ended)
		return
	}
	r.answers = append(r.answers, answer)
	err := r.write(command)
	r.mu.Unlock()
	if err != nil {
		_ = r.nc.Close() // read reports it
	}
}

func (r *Relay) write(text []byte) error {
	if err := r.nc.SetWriteDeadline(time.Now().Add(writeTime)); err != nil {
		return err
	}
	_, err := r.nc.Write(text)
	return err
}

func (r *Relay) hasEnded() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ended != nil || r.to.hasMoved()
}

// Signal sends a line that has no answer, such as PONG.
func (r *Relay) Signal(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended == nil && r.write([]byte(text)) != nil {
		_ = r.nc.Close()
	}
}

// Close ends the connection. Commands without an answer fail.
func (r *Relay) Close() {
	_ = r.nc.Close()
	r.task.Wait()
}

func (r *Relay) read() {
	reason := r.readFrames()
	if r.to.hasMoved() {
		reason = errMoved
	}
	_ = r.nc.Close()
	r.mu.Lock()
	r.ended = reasonOf(reason)
	lost := r.answers
	r.answers = nil
	r.mu.Unlock()
	for _, answer := range lost {
		answer(nil, r.ended)
	}
	r.client.Ended(r.ended)
}

func (r *Relay) readFrames() error {
	p := line.NewFrameParser(line.Limits{ControlLine: lineMax, Payload: record.BatchBytesMax})
	var f line.Frame
	var text []byte
	for {
		for {
			ok, err := p.Next(&f)
			if err != nil {
				return err
			}
			if !ok {
				break
			}
			text = appendFrame(text[:0], &f)
			if err := r.dispatch(&f, text); err != nil {
				return err
			}
		}
		n, err := r.nc.Read(p.Buffer())
		if err != nil {
			return err
		}
		p.Advance(n)
	}
}

// errOutOfStep means that answers cannot be assigned to commands any more.
var errOutOfStep = errors.New("it has answered a command that was not sent")

func (r *Relay) dispatch(f *line.Frame, text []byte) error {
	switch f.Kind {
	case line.FrameInfo, line.FramePong:
	case line.FramePing:
		r.client.Ping()
	case line.FrameMsg, line.FrameHMsg:
		r.client.Record(string(f.SID), text)
	case line.FrameOK, line.FrameErr, line.FrameData:
		r.mu.Lock()
		var answer func([]byte, error)
		if len(r.answers) > 0 {
			answer, r.answers = r.answers[0], r.answers[1:]
		}
		r.mu.Unlock()
		if answer == nil {
			return errOutOfStep
		}
		answer(text, nil)
	case line.FrameAsyncErr:
		if errcode.Code(f.Code) != errcode.ShuttingDown { // the client's own broker stays
			return r.client.Event(f, text)
		}
	default:
		return r.client.Event(f, text)
	}
	return nil
}

// appendFrame appends the text of a frame as the other broker has sent it.
func appendFrame(dst []byte, f *line.Frame) []byte {
	head := line.Head{Subject: f.Subject, SID: f.SID, Reply: f.Reply}
	switch f.Kind {
	case line.FrameMsg:
		dst = line.AppendMsgReply(dst, head, len(f.Payload))
	case line.FrameHMsg:
		dst = append(line.AppendHMsgReply(dst, head, line.Sizes{Header: len(f.Header), Total: len(f.Header) + len(f.Payload)}), f.Header...)
	case line.FrameData:
		return line.AppendData(dst, f.Payload)
	case line.FrameOK:
		return line.AppendOK(dst, string(f.Detail))
	case line.FrameErr:
		return fmt.Appendf(dst, "-ERR %s '%s'\r\n", f.Code, f.Detail)
	case line.FrameAsyncErr:
		if len(f.Code) == 0 {
			return fmt.Appendf(dst, "-ERR '%s'\r\n", f.Detail)
		}
		return fmt.Appendf(dst, "-ERR ASYNC %s '%s'\r\n", f.Code, f.Detail)
	case line.FrameAssign:
		return fmt.Appendf(dst, "ASSIGN %s\r\n", f.Detail)
	case line.FrameRevoke:
		return fmt.Appendf(dst, "REVOKE %s\r\n", f.Detail)
	default:
		return dst
	}
	return line.AppendEnd(append(dst, f.Payload...))
}

// reasonOf returns the part of a connection's error that is of use to clients.
func reasonOf(err error) error {
	var call *os.SyscallError
	switch {
	case errors.Is(err, io.EOF):
		return errors.New("the connection was closed")
	case errors.As(err, &call):
		return call.Err
	}
	return err
}

// Failed returns the error for a client whose command had no answer.
func Failed(err error) *errcode.Error {
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the broker that runs the consumer groups cannot be reached: %v", err), "try again")
}
