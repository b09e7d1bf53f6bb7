package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// pair starts two servers, and names a directory for backups.
func pair(t *testing.T) (from, to *site, dir string) {
	t.Parallel()
	return connect(t, harness.Start(t).Client), connect(t, harness.Start(t).Client), filepath.Join(t.TempDir(), "backup")
}

func logFiles(dir string) []string {
	all, _ := filepath.Glob(dir + "/records/*/*.log")
	return all
}

func TestIncrementsFollowTheServer(t *testing.T) {
	from, to, dir := pair(t)
	from.run("trunkline topic create a --partitions 3 --set timestamps=append --set retention.bytes=1GiB --set "+
		"sync=never && trunkline topic create b && trunkline topic create c && trunkline topic create empty", 0)
	from.run("trunkline topic create m --set storage=memory --set retention.bytes=8MiB && head -c 1048576 /dev/zero | tr '\\0' x | trunkline pub large", 0)
	for _, topic := range []string{"a", "b", "c", "m"} {
		from.fill(topic, 100, 100)
	}
	if sum := from.summary("trunkline backup " + dir); sum.Records != 401 || sum.Topics != 6 {
		t.Errorf("the first run: %+v", sum)
	}
	if sum := from.summary("trunkline backup " + dir); sum.Records != 0 || sum.Run != 2 || len(sum.Notes)+len(sum.Missed) > 0 {
		t.Errorf("a run without news: %+v", sum)
	}
	from.fill("a", 10, 100)
	from.fill("b", 100, 100)
	from.run("trunkline topic trim b/0@150 --yes && trunkline topic rm c --yes && trunkline pub c new", 0)
	from.run("trunkline backup "+dir, 0, "b/0: the offsets 100 to 149 were deleted", "topic c was deleted since run 2", "as run 3")
	must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, _ error) error {
		if info, _ := e.Info(); info.Mode().Perm() != 0o600 && (!e.IsDir() || info.Mode().Perm() != 0o700) {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		return nil
	}))

	to.run("trunkline restore "+dir+" --topic c --run 2", 0, "Restored 1 topic,", "Copied 100 records")
	to.run("trunkline restore "+dir, 1, "topic c exists")
	to.run("trunkline topic info a", 5)
	to.run("trunkline restore "+dir+" --topic d", 5, "has no topic d", "no other run")
	to.run("trunkline topic rm c --yes", 0)
	from.run("trunkline backup --keep 1 "+dir, 0)
	to.run("trunkline restore "+dir+" --run 2", 2, "has the runs 4 to 4")
	if old, _ := filepath.Glob(dir + "/runs/*"); len(old) != 1 || len(logFiles(dir)) != 10 {
		t.Errorf("after --keep 1 there are %v and %v", old, logFiles(dir))
	}
	to.run("trunkline restore "+dir, 0, "Restored 6 topics")
	to.equals(from, "a", "b", "c", "m", "empty", "large")
	to.run("trunkline pub b more && trunkline restore "+dir, 0, "topic b was restored from this run before")
	to.run("trunkline get b/0@200", 0, "more")
	to.run("trunkline backup "+dir, 1, "has a backup of the cluster")
	to.run("touch other && trunkline backup .", 1, "choose an empty directory")
}

func TestDamageIsReportedAndCopiedAgain(t *testing.T) {
	from, to, dir := pair(t)
	from.fill("a", 100, 100)
	from.run("trunkline backup "+dir, 0)
	path := logFiles(dir)[0]
	text, err := os.ReadFile(path)
	must(t, err)
	text[7]++ // the base offset, which the checksum of a batch does not cover
	must(t, os.WriteFile(path, text, 0o600))
	to.run("trunkline restore "+dir, 1, path+" is damaged", "The restore is incomplete")
	to.run("trunkline topic info a", 1, "is being restored")
	to.run("trunkline topic rm a --yes", 0)
	from.run("trunkline backup --verify "+dir, 0, "is damaged", "Copied 100 records")
	must(t, os.Remove(logFiles(dir)[1]))
	to.run("trunkline restore "+dir, 1, "no such file")
	from.run("trunkline backup "+dir, 0, "no such file", "Copied 100 records")
	from.run("sed -i 's/\"end\":100/\"end\":99/' "+dir+"/runs/000003.json", 0)
	to.run("trunkline restore "+dir, 1, "000003.json is damaged")
	from.run("trunkline backup "+dir, 0, "everything is copied again")
	from.run("flock "+dir+"/backup.lock trunkline backup "+dir, 1, "another backup or restore")
	from.fill("a", 100, 1000)
	from.run("ulimit -f 20; trunkline backup "+dir, 1, "earlier runs are intact") // a write fails as on a full disk
	from.run("trunkline backup "+dir, 0)
	to.run("trunkline restore "+dir, 0)
	to.equals(from, "a")
}

