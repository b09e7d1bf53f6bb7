package tlfake_test

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"log"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const patience = 20 * time.Second

func start(t *testing.T, opts ...tlfake.Option) (context.Context, *tlfake.Server, *trunkline.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	s, err := tlfake.New(opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(s.Close(), s.Close()); err != nil {
			t.Error(err)
		}
	})
	c, err := trunkline.Dial(ctx, s.Address(), trunkline.WithoutRetry())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return ctx, s, c
}

func TestClusterInfoDescribesALoneBroker(t *testing.T) {
	ctx, s, c := start(t)
	if err := c.CreateTopic(ctx, "t", trunkline.TopicConfig{Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if info.Level != 0 || info.Controller != nil || len(info.Offline) != 0 || len(info.Brokers) != 1 {
		t.Fatalf("got %+v", info)
	}
	b := info.Brokers[0]
	if at := net.JoinHostPort(b.Host, strconv.Itoa(b.Port)); at != s.Address() || b.State != "running" || b.Partitions != 3 {
		t.Errorf("got %+v, the server is at %s", b, s.Address())
	}
}

func TestFailRefusesAndFailAfterDoesNot(t *testing.T) {
	ctx, s, c := start(t)
	publish := func() error {
		_, err := c.PublishSync(ctx, "t", &trunkline.Message{Value: []byte("x")})
		return err
	}
	s.Fail(errcode.StorageFull, 2)
	s.FailAfter(errcode.StorageUnknown, 1)
	for i, want := range []error{trunkline.ErrUnavailable, trunkline.ErrUnavailable, trunkline.ErrOutcomeUnknown, nil} {
		if err := publish(); !errors.Is(err, want) {
			t.Errorf("publish %d: %v; want %v", i, err, want)
		}
	}
	if info, err := c.TopicInfo(ctx, "t"); err != nil || info.Partitions[0].End != 2 {
		t.Errorf("%+v, %v: two publishes were carried out", info, err)
	}
	s.Fail(errcode.MetadataUnavailable, 1, line.Topic)
	if err := publish(); err != nil {
		t.Errorf("another verb: %v", err)
	}
	if _, err := c.Topics(ctx); !errors.Is(err, trunkline.ErrUnavailable) {
		t.Errorf("TOPIC: %v", err)
	}
	s.Fail(errcode.StorageFull, 5)
	s.Mend()
	if err := publish(); err != nil {
		t.Errorf("mended: %v", err)
	}
}

func TestCutAfterExecutesRequestWithoutResponse(t *testing.T) {
	ctx, s, c := start(t)
	s.CutAfter(2)
	for i, want := range []error{nil, trunkline.ErrOutcomeUnknown} {
		if _, err := c.PublishSync(ctx, "t", &trunkline.Message{}); !errors.Is(err, want) {
			t.Errorf("publish %d: %v; want %v", i, err, want)
		}
	}
	other, err := trunkline.Dial(ctx, s.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if info, err := other.TopicInfo(ctx, "t"); err != nil || info.Partitions[0].End != 2 {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestRefuseClosesConnections(t *testing.T) {
	ctx, s, c := start(t)
	s.Refuse(true)
	if _, err := trunkline.Dial(ctx, s.Address(), trunkline.WithoutRetry()); !errors.Is(err, trunkline.ErrConnect) {
		t.Errorf("%v", err)
	}
	if _, err := c.Topics(ctx); err != nil {
		t.Errorf("a connection that is there: %v", err)
	}
	s.Disconnect()
	if err := c.Flush(ctx); err == nil {
		t.Error("a connection that was cut flushes")
	}
	s.Refuse(false)
	if c, err := trunkline.Dial(ctx, s.Address()); err != nil {
		t.Error(err)
	} else {
		c.Close()
	}
}

// rawConn is a connection without a client.
type rawConn struct {
	t *testing.T
	net.Conn
	*bufio.Reader
}

func dialRaw(t *testing.T, s *tlfake.Server) rawConn {
	t.Helper()
	nc, err := net.Dial("tcp", s.Address())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	_ = nc.SetDeadline(time.Now().Add(patience))
	return rawConn{t, nc, bufio.NewReader(nc)}
}

// until reads lines up to one that begins with prefix, and returns it.
func (c rawConn) until(prefix string) string {
	c.t.Helper()
	for {
		text, err := c.ReadString('\n')
		if err != nil {
			c.t.Fatalf("no line begins with %q: %v", prefix, err)
		}
		if strings.HasPrefix(text, prefix) {
			return strings.TrimSpace(text)
		}
	}
}

func TestRefusedRecordBecomesADeadLetter(t *testing.T) {
	_, s, _ := start(t)
	c := dialRaw(t, s)
	fmt.Fprintf(c, "SEND jobs x\nGROUP CREATE jobs:q share=records ack=explicit max_deliver=2 dead_letter=failed\nSUB jobs q 1\n")
	for attempt := 1; attempt <= 2; attempt++ {
		subject := strings.Fields(c.until("MSG jobs/0@0 1 $JS.ACK.jobs.jobs:q." + strconv.Itoa(attempt)))[3]
		fmt.Fprintf(c, "PUB %s 4\n-NAK\n", subject)
	}
	fmt.Fprintf(c, "GET failed\nGROUP INFO jobs:q\n")
	c.until("Dead-Letter-Source: jobs/0@0")
	if info := c.until("{"); !strings.Contains(info, `"given_up":1,`) || !strings.Contains(info, `"lag":0,`) {
		t.Error(info)
	}
}

func TestSubscribeToRecordedSubjectContinuesAfterDisconnect(t *testing.T) {
	ctx, s, c := start(t)
	if err := c.CreateTopic(ctx, "sensors", trunkline.TopicConfig{Settings: map[string]string{"subjects": "sensors.>"}}); err != nil {
		t.Fatal(err)
	}
	reader, err := trunkline.Dial(ctx, s.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	sub, err := reader.Subscribe(ctx, "sensors.attic@earliest")
	if err != nil {
		t.Fatal(err)
	}
	next, stop := iter.Pull2(sub.Messages(ctx))
	defer stop()
	raw := dialRaw(t, s)
	for i := range 3 {
		fmt.Fprintf(raw, "SEND sensors.cellar no\nSEND sensors.attic %d\n", i)
		raw.until(fmt.Sprintf("+OK sensors/0@%d ", 2*i+1))
		r, err, _ := next()
		if err != nil || string(r.Value) != strconv.Itoa(i) || r.Topic != "sensors" || string(r.Key) != "sensors.attic" {
			t.Fatalf("record %d: %+v, %v", i, r, err)
		}
		if i == 0 {
			s.Disconnect()
			raw = dialRaw(t, s)
		}
	}
}

func TestProduceRefusesABatchWithBrokenRecords(t *testing.T) {
	_, s, _ := start(t)
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Timestamp: 1, Value: []byte("one")})
	batch := b.Finish(0, 0)
	const checksumAt, attributesAt, recordsAt = 17, 21, 61
	batch[recordsAt] += 2 // the record claims one byte more than it has
	binary.BigEndian.PutUint32(batch[checksumAt:], crc32.Checksum(batch[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
	if err := record.Batch(batch).Check(); err != nil {
		t.Fatalf("the header must be valid: %v", err)
	}
	c := dialRaw(t, s)
	fmt.Fprintf(c, "PRODUCE t/0 %d\r\n%s\r\nTOPIC INFO t\r\n", len(batch), []byte(batch))
	c.until("INFO ")
	for _, want := range []errcode.Code{errcode.BadBatch, errcode.UnknownTopic} {
		if got := c.until(""); !strings.HasPrefix(got, "-ERR") || !strings.Contains(got, string(want)) {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
}

func TestATopicHasAtMostOneReplicaPerBroker(t *testing.T) {
	ctx, s, client := start(t, tlfake.WithBrokers(3))
	c := dialRaw(t, s)
	c.until("INFO ")
	for _, step := range [][2]string{
		{"TOPIC CREATE t replicas=4", "the cluster has 3"},
		{"TOPIC CREATE t replicas=2 min.insync=3", "is more than replicas=2"},
		{"TOPIC CREATE t replicas=2 partitions=2", "+OK t"},
		{"TOPIC ALTER t replicas=1", "+OK t"},
		{"TOPIC ALTER t replicas=3", "+OK t"},
	} {
		fmt.Fprintf(c, "%s\r\n", step[0])
		if got := c.until(""); !strings.Contains(got, step[1]) {
			t.Fatalf("%s: got %s, want %s", step[0], got, step[1])
		}
	}
	topic, err := client.TopicInfo(ctx, "t")
	if err != nil {
		t.Fatal(err)
	}
	p := topic.Partitions[1]
	if got := fmt.Sprintf("%d %v %v %s", p.Leader, p.Replicas, p.ISR, topic.Settings["min.insync"]); got != "2 [2 3 1] [2 3 1] 2" {
		t.Errorf("leader, replicas, ISR and min.insync are %s", got)
	}
}

func TestOptionsSetPartitionsAndMaxPayload(t *testing.T) {
	ctx, _, c := start(t, tlfake.WithPartitions(4), tlfake.WithMaxPayload(2000))
	if _, err := c.PublishSync(ctx, "t", &trunkline.Message{Value: make([]byte, 3000)}); !errors.Is(err, trunkline.ErrTooLarge) {
		t.Errorf("%v", err)
	}
	if _, err := c.PublishSync(ctx, "t/3", &trunkline.Message{}); err != nil {
		t.Errorf("%v", err)
	}
	_, _, strict := start(t, tlfake.WithoutAutoCreate())
	if _, err := strict.PublishSync(ctx, "t/0", &trunkline.Message{}); !errors.Is(err, trunkline.ErrNotFound) {
		t.Errorf("%v", err)
	}
}

// One connection has sent no complete command, one is in a long poll, and one has a subscription.
func TestCloseEndsConnectionsThatWait(t *testing.T) {
	s, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"", "TOPIC CREATE t\nFETCH t/0@0 wait=5m\n", "SUB t 1\n"} {
		nc, err := net.Dial("tcp", s.Address())
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		if _, err := io.WriteString(nc, text+"TOPIC"); err != nil { // the last word has no end: it does not end the poll
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

func Example() {
	ctx := context.Background()
	server, err := tlfake.New()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	client, err := trunkline.Dial(ctx, server.Address())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	producer, err := client.NewProducer()
	if err != nil {
		log.Fatal(err)
	}
	server.Fail(errcode.StorageUnavailable, 3) // the producer tries until it works
	ack, err := producer.ProduceSync(ctx, "orders/0", &trunkline.Message{Value: []byte("tea")})
	fmt.Println(ack.Topic, ack.Offset, err)
	// Output: orders 0 <nil>
}
