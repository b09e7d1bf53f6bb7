package host

import (
	"bytes"
	"log/slog"
	"os"
	"testing"
	"time"
)

// onLine is a log that calls a function for each line that contains a text.
type onLine struct {
	text string
	call func()
}

func (w onLine) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(w.text)) {
		w.call()
	}
	return len(line), nil
}

func TestStartWaitsForSlowPluginAndLogsIt(t *testing.T) {
	t.Parallel()
	const usualStart, slowdown = time.Second, 50
	if limit := (Options{}).withDefaults().StartTimeout; limit < slowdown*usualStart {
		t.Errorf("the default limit of %v is too short for a slow machine", limit)
	}
	held, release, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	spec := specOf("held", shortDir(t))
	spec.Files = func() ([]*os.File, error) { return []*os.File{held}, nil }
	log := onLine{`"waiting for a plugin to start" kind=partitioner name=probe`, func() { _ = release.Close() }}
	start(t, spec, Options{StartTimeout: 10 * time.Second, Logger: slog.New(slog.NewTextHandler(log, nil))})
}
