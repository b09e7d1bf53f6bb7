package compaction

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestNewestRecordsStayWithMoreKeysThanMemory(t *testing.T) {
	t.Parallel()
	s := open(t, harness.StartIn(t, []string{"TRUNKLINE_CLEANER_MEMORY=64KiB"}, "--listen", harness.FreeAddress(t)),
		"segment.bytes=64KiB", "compact.tombstones=1h")
	s.update(0, 3000, "one")
	s.update(0, 2000, strings.Repeat("two", 20), trunkline.WithCompression(trunkline.Zstd))
	s.update(1000, 1500, "")
	s.update(0, 1, "three")
	s.compactTo(3000)
	s.run("trunkline topic info t", 0, "CLEANER", "idle", "compact.tombstones")
	s.run("trunkline get t -c 5000 | wc -l", 0, "3000")
	expect(t, s.page("/topics/t/partitions"), "to clean")
	expect(t, s.page("/metrics"), "\ntrunkline_cleaner_failures_total 0\n")

	s.server.Kill()
	s.server.Restart()
	s.run("trunkline topic alter t --set compact.tombstones=0", 0)
	harness.Eventually(t, "the tombstones of a quiet topic have gone", func() bool { return s.check() == 2500 })
	s.run("trunkline topic copy t copy && trunkline topic info copy", 0, "records: 2500", "compact")
	s.run("trunkline topic rm t", 0)
	s.run("trunkline topic rm copy", 0)
	if left, _ := filepath.Glob(filepath.Join(s.server.Data, "cleaner", "*", "*")); len(left) > 0 {
		t.Errorf("deleted topics leave %v", left)
	}
}

func TestReadersGetTheStateWhileSegmentsAreReplaced(t *testing.T) {
	t.Parallel()
	s := open(t, harness.Start(t), "segment.bytes=64KiB", "compact.tombstones=1h")
	for round := range 20 {
		s.update(round*50, round*50+2000, fmt.Sprint(strings.Repeat("v", 100), round))
		must(t, s.CompactTopic(patient(t), "t"))
		s.check()
	}
	s.compactTo(len(s.want))
}

func TestGroupsAndPositionsSkipRemovedRecords(t *testing.T) {
	t.Parallel()
	s := open(t, harness.Start(t))
	s.update(0, 100, "one")
	s.run("trunkline group create t:workers --set share=records --set ack=explicit --set start=earliest", 0)
	s.run("trunkline group create readers --set start=earliest", 0)
	for _, group := range []string{"readers", "t:workers --ack"} {
		s.run("timeout 20 trunkline sub t -c 10 --group "+group, 0)
	}
	s.update(0, 99, "two")
	s.compactTo(100)
	for _, group := range []string{"readers", "t:workers --ack"} {
		s.run("timeout 20 trunkline sub t -c 100 -f '%o\\n' --group "+group+" 2> /dev/null | sort -n | sed -n '1p;$p' | xargs", 0, "99 198")
	}
	harness.Eventually(t, "the groups have no lag", func() bool {
		return strings.Contains(s.page("/v1/groups/readers/lag"), `"lag":0`) && strings.Contains(s.page("/v1/groups/t:workers/lag"), `"lag":0`)
	})
	s.run("timeout 20 trunkline sub t/0@50 --until 100 -f '<%o>' 2> /dev/null; echo .", 0, "<99>.")
	s.run("timeout 20 trunkline sub t/0@10 --until 60 -f '<%o>' 2> /dev/null | wc -c", 0, "0")
	s.run("trunkline get t@1h -c 1 --json", 0, `"offset":99`)
}

// produce returns a PRODUCE of one batch. The key "" stands for none.
func produce(t *testing.T, c record.Codec, producer int64, sequence int32, keys ...string) string {
	var builder record.Builder
	builder.Reset(nil)
	for _, key := range keys {
		r := record.Record{Timestamp: 1, Value: []byte(strings.Repeat("v", 200))}
		if key != "" {
			r.Key = []byte(key)
		}
		builder.Append(&r)
	}
	packer, err := codec.NewPacker(c)
	must(t, err)
	b, err := packer.Pack(builder.Finish(0, 0))
	must(t, err)
	if producer >= 0 {
		b.SetProducer(producer, 0, sequence)
	}
	return fmt.Sprintf("PRODUCE t/0 %d\r\n%s", len(b), []byte(b))
}

func TestRecordWithoutKeyIsRefused(t *testing.T) {
	t.Parallel()
	s := open(t, harness.Start(t))
	l := s.server.Dial()
	expect(t, l.Ask("SEND t value"), "-ERR KEY_REQUIRED")
	l.Send("SEND t#k 1\r\nSEND t/0 2\r\nSEND t#k 3\r\n") // the second one would join the run of the first
	expect(t, l.Read(), "+OK t/0@0")
	expect(t, l.Read(), "-ERR KEY_REQUIRED")
	expect(t, l.Read(), "+OK t/0@1")
	for c := record.CodecNone; c <= record.CodecZstd; c++ {
		expect(t, l.Ask(produce(t, c, -1, 0, "a", "")), "-ERR KEY_REQUIRED")
	}
	expect(t, l.Ask(produce(t, record.CodecGzip, -1, 0, "a", "b")), "+OK t/0@2")
	got, err := http.Post("http://"+s.server.HTTP+"/v1/topics/t/records", "application/octet-stream", strings.NewReader("v"))
	must(t, err)
	must(t, got.Body.Close())
	expect(t, got.Status, "400")

	p, err := s.NewProducer()
	must(t, err)
	keyed, keyless := &trunkline.Message{Key: []byte("k")}, &trunkline.Message{}
	must(t, p.Produce(patient(t), "t", keyed, nil))
	if err := p.Produce(patient(t), "t", keyless, nil); !errors.Is(err, trunkline.ErrInvalid) || !errors.Is(err, errcode.Of(errcode.KeyRequired)) {
		t.Errorf("the producer returns %v", err)
	}
	must(t, p.Flush(patient(t)))
	s.run("trunkline topic alter t --set cleanup=delete && trunkline pub t value", 0, "t/0@5")
	_, err = p.ProduceAll(patient(t), "t", keyless)
	must(t, errors.Join(err, p.Close(patient(t))))
}

