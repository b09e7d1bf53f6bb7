package backupcmd

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func TestAlternatingErrorsAreReportedOnce(t *testing.T) {
	var stderr strings.Builder
	one := task{shell: shell.New(shell.Streams{Stderr: &stderr, Env: func(string) string { return "" }})}
	for range 3 {
		one.warn(errors.New("a/0 is offline"))
		one.warn(errors.New("a/1 is offline"))
	}
	if warnings := strings.Count(stderr.String(), "is offline"); warnings != 2 {
		t.Errorf("%d warnings", warnings)
	}
}

func TestProgressFitsNarrowTerminal(t *testing.T) {
	var screen strings.Builder
	one := task{terminal: &screen, started: time.Now().Add(-time.Second)}
	one.advance(1, 1, 100)
	one.clearLine()
	if lines := strings.Split(screen.String(), "\r"); len(lines) != 4 || len(lines[1]) > 40 || lines[2] != strings.Repeat(" ", len(lines[1])) {
		t.Errorf("the terminal gets %q", lines)
	}
}

func TestRequestThatWasNotSentIsRetried(t *testing.T) {
	if !isTransient(&trunkline.LinkError{Err: io.EOF}) {
		t.Error("no retry after the server has closed the connection")
	}
	if isTransient(&trunkline.LinkError{Err: trunkline.ErrClosed}) {
		t.Error("a retry with a closed client")
	}
}
