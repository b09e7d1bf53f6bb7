package program

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/clients/cli/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/profile"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// usageError is a command line that cannot be carried out.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usage(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// connectError is a connection that was not made, whatever the reason.
type connectError struct{ err error }

func (e *connectError) Error() string { return e.err.Error() }
func (e *connectError) Unwrap() error { return e.err }

// outputError means that standard output cannot be written.
type outputError struct{ err error }

func (e *outputError) Error() string { return "write standard output: " + e.err.Error() }
func (e *outputError) Unwrap() error { return e.err }

// errUnhealthy means that a check failed; the details were printed.
var errUnhealthy = errors.New("something is wrong")

// failure is an error as --json prints it, under the key error.
type failure struct {
	Code      errcode.Code `json:"code,omitempty"` // the protocol's code; empty if the error did not come from the server
	Text      string       `json:"text"`
	Cause     string       `json:"cause,omitempty"`
	Fix       string       `json:"fix,omitempty"`
	Retriable bool         `json:"retriable,omitempty"`
	Outcome   string       `json:"outcome,omitempty"` // "unknown": a record may be in the log all the same
	Exit      int          `json:"exit,omitempty"`    // the program's exit code; 0 if it continues
}

// explain splits an error into what happened, its cause, and what to do.
func explain(err error) failure {
	f := failure{Text: err.Error()}
	if errors.Is(err, trunkline.ErrOutcomeUnknown) {
		f.Outcome = "unknown"
	}
	if local, ok := errors.AsType[*errcode.Error](err); ok {
		f.Code, f.Text, f.Fix = local.Code, strings.Replace(f.Text, local.Error(), local.What, 1), local.Hint
	}
	server, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok {
		return f
	}
	f.Code, f.Text, f.Fix, f.Retriable = server.Code, strings.Replace(f.Text, server.Error(), server.What(), 1), fix(server), server.Retriable()
	if !errors.Is(err, trunkline.ErrInvalid) && !errors.Is(err, trunkline.ErrExists) { // for these, the text already names the cause
		f.Cause = server.Cause()
	}
	return f
}

// report prints the error with which the program ends. For a server's error it adds the cause and what to do.
func (a *app) report(err error, exit int) {
	server, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok || a.json {
		a.complain(err, exit)
		return
	}
	said := strings.Replace(err.Error(), server.Text, server.What(), 1) // what to do is on a line of its own
	fmt.Fprintf(a.streams.err, "%s %s\n", a.paint(a.streams.err, red, "trunkline:"), said)
	f := explain(err)
	for _, row := range [][2]string{{"cause", f.Cause}, {"fix", f.Fix}} {
		if row[1] != "" {
			fmt.Fprintf(a.streams.err, "%s: %s\n", row[0], row[1])
		}
	}
}

// complain prints an error in one line. exit is 0 if the program continues.
func (a *app) complain(err error, exit int) {
	if !a.json {
		prefix := "trunkline:"
		if exit != 0 && exit != exitInterrupted {
			prefix = a.paint(a.streams.err, red, prefix)
		}
		fmt.Fprintf(a.streams.err, "%s %v\n", prefix, err)
		return
	}
	f := explain(err)
	f.Exit = exit
	_ = encodeTo(a.streams.err, map[string]failure{"error": f}) // standard error is closed
}

// fix returns what to do about a server's error: the server's own advice, or else the advice for the code.
func fix(e *trunkline.ServerError) string {
	if e.Code == errcode.GroupActive {
		return fixActive
	}
	hint := e.Hint()
	if hint == "" || inVerbs(e.Code) && e.Fix() != "" {
		return e.Fix()
	}
	return hint
}

// fixActive is the advice for a group that has members, in the words of this program.
const fixActive = "stop the members, or add --force"

// inVerbs reports whether the server's advice on a code names verbs of the protocol, where this program has commands.
func inVerbs(c errcode.Code) bool {
	switch c {
	case errcode.UnknownTopic, errcode.UnknownPartition, errcode.UnknownGroup, errcode.UnknownPlugin, errcode.UnknownBridge, errcode.PluginNotReplaced, errcode.MetadataUnavailable:
		return true
	}
	return false
}

// The exit codes of failures.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitUnconnected = 3
	exitNotAllowed  = 4
	exitNotFound    = 5
	exitUnhealthy   = 10
	exitInterrupted = 130
	exitClosed      = 128 + int(syscall.SIGPIPE)
)

// exitCode is the same for the same mistake, whether it was found out here or by the server.
func exitCode(err error) int {
	_, wrong := errors.AsType[*usageError](err)
	_, unconnected := errors.AsType[*connectError](err)
	_, noCode := errors.AsType[*noCodeError](err)
	_, closed := errors.AsType[*outputError](err)
	server, answered := errors.AsType[*trunkline.ServerError](err)
	switch {
	case closed && platform.IsClosedPipe(err):
		return exitClosed
	case wrong:
		return exitUsage
	case errors.Is(err, errUnhealthy):
		return exitUnhealthy
	case errors.Is(err, trunkline.ErrNotAllowed):
		return exitNotAllowed
	case unconnected:
		return exitUnconnected
	case answered && strings.HasPrefix(string(server.Code), "UNKNOWN_"), errors.Is(err, errcode.Of(errcode.UnknownTopic)), errors.Is(err, profile.ErrUnknown), noCode:
		return exitNotFound
	case errors.Is(err, trunkline.ErrInvalid):
		return exitUsage
	}
	return exitFailed
}
