// Package program is the program of the command line client.
package program

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/backupcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/bridgecmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/clustercmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/logcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/plugincmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/buildinfo"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
)

// version is the version that the program prints.
var version = buildinfo.Version("")

// Main runs the program and ends the process. The linker may have set a version.
func Main(linked string) {
	version = buildinfo.Version(linked)
	tlsconf.FollowVariables()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	context.AfterFunc(ctx, stop) // a second Ctrl-C kills
	// With this, a closed pipe is a write error and does not end the process, so the number of acknowledged records can
	// still be printed. Ignoring the signal instead would affect programs that are started.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	code := run(ctx, os.Args[1:], shell.Streams{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Env: os.Getenv})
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
		Use: "version", Short: "Print this program's version", Args: shell.ArgCount(0, 0),
		RunE: func(*cobra.Command, []string) error { return a.printVersion() },
	}
}

func (a *app) printVersion() error {
	a.shell.Begin()
	v := versionJSON{Version: version, Commit: buildinfo.Commit(), Go: runtime.Version(), Protocol: trunkline.ProtocolVersion}
	if a.shell.JSON {
		return a.shell.PrintJSON(v)
	}
	_, err := fmt.Fprintf(a.shell.Out, "trunkline %s (commit %s, %s, protocol %d)\n", v.Version, v.Commit, v.Go, v.Protocol)
	return err
}

// logCommand groups the commands that work on a partition's directory without a server.
func (a *app) logCommand() *cobra.Command {
	cmd := shell.Parent("log", "Inspect, check, export and repair a partition's files")
	cmd.Long = "Work on a partition's directory, <topic>-<partition>, without a server. Stop the server first: the end of a log\n" +
		"that is being written looks corrupt."
	cmd.AddCommand(logcmd.Commands(a.shell)...)
	return cmd
}

// pluginCommand groups the commands for plugins.
func (a *app) pluginCommand() *cobra.Command {
	cmd := shell.Parent("plugin", "List, restart, create, test and install plugins")
	cmd.AddCommand(plugincmd.Commands(a.shell)...)
	return cmd
}

// bridgeCommand groups the commands that show bridges.
func (a *app) bridgeCommand() *cobra.Command {
	cmd := shell.Parent("bridge", "Show the bridges to NATS servers")
	cmd.Long = "Show the bridges to NATS servers. The server's configuration lists them under bridges."
	cmd.AddCommand(bridgecmd.Commands(a.shell)...)
	return cmd
}

// clusterCommand groups the commands for clusters.
func (a *app) clusterCommand() *cobra.Command {
	cmd := shell.Parent("cluster", "Manage a cluster, or run one on this machine")
	cmd.AddCommand(clustercmd.Commands(a.shell, plugincmd.FindServer)...)
	return cmd
}

// backupCommands returns the commands that make and restore backups.
func (a *app) backupCommands() []*cobra.Command {
	commands := backupcmd.Commands(a.shell)
	for _, cmd := range commands {
		cmd.Flags().StringVar(&a.shell.Server.Data, "data", "", "connect without credentials to the local server that uses the data directory `DIR`")
		_ = cmd.MarkFlagDirname("data") // fails only for a flag that does not exist
	}
	return commands
}
