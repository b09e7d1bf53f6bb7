package peer

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
)

// The kinds of RequestError.
var (
	// ErrAway means that the request was not sent, because there is no connection.
	ErrAway = errors.New("the broker cannot be reached")
	// ErrBroken means that the connection has ended, or that there was no answer in time. The request may have been
	// carried out.
	ErrBroken = errors.New("the broker has not answered")
)

// RequestError reports why a request has no answer. Its text is for clients.
type RequestError struct {
	Broker int32
	Kind   error // ErrAway or ErrBroken
	Reason error // of the connection
}

func (e *RequestError) Error() string {
	if e.Kind == ErrAway {
		return fmt.Sprintf("broker %d cannot be reached: %v", e.Broker, e.Reason)
	}
	return fmt.Sprintf("broker %d has not answered: %v", e.Broker, e.Reason)
}

func (e *RequestError) Unwrap() []error { return []error{e.Kind, e.Reason} }

// vacantError is the error of a connection to an address at which no server listens.
type vacantError struct{ error }

func (e vacantError) Unwrap() error { return e.error }

// markVacant marks an error that has occurred before the first byte of the other side. A server always sends a line. A
// proxy in front of a dead one accepts the connection and closes it, as does a process that is ending.
func markVacant(err error) error {
	for _, cause := range []error{syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EPIPE, io.EOF} {
		if errors.Is(err, cause) {
			return vacantError{err}
		}
	}
	return err
}

// Reasons for the end of a connection.
var (
	errNew      = errors.New("this broker has not connected to it yet")
	errLeaving  = errors.New("it is shutting down")
	errClosing  = errors.New("this broker is shutting down")
	errUnlisted = errors.New("it has left the cluster, or has another address")
	errReplaced = errors.New("it has connected again")
	errClosed   = errors.New("the connection was closed")
	errSilent   = errors.New("it does not respond")
	errLate     = errors.New("the request has timed out")
)

// reasonOf returns the part of a connection's error that is of use to clients. The rest, such as addresses, is logged.
func reasonOf(err error) error {
	var timeout net.Error
	var call *os.SyscallError
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errClosed
	case errors.As(err, &timeout) && timeout.Timeout():
		return errSilent
	case errors.As(err, &call):
		return call.Err
	}
	return err
}
