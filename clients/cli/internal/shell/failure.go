package shell

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// usageError is a command line that cannot be carried out.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// AsUsage marks an error as one of the command line.
func AsUsage(err error) error { return &usageError{err} }

// Usage returns an error of the command line.
func Usage(format string, args ...any) error { return AsUsage(fmt.Errorf(format, args...)) }

// connectError is a connection that was not made, whatever the reason.
type connectError struct{ err error }

func (e *connectError) Error() string { return e.err.Error() }
func (e *connectError) Unwrap() error { return e.err }

// AsUnconnected marks the error of a connection that Dial has not made.
func AsUnconnected(err error) error {
	if errors.Is(err, trunkline.ErrInvalid) {
		return AsUsage(err)
	}
	return &connectError{fmt.Errorf("%w%s", err, SilentAdvice(err))}
}

// outputError means that standard output cannot be written.
type outputError struct{ err error }

func (e *outputError) Error() string { return "write standard output: " + e.err.Error() }
func (e *outputError) Unwrap() error { return e.err }

// ErrUnhealthy means that a check failed; the details were printed.
var ErrUnhealthy = errors.New("something is wrong")

// failure is an error as --json prints it, under the key error.
type failure struct {
	Code        errcode.Code `json:"code,omitempty"` // the protocol's code; empty if the error did not come from the server
	Text        string       `json:"text"`
	Cause       string       `json:"cause,omitempty"`
	Fix         string       `json:"fix,omitempty"`
	Retriable   bool         `json:"retriable,omitempty"`
	Outcome     string       `json:"outcome,omitempty"`     // "unknown": a record may be in the log all the same
	Transaction string       `json:"transaction,omitempty"` // whose outcome is unknown
	Serial      int64        `json:"serial,omitempty"`
	Exit        int          `json:"exit,omitempty"` // the program's exit code; 0 if it continues
}

// explain splits an error into what happened, its cause, and what to do.
func explain(err error) failure {
	f := failure{Text: err.Error()}
	if errors.Is(err, trunkline.ErrOutcomeUnknown) {
		f.Outcome = "unknown"
	}
	if unknown, ok := errors.AsType[*trunkline.UnknownOutcomeError](err); ok {
		f.Transaction = unknown.ID
		f.Serial = unknown.Serial
	}
	if local, ok := errors.AsType[*errcode.Error](err); ok {
		f.Code = local.Code
		f.Text = strings.Replace(f.Text, local.Error(), local.What, 1)
		f.Fix = local.Hint
	}
	server, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok {
		return f
	}
	f.Code = server.Code
	f.Text = strings.Replace(f.Text, server.Error(), server.What(), 1)
	f.Fix = Fix(server)
	f.Retriable = server.Retriable()
	namesCause := errors.Is(err, trunkline.ErrInvalid) || errors.Is(err, trunkline.ErrExists) || hasOwnAdvice(server)
	if !namesCause {
		f.Cause = server.Cause()
	}
	return f
}

// report prints the error with which the program ends. For a server's error it adds the cause and what to do.
func (sh *Shell) report(err error, exit int) {
	server, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok || sh.JSON {
		sh.Complain(err, exit)
		return
	}
	said := strings.Replace(err.Error(), server.Text, server.What(), 1) // what to do is on a line of its own
	fmt.Fprintf(sh.Stderr, "%s %s\n", sh.Paint(sh.Stderr, Red, "trunkline:"), said)
	f := explain(err)
	for _, row := range [][2]string{{"cause", f.Cause}, {"fix", f.Fix}} {
		if row[1] != "" {
			fmt.Fprintf(sh.Stderr, "%s: %s\n", row[0], row[1])
		}
	}
}

// Complain prints an error in one line. exit is 0 if the program continues.
func (sh *Shell) Complain(err error, exit int) {
	if !sh.JSON {
		prefix := "trunkline:"
		if exit != 0 && exit != ExitInterrupted {
			prefix = sh.Paint(sh.Stderr, Red, prefix)
		}
		fmt.Fprintf(sh.Stderr, "%s %v\n", prefix, err)
		return
	}
	f := explain(err)
	f.Exit = exit
	_ = EncodeJSON(sh.Stderr, map[string]failure{"error": f}) // standard error is closed
}

