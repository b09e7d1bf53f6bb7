// Package program is the program of the command line client.
package program

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/backupcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/bridgecmd"
	"github.com/trunkline-mq/trunkline/clients/cli/clustercmd"
	"github.com/trunkline-mq/trunkline/clients/cli/logcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/plugincmd"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/buildinfo"
)

// version is the version that the program prints.
var version = buildinfo.Version("")

// Main runs the program and ends the process. The linker may have set a version.
func Main(linked string) {
	version = buildinfo.Version(linked)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	context.AfterFunc(ctx, stop) // a second Ctrl-C kills
	// With this, a closed pipe is a write error and does not end the process, so the number of acknowledged records can
	// still be printed. Ignoring the signal instead would affect programs that are started.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	code := run(ctx, os.Args[1:], streams{in: os.Stdin, out: os.Stdout, err: os.Stderr, env: os.Getenv})
	stop()
	os.Exit(code)
}

// versionJSON is the protocol's JSON form of a version.
type versionJSON struct {
	Version  string `json:"version"`
	Commit   string `json:"commit"`
	Go       string `json:"go"`
	Protocol int    `json:"protocol"`
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print this program's version", Args: argCount(0, 0),
		RunE: func(*cobra.Command, []string) error { return a.printVersion() },
	}
}

func (a *app) printVersion() error {
	a.started = true
	v := versionJSON{Version: version, Commit: buildinfo.Commit(), Go: runtime.Version(), Protocol: trunkline.ProtocolVersion}
	if a.json {
		return a.printJSON(v)
	}
	_, err := fmt.Fprintf(a.out, "trunkline %s (commit %s, %s, protocol %d)\n", v.Version, v.Commit, v.Go, v.Protocol)
	return err
}

// logCommand groups the commands that work on a partition's directory without a server.
func (a *app) logCommand() *cobra.Command {
	cmd := a.group("log", "Inspect, check, export and repair a partition's files")
	cmd.Long = "Work on a partition's directory, <topic>-<partition>, without a server. Stop the server first: the end of a log\n" +
		"that is being written looks damaged."
	shell := &logcmd.Shell{
		Out: a.out, JSON: &a.json, Begin: func() { a.started = true }, Args: argCount, Usage: usage, PrintJSON: a.printJSON, Note: a.note, Warn: a.warn,
	}
	cmd.AddCommand(shell.Commands()...)
	return cmd
}

// pluginCommand groups the commands for plugins.
func (a *app) pluginCommand() *cobra.Command {
	cmd := a.group("plugin", "List, restart, create, test and install plugins")
	shell := &plugincmd.Shell{
		Out: a.out, JSON: &a.json, Args: argCount, Connected: a.connected, PrintJSON: a.printJSON, Usage: usage, Begin: func() { a.started = true },
		Note: a.note, Warn: a.warn, Complete: a.completeNames, AsksJSON: asksJSON,
	}
	cmd.AddCommand(shell.Commands()...)
	return cmd
}

// bridgeCommand groups the commands that show bridges.
func (a *app) bridgeCommand() *cobra.Command {
	cmd := a.group("bridge", "Show the bridges to NATS servers")
	cmd.Long = "Show the bridges to NATS servers. The server's configuration lists them under bridges."
	shell := &bridgecmd.Shell{Out: a.out, JSON: &a.json, Args: argCount, Connected: a.connected, PrintJSON: a.printJSON, Complete: a.completeNames}
	cmd.AddCommand(shell.Commands()...)
	return cmd
}

// clusterCommand groups the commands for clusters.
func (a *app) clusterCommand() *cobra.Command {
	cmd := a.group("cluster", "Show a cluster, elect a leader, or run a cluster on this machine")
	shell := &clustercmd.Shell{
		Out: a.out, JSON: &a.json, Args: argCount, Connected: a.connected, PrintJSON: a.printJSON, Usage: usage, Begin: func() { a.started = true },
		Note: a.note, FindServer: plugincmd.FindServer, Env: a.env, Complete: a.completeNames, Confirm: a.confirm,
		Dial: func(ctx context.Context) (*trunkline.Client, error) {
			return dial(ctx, a.target, trunkline.WithoutRetry())
		},
		Terminal: a.progressStream,
	}
	cmd.AddCommand(shell.Commands()...)
	return cmd
}

// backupCommands returns the commands that make and restore backups.
func (a *app) backupCommands() []*cobra.Command {
	shell := &backupcmd.Shell{
		Out: a.out, JSON: &a.json, Args: argCount, PrintJSON: a.printJSON, Usage: usage, Note: a.note, Warn: a.warn, Terminal: a.progressStream,
		Connected: func(do func(context.Context, *trunkline.Client, []string) error) func(*cobra.Command, []string) error {
			return a.dialled(do)
		},
		Dial: func(ctx context.Context) (*trunkline.Client, error) { return dial(ctx, a.target) },
	}
	commands := shell.Commands()
	for _, cmd := range commands {
		cmd.Flags().StringVar(&a.server.Data, "data", "", "work without a login, through the running server that has the data directory `DIR`")
		_ = cmd.MarkFlagDirname("data") // fails only for a flag that does not exist
	}
	return commands
}

// progressStream returns standard error if it is a terminal, and otherwise nil.
func (a *app) progressStream() io.Writer {
	if a.out.Flush(); a.terminal(a.streams.err) {
		return a.streams.err
	}
	return nil
}
