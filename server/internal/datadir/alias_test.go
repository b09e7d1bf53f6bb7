package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// probedFS finds the names with which a Dir probes the file system, so that it seems to ignore case.
type probedFS struct{ vfs.FS }

func (f probedFS) Stat(path string) (vfs.Info, error) {
	if name := filepath.Base(path); name == ".CANARY" || name == "META.PROPERTIES" {
		return vfs.Info{}, nil
	}
	return f.FS.Stat(path)
}

func dirAt(t *testing.T, fsys vfs.FS, path string) *Dir {
	d := &Dir{FS: fsys, Path: path}
	if err := d.readAliases(); err != nil {
		t.Fatal(err)
	}
	return d
}

func partitionOf(topic, digit string) storage.Partition {
	return storage.Partition{Topic: topic, TopicID: strings.Repeat(digit, 32)}
}

func TestReserveNameGivesAliasOnlyIfAnotherSpellingHasTheName(t *testing.T) {
	for _, test := range []struct {
		name, folder      string
		onDisk            []string
		sensitive, create bool
		wantAlias         bool
	}{
		{name: "free", folder: "logs", create: true},
		{name: "own directory", folder: "logs", onDisk: []string{"logs/orders-0"}, create: true},
		{name: "taken", folder: "logs", onDisk: []string{"logs/Orders-0"}, create: true, wantAlias: true},
		{name: "case-sensitive", folder: "logs", onDisk: []string{"logs/Orders-0"}, sensitive: true, create: true},
		{name: "other partition", folder: "logs", onDisk: []string{"logs/Orders-1"}, create: true},
		{name: "other store", folder: "logs", onDisk: []string{"archive/Orders-0"}, create: true},
		{name: "taken by a quarantined log", folder: "logs", onDisk: []string{"quarantine/Orders-0.ab.2"}, create: true, wantAlias: true},
		{name: "an earlier version has quarantined the other", folder: "logs", onDisk: []string{"quarantine/Orders-0.ab", "logs/orders-0"}},
		{name: "an earlier version has quarantined it", folder: "logs", onDisk: []string{"quarantine/orders-0.ab", "logs/Orders-0"}, wantAlias: true},
		{name: "taken in the archive", folder: "archive", onDisk: []string{"archive/Orders-0"}, create: true, wantAlias: true},
		{name: "inherited in the archive", folder: "archive", onDisk: []string{"archive/Orders-0"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := dirAt(t, probedFS{vfs.OS()}, t.TempDir())
			if test.sensitive {
				d.FS = vfs.OS()
			}
			for _, name := range test.onDisk {
				if err := os.MkdirAll(filepath.Join(d.Path, name), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			p := partitionOf("orders", "1")
			stored, err := d.ReserveName(test.folder, p, test.create)
			if err != nil || (stored != p) != test.wantAlias {
				t.Fatalf("stored as %s, error: %v", stored, err)
			}
			if !test.create {
				return
			}
			copied := dirAt(t, vfs.OS(), d.Path)
			if got, err := copied.StoredName(test.folder, p); got != stored || err != nil {
				t.Errorf("on a case-sensitive file system it is %s instead of %s: %v", got, stored, err)
			}
		})
	}
}

func TestNameIsReservedUntilItsPartitionIsDeleted(t *testing.T) {
	d := dirAt(t, probedFS{vfs.OS()}, t.TempDir())
	reserve := func(p storage.Partition, wantAlias bool) {
		t.Helper()
		stored, err := d.ReserveName(LogsName, p, true)
		if err != nil || (stored != p) != wantAlias || stored.Valid() != nil {
			t.Fatalf("%s is stored as %s: %v", p, stored, err)
		}
	}
	release := func(p storage.Partition) {
		t.Helper()
		if err := d.ReleaseName(LogsName, p); err != nil {
			t.Fatal(err)
		}
	}
	upper, lower := partitionOf(strings.Repeat("A", 249), "1"), partitionOf(strings.Repeat("a", 249), "2")
	reserve(upper, false)
	release(partitionOf(upper.Topic, "3")) // an earlier topic of that name
	reserve(lower, true)
	release(upper)
	reserve(lower, true)
	release(lower)
	reserve(lower, false)
}

func TestTopicNamedLikeAnAliasGetsAnAlias(t *testing.T) {
	d := dirAt(t, probedFS{vfs.OS()}, t.TempDir())
	_, upperErr := d.ReserveName(LogsName, partitionOf("Orders", "1"), true)
	alias, lowerErr := d.ReserveName(LogsName, partitionOf("orders", "a"), true)
	if upperErr != nil || lowerErr != nil {
		t.Fatal(upperErr, lowerErr)
	}
	for _, name := range []string{alias.Topic, strings.ToUpper(alias.Topic)} {
		stored, err := dirAt(t, vfs.OS(), d.Path).ReserveName(LogsName, partitionOf(name, "3"), true)
		if err != nil || strings.EqualFold(stored.Topic, alias.Topic) {
			t.Errorf("%s is stored as %s: %v", name, stored, err)
		}
	}
}

func TestExistingPartitionsOfAnotherStoreKeepTheirNames(t *testing.T) {
	d := dirAt(t, probedFS{vfs.OS()}, t.TempDir())
	for _, p := range []storage.Partition{partitionOf("Orders", "1"), partitionOf("orders", "2")} {
		if stored, err := d.ReserveName("database", p, false); stored != p || err != nil {
			t.Errorf("%s is stored as %s: %v", p, stored, err)
		}
	}
}

func TestUnrelatedFileNamedAliasesIsIgnored(t *testing.T) {
	path := t.TempDir()
	if err := os.WriteFile(filepath.Join(path, aliasesName), []byte("root: admin"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := partitionOf("orders", "1")
	if stored, err := dirAt(t, vfs.OS(), path).ReserveName(LogsName, p, true); stored != p || err != nil {
		t.Errorf("it is stored as %s: %v", stored, err)
	}
}
