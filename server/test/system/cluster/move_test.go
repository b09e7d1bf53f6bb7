package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// awaitMoved waits until a broker reports no pending move.
func awaitMoved(t *testing.T, s *harness.Server) {
	t.Helper()
	awaitAnswer(t, s, "CLUSTER MOVES", `"count":0,`)
}

// awaitHolders waits until exactly some brokers, by id, are the replicas of a topic's first partition and have its files.
func awaitHolders(t *testing.T, brokers []*harness.Server, topic string, ids ...int) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%s/0 is on the brokers %v", topic, ids), func() bool {
		for i, b := range brokers {
			if _, err := os.Stat(filepath.Join(b.Data, "logs", topic+"-0")); (err == nil) != slices.Contains(ids, i+1) {
				return false
			}
		}
		p := placements(t, brokers[ids[0]-1], topic)[0]
		return slices.Equal(p.Replicas, ids) && len(p.ISR) == len(ids) && p.Leader == ids[0]
	})
}

// fillTo publishes about a number of bytes in records of 10,000 bytes, and returns how many these are.
func fillTo(t *testing.T, s *harness.Server, address string, bytes int) int {
	t.Helper()
	c := s.Dial()
	for range bytes / 10_000 {
		if got := c.Ask("PUB " + address + " 10000\r\n" + strings.Repeat("x", 10_000)); !strings.HasPrefix(got, "+OK") {
			t.Fatal(got)
		}
	}
	return bytes / 10_000
}

func TestSingleReplicaMovesUnderLoadAndReturns(t *testing.T) {
	t.Parallel()
	brokers := startQuick(t, 3, "cluster: {balance: off}")
	ask(t, brokers[0], "TOPIC CREATE t replicas=1", "+OK")
	reader := brokers[0].Dial()
	if got := reader.Ask("SUB t@earliest 1"); got != "+OK" {
		t.Fatal(got)
	}
	sent := 0
	publish := func() {
		if got := query(brokers[sent%3], fmt.Sprint("SEND t ", sent)); got != fmt.Sprintf("+OK t/0@%d disk", sent) {
			t.Fatalf("record %d: %s", sent, got)
		}
		if head, value := reader.Read(), reader.Read(); value != fmt.Sprint(sent) {
			t.Fatalf("the subscription got %q %q in place of record %d", head, value, sent)
		}
		sent++
	}
	publish()
	old := testcluster.Backup(t, filepath.Join(brokers[0].Data, "logs", "t-0"))
	for _, to := range []int{2, 1, 3, 2} {
		ask(t, brokers[2], fmt.Sprint("CLUSTER MOVE t/0 to=", to), "DATA")
		harness.Eventually(t, "the move has ended", func() bool { publish(); return strings.Contains(query(brokers[2], "CLUSTER MOVES"), `"count":0,`) })
		awaitHolders(t, brokers, "t", to)
		publish()
	}
	brokers[1].Kill()
	brokers[1].Restart()
	awaitAnswer(t, brokers[0], "SEND t last", fmt.Sprintf("+OK t/0@%d ", sent))
	if got := read(t, brokers[2], "t/0@earliest", sent+1); len(got) != sent+1 {
		t.Errorf("%d of %d records are left", len(got), sent+1)
	}
	if err := os.Rename(old, filepath.Join(brokers[0].Data, "logs", "t-0")); err != nil {
		t.Fatal(err)
	}
	awaitAnswer(t, brokers[1], "CLUSTER INFO", "logs/t-0 in the data directory is an old copy")
	ask(t, brokers[0], "TOPIC ALTER t replicas=3", "+OK")
	awaitInSync(t, brokers[0], "t", 3)
	ask(t, brokers[0], "TOPIC ALTER t replicas=1", "+OK")
	awaitMoved(t, brokers[0])
	awaitHolders(t, brokers, "t", placements(t, brokers[0], "t")[0].Replicas[0])
}

func TestMoveContinuesAfterAKillAtEachStep(t *testing.T) {
	t.Parallel()
	brokers := startQuick(t, 3, "cluster: {balance: off, move_rate: 1MiB}")
	ask(t, brokers[0], "TOPIC CREATE t replicas=1 segment.bytes=128KiB", "+OK")
	records, from := fillTo(t, brokers[0], "t", 1_500_000), placements(t, brokers[0], "t")[0].Leader
	for _, step := range []string{`"count":1`, `"state":"copying"|"count":0,`, `"state":"(switching|deleting)"|"count":0,`} {
		for _, victim := range []string{"source", "target", "controller"} {
			var info struct{ Controller int }
			harness.Eventually(t, "there is a controller", func() bool {
				return json.Unmarshal([]byte(query(brokers[from-1], "CLUSTER INFO")), &info) == nil && info.Controller > 0
			})
			to := from%3 + 1
			awaitAnswer(t, brokers[to-1], fmt.Sprint("CLUSTER MOVE t/0 to=", to), `"count":1`)
			harness.Eventually(t, step, func() bool {
				return step == `"count":1` || regexp.MustCompile(step).MatchString(query(brokers[to-1], "CLUSTER MOVES"))
			})
			killed := brokers[map[string]int{"source": from, "target": to, "controller": info.Controller}[victim]-1]
			killed.Kill()
			killed.Restart()
			awaitHolders(t, brokers, "t", to)
			awaitMoved(t, brokers[to-1])
			awaitAnswer(t, brokers[to-1], "SEND t x", fmt.Sprintf("+OK t/0@%d ", records))
			records, from = records+1, to
		}
	}
	if got := read(t, brokers[0], "t/0@earliest", records); len(got) != records {
		t.Errorf("%d of %d records are left", len(got), records)
	}
}

