package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// numberedRequest returns a PRODUCE to t/0 with the n-th batch of a producer, which has two records of 4 KiB. Producer
// -1 has no id.
func numberedRequest(producer int64, n int) string {
	var builder record.Builder
	builder.Reset(nil)
	for range 2 {
		builder.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: make([]byte, 4<<10)})
	}
	b := builder.Finish(0, -1)
	if producer >= 0 {
		b.SetProducer(producer, 0, int32(2*n))
	}
	return fmt.Sprintf("PRODUCE t/0 %d\r\n%s\r\n", len(b), b)
}

// idRequest returns an HPUB to t/0 with a message id and more headers.
func idRequest(id, more string) string {
	header := "NATS/1.0\r\nNats-Msg-Id: " + id + "\r\n" + more + "\r\n"
	return fmt.Sprintf("HPUB t/0 %d %d\r\n%s\r\n", len(header), len(header), header)
}

// longAgo makes a record's id invisible to a search of the log by time.
const longAgo = "Timestamp: 2020-01-01T00:00:00.000Z\r\n"

// pipeline sends all requests at once. want has an offset or an error code for each.
func pipeline(t *testing.T, s *harness.Server, want string, requests ...string) {
	t.Helper()
	c := s.Dial()
	defer func() { _ = c.Conn().Close() }()
	c.Send(strings.Join(requests, ""))
	var got, lines []string
	for i := range requests {
		lines = append(lines, c.Read())
		got = append(got, strings.TrimPrefix(strings.Fields(lines[i])[1], "t/0@"))
	}
	if strings.Join(got, " ") != want {
		t.Fatalf("want %s, got:\n%s", want, strings.Join(lines, "\n"))
	}
}

func snapshotsOf(s *harness.Server) []string {
	files, _ := filepath.Glob(filepath.Join(s.Data, "dedup", "*", "*")) // the pattern is valid
	return files
}

func TestRetriesAreRecognizedAfterRollsAndRestarts(t *testing.T) {
	s := harness.Start(t)
	ask(t, s, "TOPIC CREATE t segment.bytes=64KiB", "+OK")
	pipeline(t, s, "0 1 2", idRequest("old", longAgo), idRequest("a", ""), numberedRequest(1, 0))
	for n := range 30 {
		pipeline(t, s, strconv.Itoa(4+2*n), numberedRequest(2, n))
	}
	pipeline(t, s, "64", idRequest("b", ""))
	restart := func() {
		t.Helper()
		s.Restart()
		pipeline(t, s, "2 SEQUENCE_UNKNOWN 54 62 SEQUENCE_GAP 1 64", numberedRequest(1, 0), numberedRequest(2, 24), numberedRequest(2, 25),
			numberedRequest(2, 29), numberedRequest(2, 31), idRequest("a", ""), idRequest("b", ""))
	}
	s.Kill()
	restart()
	pipeline(t, s, "0 65", idRequest("old", ""), idRequest("last", longAgo)) // only a snapshot has the time of this id
	s.Term()
	restart()
	pipeline(t, s, "65", idRequest("last", ""))
	s.Kill()
	for _, file := range snapshotsOf(s) {
		if err := os.Truncate(file, 40); err != nil {
			t.Fatal(err)
		}
	}
	restart()

	s.Term()
	orphan := filepath.Join(s.Data, "dedup", strings.Repeat("0", 32), "0.0") // of a topic that was deleted just before a crash
	if err := os.MkdirAll(orphan, 0o755); err != nil || len(snapshotsOf(s)) != 2 {
		t.Fatal(err, snapshotsOf(s))
	}
	restart()
	pipeline(t, s, "66", numberedRequest(2, 30))
	ask(t, s, "TOPIC DELETE t", "+OK")
	harness.Eventually(t, "the snapshots are deleted", func() bool { return len(snapshotsOf(s)) == 0 })
	ask(t, s, "TOPIC CREATE t", "+OK")
	pipeline(t, s, "SEQUENCE_UNKNOWN 0 2", numberedRequest(2, 30), numberedRequest(1, 0), idRequest("a", ""))
}

func TestRetriesAreRecognizedInStoreWithoutFiles(t *testing.T) {
	s := harness.Start(t)
	ask(t, s, "TOPIC CREATE t storage=archive", "+OK")
	for _, stop := range []func(){s.Kill, func() { s.Term() }, s.Kill} {
		pipeline(t, s, "0 2 0", numberedRequest(1, 0), numberedRequest(1, 1), numberedRequest(1, 0))
		stop()
		s.Restart()
	}
}

