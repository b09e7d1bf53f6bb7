package shell

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
)

// output marks errors of standard output, because a socket can return the same ones.
type output struct{ io.Writer }

func (o output) Write(b []byte) (int, error) {
	n, err := o.Writer.Write(b)
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = path.Err
	}
	if err != nil {
		err = &outputError{err}
	}
	return n, err
}

// lockedWriter may be written to from several goroutines.
type lockedWriter struct {
	mu sync.Mutex
	io.Writer
}

func (w *lockedWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.Writer.Write(b)
}

// PrintJSON prints a value as one line.
func (sh *Shell) PrintJSON(v any) error { return EncodeJSON(sh.Out, v) }

// EncodeJSON writes a value as one line, without escaping HTML.
func EncodeJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// Note prints to standard error after flushing standard output.
func (sh *Shell) Note(format string, args ...any) {
	sh.Out.Flush() // its error stays in the writer and is reported at the end
	fmt.Fprintf(sh.Stderr, format+"\n", args...)
}

// Warn prints an error after which the command continues, after flushing standard output.
func (sh *Shell) Warn(err error) {
	sh.Out.Flush() // as in note
	sh.Complain(err, 0)
}

// Printer returns a printer for standard output. A write error stays in Out, and is reported when the command ends.
func (sh *Shell) Printer() table.Printer { return table.Printer{Out: sh.Out} }

// Table begins a table on standard output.
func (sh *Shell) Table() *table.Table { return table.New(sh.Out) }

// IsTerminal reports whether a stream is one.
func (sh *Shell) IsTerminal(stream any) bool {
	f, ok := FileOf(stream)
	return ok && platform.IsTerminal(f)
}

// FileOf returns the file that a stream is, if it is one.
func FileOf(stream any) (*os.File, bool) {
	if w, ok := stream.(*lockedWriter); ok {
		stream = w.Writer
	}
	f, ok := stream.(*os.File)
	return f, ok
}

// The colours that are used, as terminals take them.
const (
	Red    = "\x1b[31m"
	Green  = "\x1b[32m"
	Yellow = "\x1b[33m"
	plain  = "\x1b[0m"
)

// Paint colours text for a stream that is a terminal, unless NO_COLOR or a dumb terminal says otherwise.
func (sh *Shell) Paint(stream any, colour, text string) string {
	f, ok := FileOf(stream)
	if !ok || sh.Env("NO_COLOR") != "" || sh.Env("TERM") == "dumb" || !platform.TakesColour(f) {
		return text
	}
	return colour + text + plain
}

// DurabilityClause lists the durabilities of acknowledged records as " (disk)", or returns "".
func DurabilityClause(durability map[string]int) string {
	if len(durability) == 0 {
		return ""
	}
	return " (" + strings.Join(slices.Sorted(maps.Keys(durability)), ", ") + ")"
}
