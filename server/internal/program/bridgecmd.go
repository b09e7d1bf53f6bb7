//go:build linux || darwin

package program

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/standby"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

const bridgeUsage = `usage: trunkline-server bridge [-c FILE] [--listen HOST:PORT] [-t]

Runs the bridges of a configuration without a server. Each bridge connects to the Trunkline server in its server
option, or else to the listen address. The configuration options and other flags are the same as for trunkline-server.
`

// runBridges is trunkline-server bridge. It runs bridges in this process until a signal ends it.
func runBridges(args, env []string, stderr io.Writer) int {
	cfg, _, err := config.Open(args, env)
	if errors.Is(err, config.ErrHelp) {
		_, _ = fmt.Fprint(os.Stdout, bridgeUsage)
		return exitOK
	}
	if err != nil {
		return refuse(err, stderr)
	}
	if len(cfg.Bridges) == 0 {
		return refuse(errors.New("the configuration has no bridges"), stderr)
	}
	printWarnings(cfg.Warnings, stderr)
	if cfg.Test {
		_, _ = fmt.Fprintf(stderr, "configuration is valid (%s)\n", cfg.File)
		return exitOK
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	level := new(slog.LevelVar)
	level.Set(cfg.Log.Level)
	log := newLogger(cfg.Log.Format, level, isTerminal(stderr), stderr)
	var all []bridge.Bridge
	code := exitOK
	for _, c := range cfg.Bridges {
		if c.Server == "" && c.ServerFile == "" {
			c.Server = cfg.Listen
		}
		b, err := nats.Start(nats.Options{Config: c, Logger: log.With("bridge", c.Name), Standalone: true})
		if err != nil {
			_, _ = fmt.Fprintf(stderr, "trunkline-server: bridge %s: %v\n", c.Name, err)
			code = exitFailed
			break
		}
		all = append(all, b)
	}
	if code == exitOK {
		log.Info("shutting down", "signal", (<-signals).String())
	}
	for _, b := range all {
		_ = b.Close() // it returns no error
	}
	return code
}

// composeBridge puts a bridge into p. Its configuration is checked again, because a process must not trust another.
func composeBridge(p *sdk.Plugin) error {
	if strings.HasPrefix(p.Name, bridge.MirrorPrefix) {
		return composeMirror(p)
	}
	var c bridge.Config
	if err := sdk.Config(&c); err != nil {
		return err
	}
	if err := c.Check(); err != nil {
		return err
	}
	b, err := nats.Start(nats.Options{Config: c, Logger: sdk.Logger()})
	if err == nil {
		p.Bridge = b
	}
	return err
}

func composeMirror(p *sdk.Plugin) error {
	var c mirror.Config
	err := sdk.Config(&c)
	if err != nil {
		return err
	}
	start := mirror.Start
	if c.Trunkline != "" {
		start = standby.Start
	}
	p.Bridge, err = start(c, new(net.Dialer), sdk.Logger())
	return err
}