// Fix returns what to do about a server's error: the server's own advice, or else the advice for the code.
func Fix(e *trunkline.ServerError) string {
	if e.Code == errcode.GroupActive {
		if strings.Contains(e.Hint(), "transaction") { // the group has no members
			return strings.Replace(e.Hint(), "force=true", "--force", 1)
		}
		return FixActive
	}
	hint := strings.Replace(e.Hint(), "accept that loss, add force=true", "accept that loss, add --force", 1)
	if hasOwnAdvice(e) {
		return hint
	}
	if hint == "" || inVerbs(e.Code) && e.Fix() != "" {
		return e.Fix()
	}
	return hint
}

// hasOwnAdvice reports whether the usual cause and advice for an error's code would mislead.
func hasOwnAdvice(e *trunkline.ServerError) bool {
	isAboutBucket := e.Code == errcode.UnknownTopic && strings.HasPrefix(e.Hint(), "trunkline tier ")
	isAboutMirror := e.Code == errcode.UnknownTopic && strings.HasPrefix(e.Hint(), "trunkline mirror ")
	return isAboutBucket || isAboutMirror || e.Hint() == setting.FixDefaultReplicas
}

// FixActive is the advice for a group that has members, in the words of this program.
const FixActive = "stop the members, or add --force"

// inVerbs reports whether the server's advice on a code names verbs of the protocol, where this program has commands.
func inVerbs(c errcode.Code) bool {
	switch c {
	case errcode.UnknownTopic, errcode.UnknownPartition, errcode.UnknownGroup, errcode.UnknownPlugin, errcode.UnknownBridge, errcode.UnknownMirror,
		errcode.PluginNotReplaced, errcode.MetadataUnavailable:
		return true
	}
	return false
}

// The exit codes of failures.
const (
	ExitFailed      = 1
	ExitUsage       = 2
	ExitUnconnected = 3
	ExitNotAllowed  = 4
	ExitNotFound    = 5
	ExitUnknown     = 6 // a transaction may be committed or not
	ExitUnhealthy   = 10
	ExitInterrupted = 130
	ExitClosed      = 128 + int(syscall.SIGPIPE)
)

// exitCode is the same for the same mistake, whether it was found out here or by the server.
func exitCode(err error) int {
	_, wrong := errors.AsType[*usageError](err)
	_, unconnected := errors.AsType[*connectError](err)
	_, noCode := errors.AsType[*NoCodeError](err)
	_, closed := errors.AsType[*outputError](err)
	server, answered := errors.AsType[*trunkline.ServerError](err)
	_, isUnknown := errors.AsType[*trunkline.UnknownOutcomeError](err)
	switch {
	case isUnknown:
		return ExitUnknown
	case closed && platform.IsClosedPipe(err):
		return ExitClosed
	case wrong:
		return ExitUsage
	case errors.Is(err, ErrUnhealthy):
		return ExitUnhealthy
	case errors.Is(err, trunkline.ErrNotAllowed):
		return ExitNotAllowed
	case unconnected:
		return ExitUnconnected
	case answered && strings.HasPrefix(string(server.Code), "UNKNOWN_"),
		errors.Is(err, errcode.Of(errcode.UnknownTopic)), errors.Is(err, profile.ErrUnknown), noCode:
		return ExitNotFound
	case errors.Is(err, errcode.Of(errcode.UnknownKey)):
		return ExitNotFound
	case errors.Is(err, trunkline.ErrInvalid):
		return ExitUsage
	}
	return ExitFailed
}

// NoCodeError is a word that is no code.
type NoCodeError struct{ Code string }

func (e *NoCodeError) Error() string { return fmt.Sprintf("there is no error code %q", e.Code) }