func TestInterruptedCommandsContinue(t *testing.T) {
	t.Parallel()
	const records, size = 3000, 4 << 10
	source, target, dir := harness.Start(t), harness.Start(t), t.TempDir()
	from := connect(t, source.Client)
	from.run("trunkline topic create a --partitions 2 --set subjects='a.*' && trunkline pub a first && trunkline backup "+dir, 0)
	from.fill("a", records, size)
	interrupt(t, source.Client, records*size/2, func() (written bool) {
		for _, path := range logFiles(dir) {
			info, err := os.Stat(path)
			written = written || err == nil && info.Size() > 200<<10
		}
		return written
	})("backup", dir)
	to := connect(t, target.Client)
	to.run("trunkline restore "+dir+" && trunkline topic rm a --yes", 0, "Copied 1 record ")
	if sum := from.summary("trunkline backup " + dir); sum.Run != 2 || sum.Records == 0 || sum.Records >= records {
		t.Errorf("the backup after the interruption: %+v", sum)
	}

	interrupt(t, target.Client, records*size/2, func() bool { return true })("restore", dir)
	target.Kill()
	target.Restart()
	to = connect(t, target.Client)
	for _, request := range []string{"SEND a x", "SEND a.b x", "GET a", "TOPIC INFO a",
		"TOPIC CREATE a", "TOPIC CREATE b subjects=a.b", "TOPIC ALTER a sync=never"} {
		if got := target.Dial().Ask(request); !strings.HasPrefix(got, "-ERR") {
			t.Errorf("%s during a restore: %s", request, got)
		}
	}
	if topics, err := to.Topics(patient(t)); err != nil || len(topics) > 0 {
		t.Errorf("the topics during a restore: %v, %v", topics, err)
	}
	to.run("trunkline doctor", 0, "topic a is being restored")
	to.run("trunkline backup other", 1, "topic a is left out", "--skip-inactive")
	to.run("trunkline backup other --skip-inactive", 0, "topic a is left out", "run 2")
	if sum := to.summary("trunkline restore " + dir); sum.Topics != 1 || sum.Records == 0 || sum.Records >= records {
		t.Errorf("the restore after the interruption: %+v", sum)
	}
	to.equals(from, "a")
	to.run("trunkline pub a.b x", 0)
}

// TestRolledBackLogIsCopiedAgain starts a server on an older copy of its directory, so that other records get the
// same offsets in the same epoch.
func TestRolledBackLogIsCopiedAgain(t *testing.T) {
	t.Parallel()
	source, to, dir := harness.Start(t), connect(t, harness.Start(t).Client), t.TempDir()
	from := connect(t, source.Client)
	from.run("trunkline pub a one && trunkline backup "+dir, 0)
	source.Term()
	older := filepath.Join(t.TempDir(), "data")
	from.run("cp -a "+source.Data+" "+older, 0)
	source.Restart()
	connect(t, source.Client).run("trunkline pub a two && trunkline backup "+dir, 0)
	source.Term()
	from = connect(t, harness.StartOn(t, older).Client)
	from.run("trunkline pub a other && trunkline pub a three && trunkline backup "+dir, 0, "a/0 has lost records since run 2", "Copied 2 records")
	to.run("trunkline restore "+dir, 0)
	to.equals(from, "a")
}

