package backup

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// filesWith returns the files below a directory that contain a text.
func filesWith(t *testing.T, dir, text string) (found []string) {
	must(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil // the server deletes files meanwhile
		}
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(text)) {
			found = append(found, path)
		}
		return nil
	}))
	return found
}

func TestErasedMessagesLeaveTheFilesOfAllReplicas(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{})
	from := connect(t, c.Brokers[0].Address)
	const request = "trunkline request '$JS.API.STREAM."
	erase := func(seq int, want string) {
		t.Helper()
		from.run(fmt.Sprintf(`%sMSG.DELETE.S' '{"seq":%d}'`, request, seq), 0, want)
	}
	from.run(request+`CREATE.S' '{"name":"S","subjects":["s"],"num_replicas":3}'`, 0)
	c.WaitInSync("S")
	const last = 40 // enough for a journal
	publish := func(seq int) string {
		return fmt.Sprintf("trunkline pub s card-%02d -H Nats-Msg-Id:card-%02[1]d -H Nats-Note:card-%02[1]d -H Note:card-%02[1]d", seq)
	}
	for seq := 1; seq <= last; seq++ {
		from.run(publish(seq), 0)
	}
	for _, seq := range []int{30, last, 1} {
		erase(seq, `"success":true`)
		for _, b := range c.Brokers {
			if found := filesWith(t, b.Data, fmt.Sprintf("card-%02d", seq)); found != nil {
				t.Errorf("message %d is in %s", seq, found)
			}
			if filesWith(t, b.Data, "card-29") == nil {
				t.Errorf("broker %d has lost another message", b.ID)
			}
		}
	}
	erase(30, "not found")
	from.run("trunkline topic compact S", 1, "duplicate.window")

	c.Brokers[1].Kill()
	erase(2, "nothing was deleted")
	from.run("trunkline topic compact S", 1, "broker 2")
	from.run(publish(last), 0) // its id still counts
	from.run("echo : $(trunkline sub S@earliest --exit | wc -l) :", 0, fmt.Sprintf(": %d :", last-3))
}

func TestCompactionErasesThePurgedLastMessage(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	from := connect(t, s.Client)
	const request = "trunkline request '$JS.API.STREAM."
	from.run(request+`CREATE.S' '{"name":"S","subjects":["s.*"]}' && trunkline pub s.a kept && trunkline pub s.b card-1 && trunkline pub s.b card-2`, 0)
	from.run(request+`PURGE.S' '{"filter":"s.b"}' && trunkline topic compact S`, 0)
	if found := filesWith(t, s.Data, "card-"); found != nil {
		t.Errorf("purged messages are in %s", found)
	}
	from.run(request+`MSG.DELETE.S' '{"seq":1}'`, 0, `"success":true`)
	if found := filesWith(t, s.Data, "kept"); found != nil {
		t.Errorf("the only message is in %s", found)
	}
}

func TestErasedMessageKeepsItsEffectsWithoutItsHeaders(t *testing.T) {
	t.Parallel()
	s := harness.Start(t, "--listen", harness.FreeAddress(t))
	from := connect(t, s.Client)
	const request = "trunkline request '$JS.API.STREAM."
	const rollup = "trunkline pub s.anna new -H Nats-Rollup:all -H Nats-Msg-Id:anna-1"
	from.run(request+`CREATE.S' '{"name":"S","subjects":["s.*"],"allow_rollup_hdrs":true}' && trunkline pub s.bert old && `+rollup, 0)
	from.run("trunkline pub s.bert later && "+request+`MSG.DELETE.S' '{"seq":2}'`, 0, `"success":true`)
	s.Kill()
	if found := filesWith(t, s.Data, "anna"); found != nil {
		t.Errorf("the subject or the id is in %s", found)
	}
	s.Restart()
	from.run(rollup, 0) // its id still counts
	from.run("echo : $(trunkline sub S@earliest --exit) :", 0, ": later :")
	from.run(request+`INFO.S' '{"subjects_filter":">"}'`, 0, `"subjects":{"s.bert":1}`)
}

func TestRestoreFailsForAGroupThatCannotTakeItsOffsets(t *testing.T) {
	from, to, dir := pair(t)
	from.run("trunkline pub t a && trunkline group create g && trunkline group seek g t/0@1 && trunkline backup "+dir, 0)
	to.run("trunkline group create g --set share=records --set ack=explicit", 0)
	to.run("trunkline restore "+dir, 1, "group g is not restored")
	to.run("trunkline group rm g && trunkline restore "+dir, 0, "1 group")
}

func TestMessageThatIsErasedDuringABackupIsNotRestoredBlank(t *testing.T) {
	t.Parallel()
	source := harness.Start(t)
	from, to, dir := connect(t, source.Client), connect(t, harness.Start(t).Client), t.TempDir()
	const request = "trunkline request '$JS.API.STREAM."
	from.run(request+`CREATE.S' '{"name":"S","subjects":["s"],"max_msgs":9}' && for v in a b c; do trunkline pub s $v; done`, 0)
	from.run("trunkline backup "+dir+" -s "+intercept(t, source.Client, "BACKUP READ", func() bool {
		from.run(request+`MSG.DELETE.S' '{"seq":2}'`, 0, `"success":true`)
		return false
	}), 0)
	to.run("trunkline restore "+dir, 0)
	to.run("echo : $(trunkline sub S@earliest --exit --format '%o=%v ') :", 0, ": 0=a 2=c :")
}
