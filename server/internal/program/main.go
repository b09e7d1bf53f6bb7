//go:build linux || darwin

// Package program is the server's program: its command line, its signals, and the main functions of the shipped plugins.
package program

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/mattn/go-isatty"

	"github.com/trunkline-mq/trunkline/internal/buildinfo"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/hangup"
	"github.com/trunkline-mq/trunkline/server/internal/program/startgc"
	"github.com/trunkline-mq/trunkline/server/internal/program/termlog"
)

// Exit codes of the server. docs/reference/configuration.md lists them.
const (
	exitOK     = 0
	exitFailed = 1 // port, lock, permissions, disk format
	exitUsage  = 2 // flags or configuration
)

// version is the version of the program and of its plugins.
var version = buildinfo.Version("")

// startTime is longer than a usual start.
const startTime = 250 * time.Millisecond

// Main runs the program and ends the process. The linker may have set a version.
func Main(linked string) {
	version = buildinfo.Version(linked)
	tlsconf.FollowVariables()
	time.AfterFunc(startTime, startgc.End)
	os.Exit(run(os.Args[1:], os.Environ(), os.Stderr))
}

func run(args, env []string, stderr io.Writer) int {
	if len(args) > 0 && (args[0] == "plugin" || args[0] == "config") {
		hangup.Default()
	}
	if len(args) > 0 && args[0] == "plugin" {
		return pluginCommand(args[1:], os.Stdout, stderr)
	}
	if len(args) > 0 && args[0] == "bridge" {
		hangup.Default()
		return runBridges(args[1:], env, stderr)
	}
	if len(args) > 0 && args[0] == "config" {
		return showConfig(args[1:], env, os.Stdout, stderr)
	}
	if len(args) > 0 && args[0] == "mirror" {
		hangup.Default()
		return checkMirrors(args[1:], env, os.Stdout, stderr)
	}
	if len(args) > 0 && args[0] == "health" {
		hangup.Default()
		return checkHealth(args[1:], env, os.Stdout, stderr)
	}
	cfg, source, err := config.Open(args, env)
	if errors.Is(err, config.ErrHelp) {
		_, _ = fmt.Fprint(os.Stdout, config.Usage())
		return exitOK
	}
	if errors.Is(err, config.ErrVersion) {
		_, _ = fmt.Fprintln(os.Stdout, "trunkline-server", version)
		return exitOK
	}
	if err != nil {
		return refuse(err, stderr)
	}
	if err := prepare(&cfg, stderr); err != nil {
		return refuse(err, stderr)
	}
	if err := checkRisks(&cfg); err != nil {
		return refuse(err, stderr)
	}
	printWarnings(cfg.Warnings, stderr)
	if cfg.Test {
		from := "no file, the defaults"
		if cfg.File != "" {
			from = cfg.File
		}
		_, _ = fmt.Fprintf(stderr, "configuration is valid (%s)\n", from)
		return exitOK
	}
	// Without this, the server would end with its first log line after the reader of its log has closed the pipe.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	out := termlog.NewLines(stderr)
	defer out.Close(logPatience)
	p := program{cfg: cfg, source: source, level: new(slog.LevelVar), stderr: out, hups: hangup.Signals, stops: make(chan os.Signal, 2)}
	p.level.Set(cfg.Log.Level)
	p.log = newLogger(cfg.Log.Format, p.level, isTerminal(stderr), out)
	out.Report(func(dropped int) {
		p.log.Warn("log lines were dropped: the program or disk that takes them did not keep up", "lines", dropped)
	})
	if cfg.File != "" {
		p.log.Info("configuration read", "file", cfg.File)
	}
	err = p.serve()
	if _, isRefused := errors.AsType[*config.Error](err); isRefused {
		return refuse(err, out)
	}
	if err != nil {
		_, _ = fmt.Fprintf(out, "trunkline-server: %v\n", err)
		return exitFailed
	}
	return exitOK
}

// logPatience is how long a server that ends waits for the reader of its log.
const logPatience = time.Second

// refuse prints every fault of the command line or configuration.
func refuse(err error, stderr io.Writer) int {
	faults := []string{err.Error()}
	if e, ok := errors.AsType[*config.Error](err); ok {
		faults = e.Faults
	}
	for _, fault := range faults {
		_, _ = fmt.Fprintf(stderr, "trunkline-server: %s\n", fault)
	}
	return exitUsage
}

// showConfig prints the configuration that a server with the same flags would have.
func showConfig(args, env []string, stdout, stderr io.Writer) int {
	if len(args) == 0 || args[0] != "show" {
		_, _ = fmt.Fprintln(stderr, "usage: trunkline-server config show [--origin] [flags of the server]")
		return exitUsage
	}
	origin := slices.Contains(args, "--origin")
	text, err := config.Show(slices.DeleteFunc(args[1:], func(s string) bool { return s == "--origin" }), env, origin)
	if err != nil {
		return refuse(err, stderr)
	}
	if _, err := io.WriteString(stdout, text); err != nil {
		_, _ = fmt.Fprintf(stderr, "trunkline-server: %v\n", err)
		return exitFailed
	}
	return exitOK
}

// newLogger logs for people on a terminal, and for programs everywhere else, unless the configuration names a format.
func newLogger(format string, level slog.Leveler, person bool, w io.Writer) *slog.Logger {
	if format == "auto" {
		format = "json"
		if person {
			format = "console"
		}
	}
	switch format {
	case "console":
		return slog.New(termlog.New(w, level, person && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"))
	case "text":
		return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level, ReplaceAttr: utc}))
	}
	return slog.New(slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level, ReplaceAttr: utc}))
}

// utc makes the time of a record one that can be compared with those of other machines.
func utc(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && a.Key == slog.TimeKey {
		a.Value = slog.StringValue(a.Value.Time().UTC().Format(line.TimeLayout))
	}
	return a
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && isatty.IsTerminal(f.Fd())
}

func printWarnings(warnings []string, stderr io.Writer) {
	for _, w := range warnings {
		_, _ = fmt.Fprintf(stderr, "trunkline-server: warning: %s\n", w)
	}
}
