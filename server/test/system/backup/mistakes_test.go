package backup

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestRestoreNeedsNoIndex(t *testing.T) {
	from, to, dir := pair(t)
	from.run(fmt.Sprintf("for n in 1 2 3; do trunkline pub a $n && trunkline backup --keep 2 %s; done", dir), 0)
	index := filepath.Join(dir, "backup.json")
	must(t, os.WriteFile(filepath.Join(dir, "runs", "000004.json.new"), nil, 0o600))

	must(t, os.WriteFile(index, []byte(`{"format":99}`), 0o600))
	to.run("trunkline restore "+dir, 1, "use a newer version")

	must(t, os.Truncate(index, 0))
	from.run("trunkline backup "+dir, 1, "backup.json is damaged", "can still be restored")
	to.run("trunkline restore "+dir, 0, "backup.json is damaged", "the runs 2 to 3 were found", "Copied 3 records")
	to.equals(from, "a")

	must(t, os.Remove(index))
	from.run("trunkline backup "+dir, 1, "has lost its backup.json", "can still be restored")
	to.run("trunkline topic rm a --yes && trunkline restore --run 2 "+dir, 0, "Copied 2 records")
	to.run("trunkline restore .", 1, "has no backup.json")
}

func TestListShowsRunsAndTheirDamage(t *testing.T) {
	t.Parallel()
	server, dir := harness.Start(t), t.TempDir()
	s := connect(t, server.Client)
	list := "trunkline backup --list " + dir
	s.run(list, 1, "has no backup.json")
	s.run(fmt.Sprintf("for n in 1 2 3; do trunkline pub t$n x && trunkline backup --keep 2 %s; done", dir), 0)
	server.Kill()
	s.run(list+" --json", 0, `"runs":[{"run":2,`, `"topics":["t1","t2","t3"]`)
	s.run(list+" --keep 1", 2, "deletes nothing")
	newest := dir + "/records/*/*-r3-*"
	s.run("printf y | dd conv=notrunc of=$(echo "+newest+") && "+list, 0)
	s.run(list+" --verify", 1, "complete", "has damaged runs")
	s.run("rm "+newest+" && "+list, 1, "complete", "no such file")
}

func TestMistakesAreExplained(t *testing.T) {
	t.Parallel()
	s, dir := connect(t, harness.Start(t).Client), t.TempDir()
	for _, target := range []string{"''", "-", "s3://bucket/nightly", "root@vault:/nightly", "root@vault:2026", "vault:nightly", "vault:"} {
		s.run("trunkline backup "+target, 2, "is not a directory of this machine")
	}
	s.run("trunkline pub a x && trunkline pub b x && trunkline backup at-02:00 && trunkline backup "+dir, 0)
	s.run("trunkline restore "+dir+"/backup.json", 1, "there is no directory")
	s.run("trunkline restore --set partitions=2 "+dir, 2, "cannot change the setting partitions")
	s.run("trunkline topic rm a --yes && trunkline backup "+dir, 0, "restore --run 1 has these records")
	s.run("trunkline restore --topic a "+dir, 5, "--run 1, of ")
	must(t, os.Remove(filepath.Join(dir, "runs", "000001.json")))
	s.run("trunkline backup --keep 9 "+dir, 1, "run 3 is complete", "no longer includes run 1")
	s.run("trunkline topic rm b --yes && trunkline backup --keep 1 "+dir, 0, "--keep 1 deletes that run")
}

func fetch(t *testing.T, url string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(patient(t), http.MethodGet, url, nil)
	must(t, err)
	answer, err := http.DefaultClient.Do(r)
	must(t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	must(t, err)
	return string(body)
}

func TestReadOfIncompleteTopicNamesTheRestore(t *testing.T) {
	t.Parallel()
	server := harness.Start(t)
	s, dir := connect(t, server.Client), t.TempDir()
	s.run("trunkline pub a x && trunkline backup "+dir+" && trunkline topic rm a --yes", 0)
	size, err := os.Stat(logFiles(dir)[0])
	must(t, err)
	must(t, os.WriteFile(logFiles(dir)[0], make([]byte, size.Size()), 0o600))
	s.run("trunkline restore "+dir, 1, "The restore is incomplete")
	s.run("trunkline get a/0@0", 1, "is being restored")
	if body := fetch(t, "http://"+server.HTTP+"/v1/topics/a/records"); !strings.Contains(body, "is being restored") {
		t.Error(body)
	}
}