func TestWritesKeepOffsetsAndGaps(t *testing.T) {
	from, to, dir := pair(t)
	const start = 1 << 33
	topic := backup.RestoreTopic{Origin: "test", Topic: backup.Topic{Name: "a", Logs: []backup.Log{{Start: start, End: start + 11}}}}
	topic.Plan.Kind = "murmur2"
	step := func(word string) (state backup.RestoreProgress, _ error) {
		body, _ := json.Marshal(topic)
		data, err := from.Command(patient(t), "RESTORE "+word+" 0", body)
		_ = json.Unmarshal(data, &state)
		return state, err
	}
	state, err := step("BEGIN")
	must(t, err)
	write := func(batch []byte) error {
		_, err := from.Command(patient(t), "RESTORE WRITE 0", fmt.Appendf(nil, "{\"topic\":\"a\",\"id\":%q,\"start\":%d}\n%s", state.ID, start, batch))
		return err
	}
	one := func(at record.Offset) []byte {
		var b record.Builder
		b.Reset(nil)
		b.Append(&record.Record{Timestamp: 1000, Value: fmt.Append(nil, at)})
		return b.Finish(at, 77)
	}
	for at := record.Offset(0); at < start; at += 1 << 30 {
		must(t, write(record.Emptied(at, at+1<<30, 0)))
	}
	must(t, write(one(start)))
	if _, err := step("END"); !errors.Is(err, trunkline.ErrOffsetOutOfRange) || !errors.Is(write(one(start)), trunkline.ErrOffsetOutOfRange) {
		t.Errorf("an early end, or a repeated write, is accepted: %v", err)
	}
	if err := write(append(one(start+1), one(start+3)...)); !errors.Is(err, errcode.Of(errcode.BadBatch)) {
		t.Errorf("batches with a gap: %v", err)
	}
	must(t, write(append(record.Emptied(start+1, start+8, 0), one(start+8)...)))
	must(t, write(record.Emptied(start+9, start+11, 0)))
	_, err = step("END")
	must(t, err)
	if err := write(one(start + 11)); !errors.Is(err, trunkline.ErrExists) {
		t.Errorf("a write to a served topic: %v", err)
	}
	from.run("trunkline backup "+dir, 0, "Copied 2 records")
	from.run("trunkline backup "+dir, 0, "Copied 0 records")
	to.run("trunkline restore "+dir, 0)
	to.equals(from, "a")
}

func TestStreamsAndGroupsContinue(t *testing.T) {
	t.Parallel()
	source, target, dir := harness.Start(t), harness.Start(t), t.TempDir()
	from, to, l := connect(t, source.Client), connect(t, target.Client), dialNATS(source)
	api(t, l, "STREAM.CREATE.S", `{"name":"S","subjects":["S.*"],"retention":"interest","description":"kept"}`)
	api(t, l, "CONSUMER.CREATE.S.pull", `{"stream_name":"S","config":{"durable_name":"pull","ack_policy":"explicit"}}`)
	api(t, l, "CONSUMER.CREATE.S.push", `{"stream_name":"S","config":{"durable_name":"push","ack_policy":"explicit","deliver_subject":"_INBOX.pushed"}}`)
	from.run("for i in 0 1 2 3 4; do trunkline pub S.a m$i; trunkline pub a x; trunkline pub b x; done", 0)
	for i := range 4 {
		l.Send("PUB $JS.API.CONSUMER.MSG.NEXT.S.pull _INBOX.a 1\r\n1\r\n")
		if reply, _ := message(l); i != 1 {
			l.Send("PUB " + reply + " _INBOX.a 4\r\n+ACK\r\n")
			message(l)
		}
	}
	from.run("set -e; for g in both other; do trunkline group create $g; "+
		"trunkline group seek $g a@2; trunkline group seek $g b@3; done; trunkline backup "+dir, 0)

	to.run("trunkline group create other --set start=latest && trunkline restore "+dir+" --topic a", 0, "2 groups", "group other exists")
	to.run("trunkline restore "+dir, 0, "Restored 2 topics, 4 groups")
	to.equals(from, "S", "a", "b")
	committed := func(s *site) string {
		data, err := s.Command(patient(t), "COMMITTED both", nil)
		must(t, err)
		return string(data)
	}
	if got, want := committed(to), committed(from); got != want {
		t.Errorf("the positions are %s, want %s", got, want)
	}
	l = dialNATS(target)
	if info := api(t, l, "STREAM.INFO.S", ""); !strings.Contains(info, `"kept"`) || !strings.Contains(info, `"interest"`) {
		t.Errorf("the stream is %s", info)
	}
	l.Send("SUB _INBOX.pushed 2\r\n")
	if _, got := message(l); got != "m0" {
		t.Errorf("the push consumer begins with %s", got)
	}
	target.Kill()
	target.Restart()
	l = dialNATS(target)
	for _, want := range []string{"m1", "m4"} {
		if got := api(t, l, "CONSUMER.MSG.NEXT.S.pull", "1"); got != want {
			t.Errorf("the pull consumer gets %s, want %s", got, want)
		}
	}
}

