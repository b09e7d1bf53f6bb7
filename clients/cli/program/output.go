package program

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync"
	"text/tabwriter"

	"github.com/trunkline-mq/trunkline/clients/cli/platform"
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

func (a *app) printJSON(v any) error { return encodeTo(a.out, v) }

func encodeTo(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// note prints to standard error after flushing standard output.
func (a *app) note(format string, args ...any) {
	a.out.Flush() // its error stays in the writer and is reported at the end
	fmt.Fprintf(a.streams.err, format+"\n", args...)
}

// warn prints an error after which the command continues, after flushing standard output.
func (a *app) warn(err error) {
	a.out.Flush() // as in note
	a.complain(err, 0)
}

// table prints columns for people.
type table struct{ w *tabwriter.Writer }

func (a *app) table() table { return table{tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)} }

func (t table) row(cells ...string) { fmt.Fprintln(t.w, strings.Join(cells, "\t")) }

func (t table) flush() error { return t.w.Flush() }

// terminal reports whether a stream is one.
func (a *app) terminal(stream any) bool {
	f, ok := fileOf(stream)
	return ok && platform.IsTerminal(f)
}

// fileOf returns the file that a stream is, if it is one.
func fileOf(stream any) (*os.File, bool) {
	if w, ok := stream.(*lockedWriter); ok {
		stream = w.Writer
	}
	f, ok := stream.(*os.File)
	return f, ok
}

// The colours that are used, as terminals take them.
const (
	red    = "\x1b[31m"
	green  = "\x1b[32m"
	yellow = "\x1b[33m"
	plain  = "\x1b[0m"
)

// paint colours text for a stream that is a terminal, unless NO_COLOR or a dumb terminal says otherwise.
func (a *app) paint(stream any, colour, text string) string {
	f, ok := fileOf(stream)
	if !ok || a.env("NO_COLOR") != "" || a.env("TERM") == "dumb" || !platform.TakesColour(f) {
		return text
	}
	return colour + text + plain
}

// confirm asks on a terminal before a destructive action. Without a terminal, the command itself is the confirmation.
func (a *app) confirm(ctx context.Context, yes bool, question string) error {
	if yes || !a.terminal(a.in) || !a.terminal(a.streams.err) {
		return nil
	}
	a.out.Flush()
	fmt.Fprintf(a.streams.err, "%s [y/N] ", question)
	answer, err := bufio.NewReader(waiting(ctx, a.in)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the answer: %w", err)
	}
	if s := strings.ToLower(strings.TrimSpace(answer)); s != "y" && s != "yes" {
		return errors.New("not confirmed; nothing was changed")
	}
	return nil
}
