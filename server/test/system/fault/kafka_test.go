package fault

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func TestKafkaClientsRetryWhileTheDiskIsFull(t *testing.T) {
	testenv.Root(t)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=48m"); err != nil {
		harness.Missing(t, "a small file system: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := harness.StartOn(t, filepath.Join(disk, "data"), "--kafka", "127.0.0.1:0")
	s.Dial().Ask("SEND t x")
	c, stored := kafkaconn.Dial(t, s.Kafka), int64(0)
	commit := func() error {
		err := kerr.ErrorForCode(kafkaconn.Code(c.Ask(&kmsg.OffsetCommitRequest{Version: 9, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: stored + 1}}},
		}})))
		if err == nil {
			stored++
		}
		return err
	}
	produce := func() error {
		return kerr.ErrorForCode(kafkaconn.Code(c.Ask(kafkaconn.Produce("t", 0, kafkaconn.Batch("y")))))
	}
	expectPosition := func(unknown int64) { // a refused commit may still be stored
		t.Helper()
		res := c.Ask(&kmsg.OffsetFetchRequest{Version: 7, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}})
		got := res.(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset
		if kafkaconn.Code(res) != 0 || got < stored || got > stored+unknown {
			t.Errorf("got %+v, want the position %d", res, stored)
		}
	}
	harness.Eventually(t, "a commit is stored", func() bool { return commit() == nil })
	free := fill(t, disk)
	for _, request := range []func() error{commit, produce} {
		err := request()
		for n := 0; err == nil && n < 100_000; n++ { // reserved space is used first
			err = request()
		}
		if !kerr.IsRetriable(err) {
			t.Errorf("the full disk gives %v", err)
		}
	}
	expectPosition(1)
	free()
	harness.Eventually(t, "a commit and a batch are stored", func() bool { return commit() == nil && produce() == nil })
	s.Kill()
	s.Restart()
	c = kafkaconn.Dial(t, s.Kafka)
	harness.Eventually(t, "the groups are loaded", func() bool { return kafkaconn.Code(c.Ask(&kmsg.ListGroupsRequest{})) == 0 })
	expectPosition(0)
}