func TestConflictingSettingsAreRefused(t *testing.T) {
	t.Parallel()
	l := open(t, harness.Start(t)).server.Dial()
	for _, c := range [][2]string{
		{"TOPIC CREATE a cleanup=squeeze", "delete, compact, or both (compact,delete)"},
		{"TOPIC CREATE a compact.lag=-1", "BAD_SETTING"},
		{"TOPIC CREATE a cleanup=compact storage=archive", "the store archive does not support compaction"},
		{"TOPIC ALTER t retention.time=1h", "choose cleanup=compact,delete"},
		{"TOPIC ALTER t partitions=2", "accept_reorder=true"}, // t has no records
		{"TOPIC ALTER t cleanup=compact,delete retention.time=1h", "+OK"},
		{"TOPIC CREATE plain", "+OK"},
		{"TOPIC COMPACT plain", "is not compacted"},
		{"TOPIC COMPACT missing", "UNKNOWN_TOPIC"},
	} {
		expect(t, l.Ask(c[0]), c[1])
	}
}

func TestProducerContinuesAfterItsRecordsAreCompacted(t *testing.T) {
	t.Parallel()
	s := open(t, harness.Start(t))
	l := s.server.Dial()
	expect(t, l.Ask(produce(t, record.CodecNone, 7, 0, "kept")), "+OK t/0@0")
	for i := range int32(8) {
		expect(t, l.Ask(produce(t, record.CodecNone, 7, 1+i, "key0")), "+OK")
	}
	s.want["kept"] = strings.Repeat("v", 200)
	s.update(0, 1, "other")
	s.compactTo(2)
	s.server.Kill()
	must(t, os.RemoveAll(filepath.Join(s.server.Data, "dedup")))
	s.server.Restart()
	l = s.server.Dial()
	expect(t, l.Ask(produce(t, record.CodecNone, 7, 6, "key0")), "+OK t/0@6")
	expect(t, l.Ask(produce(t, record.CodecNone, 7, 9, "key0")), "+OK t/0@10")
}

func TestRecordsStayWhileTheirIDsAreRemembered(t *testing.T) {
	t.Parallel()
	s := open(t, harness.Start(t), "duplicate.window=1h")
	s.run("trunkline pub t --key key0 --header Nats-Msg-Id:1 old", 0)
	s.update(0, 1, "new")
	s.run("trunkline topic compact t", 1, "duplicate.window")
	if got := s.check(); got != 2 {
		t.Errorf("%d records remain", got)
	}
	s.run("trunkline topic alter t --set duplicate.window=0", 0)
	s.compactTo(1)
}

func TestDamageStopsTheCleanerAndIsReported(t *testing.T) {
	if harness.InCluster() {
		t.Skip("another replica repairs the damage")
	}
	t.Parallel()
	s := open(t, harness.Start(t))
	s.update(0, 100, "first")
	s.compactTo(100)
	file, err := os.OpenFile(filepath.Join(s.server.Data, "logs", "t-0", "00000000000000000000.log"), os.O_RDWR, 0)
	must(t, err)
	defer file.Close()
	was := make([]byte, 1)
	_, err = file.ReadAt(was, 100)
	must(t, err)
	_, err = file.WriteAt([]byte{^was[0]}, 100)
	must(t, err)
	s.update(0, 50, "second")
	s.run("trunkline topic compact t", 1, "t/0 is not cleaned")
	s.run("trunkline doctor; true", 0, "t/0 is not cleaned")
	expect(t, s.page("/metrics"), `trunkline_problems{kind="uncleaned_logs"} 1`)

	_, err = file.WriteAt(was, 100)
	must(t, err)
	s.compactTo(100)
	expect(t, s.page("/metrics"), `trunkline_problems{kind="uncleaned_logs"} 0`)
}

func TestPassOnAFullDiskFreesItAndLosesNothing(t *testing.T) {
	if harness.InCluster() {
		t.Skip("the disk is that of one broker")
	}
	t.Parallel()
	disk := harness.NewDiskOfSize(t, "ext4", 64<<20)
	s := open(t, harness.StartOn(t, filepath.Join(disk.At, "data")), "compact.lag=1h")
	for range 2 {
		s.update(0, 4000, strings.Repeat("v", 3000))
	}
	s.compactTo(8000)
	free := disk.Fill(1 << 20)
	s.run("trunkline topic alter t --set compact.lag=0", 0)
	s.compactTo(4000)
	s.check()
	free()
}
