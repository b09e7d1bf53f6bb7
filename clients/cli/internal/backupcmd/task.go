package backupcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// task is what both commands share: requests, retries, progress and the result.
type task struct {
	shell    *shell.Shell
	wait     time.Duration
	started  time.Time
	terminal io.Writer // nil: no progress is shown

	mu          sync.Mutex // guards the rest while there are workers
	summary     summary
	noted       map[string]bool // the texts in summary.Notes that note has added
	done, total int64           // offsets
	shown       time.Time
	width       int      // of the longest line of progress; more padding would wrap in a narrow terminal
	warned      []string // the newest errors that were retried
}

func (t *task) declareWait(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&t.wait, "wait", time.Minute, "how long to wait for a server or partition that is offline, or for a transaction")
}

func (t *task) start(s *shell.Shell, dir string) {
	t.shell, t.started, t.summary.Directory = s, time.Now(), dir
	if !s.JSON {
		t.terminal = s.ProgressStream()
	}
}

// note adds a remark to the result, once.
func (t *task) note(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.noted == nil {
		t.noted = make(map[string]bool)
	}
	if text := fmt.Sprintf(format, args...); !t.noted[text] {
		t.noted[text] = true
		t.summary.Notes = append(t.summary.Notes, text)
	}
}

// progressPause is the least time between two updates of the line of progress.
const progressPause = 200 * time.Millisecond

// advance counts copied data, and shows the progress.
func (t *task) advance(offsets, records, bytes int64) {
	t.mu.Lock()
	t.done, t.summary.Records, t.summary.Bytes = t.done+offsets, t.summary.Records+records, t.summary.Bytes+bytes
	line := ""
	if t.terminal != nil && time.Since(t.shown) > progressPause {
		t.shown = time.Now()
		line = fmt.Sprintf("%3.0f%%  %s  %s  %s/s", 100*min(float64(t.done)/float64(max(t.total, 1)), 1), count(t.summary.Records, "record"),
			size(t.summary.Bytes), size(int64(float64(t.summary.Bytes)/time.Since(t.started).Seconds())))
	}
	t.width = max(t.width, len(line))
	width := t.width
	t.mu.Unlock()
	if line != "" {
		fmt.Fprintf(t.terminal, "\r%-*s", width, line)
	}
}

func (t *task) clearLine() {
	t.mu.Lock()
	width := t.width
	t.mu.Unlock()
	if width > 0 {
		fmt.Fprintf(t.terminal, "\r%*s\r", width, "")
	}
}

// errChanged means that the server's data are no longer those that a step began with.
var errChanged = errors.New("it has changed meanwhile")

// isTransient reports whether a new attempt may succeed.
func isTransient(err error) bool {
	if refusal, ok := errors.AsType[*trunkline.ServerError](err); ok {
		return refusal.Retriable() || refusal.OutcomeUnknown() || refusal.Code == errcode.OffsetOutOfRange
	}
	if _, cut := errors.AsType[*trunkline.LinkError](err); cut && !errors.Is(err, trunkline.ErrClosed) {
		return true
	}
	return errors.Is(err, errChanged) || errors.Is(err, trunkline.ErrUnavailable) ||
		errors.Is(err, trunkline.ErrOutcomeUnknown) || errors.Is(err, context.DeadlineExceeded)
}

const (
	retryPause = 500 * time.Millisecond
	// extensionsMax limits how often progress restarts the wait. Under load, each attempt finds something to copy.
	extensionsMax = 100
)

// retry repeats a step after transient errors, until it has not made progress for the time of --wait.
func (t *task) retry(ctx context.Context, step func() (progressed bool, _ error)) error {
	for since, extensions := time.Now(), 0; ; {
		progressed, err := step()
		if err == nil || ctx.Err() != nil || !isTransient(err) {
			return err
		}
		if progressed && extensions < extensionsMax {
			since, extensions = time.Now(), extensions+1
		}
		if time.Since(since) >= t.wait {
			return err
		}
		t.warn(err)
		if err := backoff.Sleep(ctx, retryPause); err != nil {
			return err
		}
	}
}

// warn reports an error before a retry, unless it has recently done so.
func (t *task) warn(err error) {
	t.mu.Lock()
	repeated := slices.Contains(t.warned, err.Error())
	if !repeated {
		t.warned = append(t.warned[max(0, len(t.warned)-2*connectionsMax):], err.Error())
	}
	t.mu.Unlock()
	if !repeated && !t.shell.JSON {
		t.clearLine()
		printing.Lock()
		defer printing.Unlock()
		t.shell.Warn(fmt.Errorf("trying again: %w", err))
	}
}

// printing is held during Shell.Warn, which flushes standard output.
var printing sync.Mutex

// ask sends a request, and decodes its answer unless into is nil.
func (t *task) ask(ctx context.Context, c *trunkline.Client, request string, payload []byte, into any) error {
	ctx, cancel := context.WithTimeout(ctx, t.wait)
	defer cancel()
	data, err := c.Command(ctx, request, payload)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the server at %s has not answered for %s: %w", c.Address(), t.wait, err)
	case err != nil || into == nil:
		return err
	case len(data) == 0:
		return fmt.Errorf("read the answer to %s: %w", request, errNoData)
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("read the answer to %s: %w", request, err)
	}
	return nil
}

var errNoData = errors.New("it has no data")
