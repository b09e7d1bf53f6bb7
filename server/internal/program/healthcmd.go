//go:build linux || darwin

package program

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

const healthUsage = `usage: trunkline-server health [flags of the server]

Exits with 0 if the server with this configuration is ready, and otherwise with 1. This readiness check requests
/readyz, and needs no credentials or certificate. If HTTP is off, it only checks that the client port is open.
In a container, it uses the flags of the container's server process unless you give flags.
`

const (
	healthTimeout  = 30 * time.Second // half of the image's limit for the check, which includes the start of this program
	healthBytesMax = 4 << 10          // container engines keep no more of the output
)

// checkHealth is trunkline-server health. It never returns exitUsage, which Docker reserves.
func checkHealth(args, env []string, stdout, stderr io.Writer) int {
	if len(args) == 0 {
		command, _ := os.ReadFile("/proc/1/cmdline") // outside a container, it may be hidden
		args = serverFlags(string(command))
	}
	cfg, _, err := config.Open(args, env)
	if errors.Is(err, config.ErrHelp) {
		_, _ = fmt.Fprint(stdout, healthUsage)
		return exitOK
	}
	if err == nil {
		err = probe(cfg)
	}
	if err != nil {
		_, _ = fmt.Fprintf(stderr, "trunkline-server: %v\n", err)
		return exitFailed
	}
	_, _ = fmt.Fprintln(stdout, "ready")
	return exitOK
}

// serverFlags returns the flags of the server in a command line from /proc, which may begin with an init program.
func serverFlags(command string) []string {
	words := strings.Split(strings.TrimSuffix(command, "\x00"), "\x00")
	at := slices.IndexFunc(words, func(word string) bool { return filepath.Base(word) == "trunkline-server" })
	flags := words[at+1:]
	if at < 0 || len(flags) == 0 || !strings.HasPrefix(flags[0], "-") {
		return nil
	}
	return flags
}

// probe dials an address on which the server listens. One such as 0.0.0.0 reaches this machine.
func probe(cfg config.Config) error {
	if cfg.HTTP == "" {
		conn, err := net.DialTimeout("tcp", cfg.Listen, healthTimeout)
		if err != nil {
			return err
		}
		return conn.Close()
	}
	if strings.HasSuffix(cfg.HTTP, ":0") {
		return errors.New("the server has picked its HTTP port itself; name it with --http HOST:PORT")
	}
	client := http.Client{Timeout: healthTimeout, Transport: &http.Transport{DisableKeepAlives: true}} // uses no proxy
	answer, err := client.Get("http://" + cfg.HTTP + "/readyz")
	if err != nil {
		return err
	}
	defer func() { _ = answer.Body.Close() }()
	if answer.StatusCode == http.StatusOK {
		return nil
	}
	reason, _ := io.ReadAll(io.LimitReader(answer.Body, healthBytesMax)) // the status alone decides
	return fmt.Errorf("/readyz answers %s: %s", answer.Status, strings.TrimSpace(string(reason)))
}