func TestTroubleDuringAMove(t *testing.T) {
	t.Parallel()
	zk, config := zookeepertest.Start(t), quickConfig(t, "cluster: {move_rate: 16KiB}")
	brokers := startAt(t, zk, 3, "--config", config)
	run := shellAt(t, brokers[0])
	begin := func(topic string) {
		t.Helper()
		ask(t, brokers[0], "TOPIC CREATE "+topic+" replicas=1 segment.bytes=64KiB", "+OK")
		ask(t, brokers[0], "CLUSTER MOVE "+topic+"/0 to=1", "DATA")
		awaitMoved(t, brokers[0])
		fillTo(t, brokers[0], topic, 3_000_000)
		run("trunkline cluster move "+topic+"/0 --to 2 --no-wait", true, "PARTITION …\n"+topic+"/0 …planned\nmoves: 1; to copy: 2.9 MiB, in about 3m…s at 16 KiB/s\nautomatic balancing pauses…")
		awaitAnswer(t, brokers[1], "CLUSTER MOVES", `"state":"copying"`)
	}
	begin("t")
	run("trunkline cluster move t/0 --to 3", false, "…t/0 is moving to the brokers [2]…wait for that move, or cancel it…")
	run("trunkline cluster cancel", true, "…no move is pending\n")
	awaitHolders(t, brokers, "t", 1)

	begin("gone")
	ask(t, brokers[2], "TOPIC DELETE gone", "+OK")
	harness.Eventually(t, "the files are deleted", func() bool { return len(segmentsOf(brokers[0], "gone"))+len(segmentsOf(brokers[1], "gone")) == 0 })

	begin("grown")
	ask(t, brokers[2], "TOPIC ALTER grown partitions=3 accept_reorder=true", "+OK")
	zk.Kill()
	awaitAnswer(t, brokers[0], "CLUSTER CANCEL", "-ERR METADATA_UNAVAILABLE")
	awaitAnswer(t, brokers[0], "CLUSTER RESTART-CHECK 3", "without the metadata store")
	zk.Restart()
	text, _ := os.ReadFile(config)
	if err := os.WriteFile(config, bytes.Replace(text, []byte("16KiB"), []byte("0"), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, b := range brokers {
		if err := syscall.Kill(b.PID(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	awaitHolders(t, brokers, "grown", 2)
	for command, want := range map[string]string{
		"move t/0 --to 9": "there is no broker 9", "move t/0 --to 1,2": "t/0 has 1 replicas, and 2 brokers are named", "move t/7 --to 1": "no partition 7",
		"move u/0 --to 1": "topic u does not exist", "move t --to 1": "is no partition", "move t/0 --to 1,1": "needs the ids of different brokers",
		"drain two": "is no broker", "drain 9": "there is no broker 9", "rm 2": "broker 2 runs and is not drained",
	} {
		run("trunkline cluster "+command, false, "…"+want+"…")
	}
}

func TestMoveIsTakenBackWhenItsTargetFills(t *testing.T) {
	t.Parallel()
	disk, zk, config := harness.NewDiskOfSize(t, "ext4", 64<<20), zookeepertest.Start(t), quickConfig(t, "cluster: {move_rate: 16KiB}")
	brokers := append(startAt(t, zk, 1, "--config", config), harness.StartOn(t, filepath.Join(disk.At, "data"), "--zookeeper", zk.Address, "--config", config))
	connected(t, brokers...)
	ask(t, brokers[0], "TOPIC CREATE t replicas=1 segment.bytes=64KiB", "+OK")
	fillTo(t, brokers[0], "t", 3_000_000)
	ask(t, brokers[0], "CLUSTER MOVE t/0 to=2", "DATA")
	awaitAnswer(t, brokers[0], "CLUSTER MOVES", `"state":"copying"`)
	disk.Fill(0)
	awaitHolders(t, brokers, "t", 1)
	awaitAnswer(t, brokers[0], "CLUSTER INFO", `"full":true`)
	ask(t, brokers[0], "CLUSTER MOVE t/0 to=2", "-ERR BAD_ARGS 'the disk of broker 2 has no room for t/0")
	ask(t, brokers[0], "SEND t x", "+OK")
}

func TestCommandWaitsThroughARestartAndDoctorNamesARestoredOnlyCopy(t *testing.T) {
	t.Parallel()
	zk, c := zookeepertest.Start(t), &trio{t: t}
	for range 3 {
		c.brokers = append(c.brokers, harness.Start(t, "--zookeeper", zk.Address, "--listen", harness.FreeAddress(t), "--config", quickConfig(t, "cluster: {move_rate: 128KiB}")))
	}
	connected(t, c.brokers...)
	run, target := shellAt(t, c.brokers[0]), c.brokers[1]
	ask(t, c.brokers[0], "TOPIC CREATE t replicas=1 segment.bytes=64KiB", "+OK")
	fillTo(t, c.brokers[0], "t", 600_000)
	target.Term()
	older := testcluster.Backup(t, target.Data)
	target.Restart()
	connected(t, c.brokers...)
	var command sync.WaitGroup
	command.Go(func() {
		shellAt(t, c.brokers[2])("trunkline cluster move t/0 --to 2", true, "…t/0 is on the brokers 2\n")
	})
	awaitAnswer(t, c.brokers[0], "CLUSTER MOVES", `"state":"copying"`)
	c.brokers[2].Term() // it first answers the request that has begun the move
	c.brokers[2].Restart()
	command.Wait()

	target.Term()
	testcluster.Restore(t, target.Data, older)
	target.Restart()
	connected(t, c.brokers...)
	awaitAnswer(t, c.brokers[0], "METADATA t", `"leader":-1,`)
	run("trunkline doctor", false, "…t/0 has no leader…cluster elect --unclean t/0…")
}