func TestForwardedRequestsOfProducersGetTheirOwnOutcomes(t *testing.T) {
	brokers := start(t, 2)
	ask(t, brokers[0], "TOPIC CREATE t", "+OK")
	for i, s := range brokers { // one of them forwards
		a, b, at := int64(2*i), int64(2*i+1), 10*i
		pipeline(t, s, fmt.Sprintf("%d %d %[1]d SEQUENCE_GAP %[3]d SEQUENCE_UNKNOWN %d %d %[2]d", at, at+2, at+4, at+6, at+8),
			numberedRequest(a, 0), numberedRequest(b, 0), numberedRequest(a, 0), numberedRequest(b, 2), numberedRequest(a, 1),
			numberedRequest(9, 1), numberedRequest(-1, 0), numberedRequest(b, 1), numberedRequest(b, 0))
		pipeline(t, brokers[1-i], strconv.Itoa(at+4), numberedRequest(a, 1))
		chained := func(n int) string { return strings.Replace(numberedRequest(a, n), "t/0", "t/0 chain=1", 1) }
		pipeline(t, s, fmt.Sprint(at+4, " SEQUENCE_GAP CHAIN_BROKEN"), chained(1), chained(3), chained(2))
	}
}

// startWithCopies starts three brokers with the replicated topic t. leader waits until all replicas are in sync, and
// returns the index of the broker that leads.
func startWithCopies(t *testing.T, opts ...trunkline.Option) (_ []*harness.Server, _ *trunkline.Client, leader func() int) {
	t.Setenv("TRUNKLINE_ZOOKEEPER_SESSION", "4s")
	brokers := start(t, 3)
	ask(t, brokers[0], "TOPIC CREATE t replicas=3 segment.bytes=256KiB", "+OK")
	c, err := trunkline.Dial(t.Context(), brokers[0].Client, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return brokers, c, func() (index int) {
		harness.Eventually(t, "all replicas are in sync", func() bool {
			m, err := c.Metadata(t.Context(), "t")
			if err != nil || len(m.Topics[0].Partitions) == 0 {
				return false
			}
			p := m.Topics[0].Partitions[0]
			index = int(p.Leader) - 1
			return index >= 0 && len(p.ISR) == 3
		})
		return index
	}
}

func TestRetriesAreRecognizedByTheNextLeader(t *testing.T) {
	brokers, _, leader := startWithCopies(t)
	first := leader()
	requests := []string{idRequest("a", ""), numberedRequest(1, 0), numberedRequest(1, 1)}
	pipeline(t, brokers[first], "0 1 3", requests...)
	for n := range 40 {
		pipeline(t, brokers[first], strconv.Itoa(5+2*n), numberedRequest(2, n))
	}
	brokers[first].Kill()
	for _, s := range []*harness.Server{brokers[(first+1)%3], brokers[(first+2)%3]} {
		if len(snapshotsOf(s)) == 0 {
			t.Error("a follower has saved nothing at its roll")
		}
		c := s.Dial()
		harness.Eventually(t, "there is another leader", func() bool {
			c.Send(idRequest("b", ""))
			return strings.HasPrefix(c.Read(), "+OK")
		})
		pipeline(t, s, "0 1 3 83 86", append(requests, numberedRequest(2, 39), numberedRequest(1, 2))...)
	}
}

func TestProducerStoresEachRecordOnceAcrossLeaderKills(t *testing.T) {
	var acked, unknown atomic.Int64
	brokers, c, leader := startWithCopies(t, trunkline.WithHooks(trunkline.Hooks{Retried: func(r trunkline.Retried) {
		if r.Unknown {
			unknown.Add(1)
		}
	}}))
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.Patience)
	defer cancel()
	p, err := c.NewProducer(trunkline.WithBatchBytes(1024), trunkline.WithBufferBytes(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	producing, stop := context.WithCancel(ctx)
	var load errgroup.Group
	defer func() { cancel(); _ = load.Wait() }()
	load.Go(func() error {
		for i := 0; producing.Err() == nil; i++ {
			_ = p.Produce(producing, "t", &trunkline.Message{Value: []byte(strconv.Itoa(i))}, func(a trunkline.Ack, err error) {
				if acked.Add(1); (err != nil || int(a.Offset) != i) && !t.Failed() {
					t.Errorf("record %d: offset %d, %v", i, a.Offset, err)
				}
			})
		}
		return p.Close(ctx)
	})
	progress := func() {
		goal := acked.Load() + 5000
		harness.Eventually(t, "records are acknowledged", func() bool { return acked.Load() > goal })
	}
	for range 3 {
		progress()
		s := brokers[leader()]
		s.Kill()
		progress()
		s.Restart()
	}
	stop()
	if err := load.Wait(); err != nil {
		t.Fatal(err)
	}
	n := 0
	brokers[leader()].ReadAll("t/0", func(at, value string) {
		if value != strconv.Itoa(n) {
			t.Fatalf("%s has record %s", at, value)
		}
		n++
	})
	if t.Logf("%d records, %d batches with an unknown outcome", n, unknown.Load()); int64(n) != acked.Load() {
		t.Errorf("%d were acknowledged", acked.Load())
	}
}
