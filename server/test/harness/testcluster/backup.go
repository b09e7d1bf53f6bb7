package testcluster

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Backup copies a directory of a process that is down or idle, and returns the copy.
func Backup(t testing.TB, dir string) string {
	t.Helper()
	backup := filepath.Join(t.TempDir(), "backup")
	if out, err := exec.Command("cp", "-a", "--sparse=always", dir, backup).CombinedOutput(); err != nil {
		t.Fatalf("copy %s: %v: %s", dir, err, out)
	}
	return backup
}

// Restore replaces a directory by a backup, which is used up. With "" it only removes the directory.
func Restore(t testing.TB, dir, backup string) {
	t.Helper()
	err := os.RemoveAll(dir)
	if backup != "" {
		err = errors.Join(err, exec.Command("mv", backup, dir).Run(), exec.Command("sync", "--file-system", dir).Run()) // a power loss may follow
	}
	if err != nil {
		t.Fatalf("restore %s: %v", dir, err)
	}
}

// ReplaceZooKeeper restarts a real ZooKeeper or etcd with other data: a backup for each server, or none. It returns backups
// of the data that the servers had.
func (c *Cluster) ReplaceZooKeeper(backups ...string) (before []string) {
	c.t.Helper()
	for _, s := range c.Stores {
		s.Kill()
	}
	backups = append(backups, make([]string, len(c.Stores))...)
	for i, s := range c.Stores {
		dir := s.(interface{ Data() string }).Data()
		before = append(before, Backup(c.t, dir))
		Restore(c.t, dir, backups[i])
		s.Restart()
	}
	for _, s := range c.Stores {
		s.WaitReady()
	}
	return before
}

// SetFlags sets more flags for the next starts of all brokers.
func (c *Cluster) SetFlags(flags ...string) {
	for _, b := range c.Brokers {
		b.SetFlags(flags...)
	}
}
