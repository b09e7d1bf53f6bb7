//go:build linux || darwin

package program

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

func TestReadAgainRefusesAnOversizedPluginConfiguration(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "trunkline.yaml")
	writeKeys := func(bytes int) {
		text := fmt.Sprintf("plugins: {dir: %q, partitioner: {p: {sha256: %s, config: {keys: %s}}}}", dir, strings.Repeat("a", 64), strings.Repeat("x", bytes))
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeKeys(1)
	_, source, err := config.Open([]string{"-c", file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for pages, fits := range map[int]bool{31: true, 32: false} {
		writeKeys(pages * os.Getpagesize())
		var log strings.Builder
		p := program{source: source, log: slog.New(slog.NewTextHandler(&log, nil))}
		_, ok := p.readAgain(false)
		isReported := strings.Contains(log.String(), "plugins.partitioner.p: the configuration has")
		if ok != fits || isReported == fits {
			t.Errorf("%d pages: accepted %t, and logged %.500s", pages, ok, log.String())
		}
	}
}

func TestReadAgainRefusesARiskThatIsNotAccepted(t *testing.T) {
	file := filepath.Join(t.TempDir(), "trunkline.yaml")
	write := func(text string) {
		if err := os.WriteFile(file, []byte("listen: 192.0.2.1:1\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("insecure: [plaintext]")
	_, source, err := config.Open([]string{"-c", file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]bool{
		"insecure: [plaintext]": true,
		"insecure: []":          false,
		"insecure: [plaintext]\nauth.anonymous_user: old":            false,
		"insecure: [plaintext, anonymous]\nauth.anonymous_user: old": true,
	} {
		write(text)
		p := program{source: source, log: slog.New(slog.DiscardHandler)}
		if _, got := p.readAgain(true); got != want {
			t.Errorf("%q: accepted %t", text, got)
		}
	}
}