func TestUsersAreRestoredLastAndNeverReplaced(t *testing.T) {
	from, to, dir := pair(t)
	from.run("trunkline pub a x", 0)
	_, root, err := from.AddUser(patient(t), "root", trunkline.UserAdmin(true), trunkline.UserToken(true))
	must(t, err)
	from = connect(t, from.url, trunkline.WithToken(root))
	_, shop, err := from.AddUser(patient(t), "a-shop", trunkline.UserToken(true))
	must(t, err)
	asRoot, asShop := "export TRUNKLINE_TOKEN="+root+"; ", "export TRUNKLINE_TOKEN="+shop+"; "
	from.run(asRoot+"trunkline acl add a-shop consume,describe 'topic:>'", 0)
	from.run(asShop+"trunkline backup "+dir, 4, "lacks the permission backup on cluster")
	from.run(asRoot+"trunkline backup "+dir, 0, "2 users")

	to.run("trunkline restore --no-users "+dir+" && trunkline topic ls", 0, "0 users")
	to.run("trunkline restore "+dir, 0, "2 users", "clients must log in")
	to.run("trunkline topic ls", 4)
	to.run(asShop+"trunkline get a", 0, "x")
	to.run(asShop+"trunkline restore "+dir, 4, "not an administrator")
	to.run(asRoot+"trunkline acl rm a-shop consume 'topic:>' && trunkline restore "+dir, 0, "user a-shop exists")
	to.run(asShop+"trunkline get a", 4)
}

func TestCalledPartitionerMustKeepKeys(t *testing.T) {
	from, to, dir := pair(t)
	from.run("trunkline topic create a --partitions 5 --set partitioner=jump", 0)
	from.fill("a", 50, 10)
	from.run("trunkline backup "+dir, 0)
	to.run("trunkline restore "+dir, 0)
	from.fill("a", 50, 10)
	to.fill("a", 50, 10)
	if got, want := to.shape("a"), from.shape("a"); got != want {
		t.Errorf("after the same keys the topic is %s, want %s", got, want)
	}
	data, err := from.Command(patient(t), "BACKUP TOPICS", nil)
	var all backup.Topics
	must(t, errors.Join(err, json.Unmarshal(data, &all)))
	other := backup.RestoreTopic{Topic: all.Topics[0], Origin: "test"}
	other.Name, other.Sample[0].Partition = "b", (other.Sample[0].Partition+1)%5
	data, _ = json.Marshal(other)
	if _, err := to.Command(patient(t), "RESTORE BEGIN 0", data); err == nil || !strings.Contains(err.Error(), "other partitions") {
		t.Errorf("a partitioner with other answers: %v", err)
	}
}

func TestRestoreServesNoRecordBeforeTheFirstUsers(t *testing.T) {
	from, _, dir := pair(t)
	from.run("for topic in a b c d e f g h; do trunkline pub pay.$topic salary; done", 0)
	_, root, err := from.AddUser(patient(t), "root", trunkline.UserAdmin(true), trunkline.UserToken(true))
	must(t, err)
	asRoot := "export TRUNKLINE_TOKEN=" + root + "; "
	from.run(asRoot+"trunkline backup "+dir, 0)

	c := testcluster.Start(t, scenario.Options(2))
	var strangers []*testcluster.Conn
	for _, b := range c.Brokers {
		conn, err := b.Dial()
		must(t, err)
		defer conn.Close()
		conn.Send("SUB >@earliest 1")
		strangers = append(strangers, conn)
	}
	const unprotected = `{"users":[{"name":"root","admin":true}]}`
	scenario.Ask(t, c.Brokers[0], fmt.Sprintf("RESTORE CHECK 0 %d\r\n%s", len(unprotected), unprotected), "-ERR NOT_SUPPORTED")
	to := connect(t, c.Brokers[0].Address)
	to.run("trunkline restore "+dir, 0, "8 topics", "1 user")
	for _, conn := range strangers {
		for line, err := conn.ReadLine(); err == nil; line, err = conn.ReadLine() {
			if strings.Contains(line, "salary") {
				t.Errorf("a client without credentials got %q", line)
			}
		}
	}
	to.run(asRoot+"trunkline get pay.h", 0, "salary")
}
