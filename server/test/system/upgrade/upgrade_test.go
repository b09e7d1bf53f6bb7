// Package upgrade tests that a real server opens data that earlier releases have written.
//
// Each archive in testdata is named after the release that wrote it. Never write an archive again with a later release.
// The records that the tests read have no retention limit, and all credentials are test data.
package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// storedByOldest describes the data of 0.1.0, which had no groups. The topic ledger uses the storage plugin archive.
const storedByOldest = `$ trunkline topic ls | awk 'NR > 1 { n++ } END { print n }'
22
$ trunkline get ledger/1@earliest
entry 5
entry 7
entry 9
entry 11
with all
next ledger/1@7
$ trunkline get orders/0@0 --count 1
one line
next orders/0@1
`

// storedByPrevious describes the data directory and the backup of 0.7.0.
const storedByPrevious = `$ trunkline topic ls | awk '$1 == "jobs" || $1 == "orders" { print $1, $2 }'
jobs 1
orders 3
$ trunkline get orders/0@3 --count 3
order 9
order 12
order 15
next orders/0@6
$ trunkline group lag billing | awk '/^orders/ { print $1, $3 }' | sort
orders/0 4
orders/1 7
orders/2 0
`

func TestServerContinuesWithTheDataOfTheOldestRelease(t *testing.T) {
	t.Parallel()
	server := harness.StartOn(t, filepath.Join(unpack(t, "0.1.0-data"), "data"))
	site{t: t, server: server}.checkContinues(storedByOldest, "orders/0@3")
}

func TestServerContinuesWithTheDataOfThePreviousRelease(t *testing.T) {
	t.Parallel()
	dir := unpack(t, "0.7.0-data")
	server := harness.Prepare(t, filepath.Join(dir, "data"))
	server.Setenv("TRUNKLINE_TIER_URL=file://" + filepath.Join(dir, "bucket"))
	server.Restart()
	t.Cleanup(server.Kill)
	site{t: t, server: server, login: "root:correct-horse@"}.checkContinues(storedByPrevious, "orders/0@16")
}

// The other topics of this backup need a partitioner plugin, an identity provider or a bucket.
func TestRestoreReadsTheBackupOfThePreviousRelease(t *testing.T) {
	t.Parallel()
	backup := filepath.Join(unpack(t, "0.7.0-backup"), "backup")
	s := site{t: t, server: harness.Start(t)}
	s.play("$ trunkline restore '" + backup + "' --topic orders --topic jobs --topic failed\nRestored 3 topics, 4 groups …\n[0]\n")
	s.checkContinues(storedByPrevious, "orders/0@16")
}

// site is a running server with the credentials of its administrator.
type site struct {
	t      *testing.T
	server *harness.Server
	login  string // USER:PASSWORD@, or empty for a server without users
}

// checkContinues checks the stored data, and publishes a record to orders/0, which must get the address next. Then it
// restarts the server, and checks the old data and the new record.
func (s site) checkContinues(stored, next string) {
	s.t.Helper()
	s.play(stored)
	s.play("$ trunkline pub orders/0 'after the upgrade'\n" + next + " disk\n")
	if code := s.server.Term(); code != 0 {
		s.t.Fatalf("the server exited with %d:\n%s", code, s.server.Stderr())
	}
	s.server.Restart()
	s.play(stored)
	s.play("$ trunkline get " + next + "\nafter the upgrade\nnext …\n")
}

// play runs a console session against the server's current address.
func (s site) play(session string) {
	s.t.Helper()
	harness.NewConsole(s.t, s.login+s.server.Client).Play(s.t, harness.Steps(s.t, session), strings.NewReplacer())
}

// unpack extracts an archive of testdata into a new directory, and returns that directory.
func unpack(t *testing.T, name string) string {
	t.Helper()
	if harness.InCluster() {
		t.Skip("the archives are from standalone servers")
	}
	dir := t.TempDir()
	archive := filepath.Join("testdata", name+".tar.gz")
	if out, err := exec.CommandContext(t.Context(), "tar", "-xzf", archive, "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("unpack %s: %v\n%s", archive, err, out)
	}
	return dir
}
