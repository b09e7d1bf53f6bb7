package fault

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
)

func TestOpenExecutableNamesANoexecMount(t *testing.T) {
	testenv.Root(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOEXEC, "size=1m,mode=0755"); err != nil {
		testenv.Missing(t, "mount: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	path := filepath.Join(dir, "plugin")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if _, err := host.OpenExecutable(path); !errors.Is(err, host.ErrNoExecutable) || !strings.Contains(err.Error(), "mounted noexec") {
		t.Error(err)
	}
}

func openEmbedded(t *testing.T, path string) *embedded.Store {
	t.Helper()
	s, err := embedded.Open(embedded.Options{Path: path, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestFullDiskBreaksTheStoreAndLosesNothing(t *testing.T) {
	testenv.Root(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=256k"); err != nil {
		testenv.Missing(t, "mount: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	path := filepath.Join(dir, "embedded.db")
	s := openEmbedded(t, path)
	acked := 0
	var failure error
	for failure == nil && acked < 1000 {
		_, failure = s.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{
			{Key: fmt.Sprintf("/k/%04d", acked), Value: make([]byte, 16<<10)},
		}})
		if failure == nil {
			acked++
		}
	}
	if !errors.Is(failure, embedded.ErrBroken) || !errors.Is(failure, metadata.ErrUnknown) || !errors.Is(failure, unix.ENOSPC) || acked == 0 {
		t.Fatalf("after %d commits: %v", acked, failure)
	}
	select {
	case <-s.Failed():
	default:
		t.Error("Failed is open")
	}
	if _, err := s.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/small"}}}); !errors.Is(err, embedded.ErrBroken) {
		t.Errorf("the next commit: %v", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_REMOUNT, "size=4m"); err != nil {
		t.Fatal(err)
	}
	snap, err := openEmbedded(t, path).List(t.Context(), "/k/")
	if err != nil || len(snap.Entries) < acked || len(snap.Entries) > acked+1 {
		t.Fatalf("%d acknowledged, %d there, %v", acked, len(snap.Entries), err)
	}
}
