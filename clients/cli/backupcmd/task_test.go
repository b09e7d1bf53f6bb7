package backupcmd

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestAlternatingErrorsAreReportedOnce(t *testing.T) {
	warnings := 0
	one := task{shell: &Shell{JSON: new(false), Warn: func(error) { warnings++ }}}
	for range 3 {
		one.warn(errors.New("a/0 is offline"))
		one.warn(errors.New("a/1 is offline"))
	}
	if warnings != 2 {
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
