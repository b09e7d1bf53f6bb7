package simtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// coldCluster has the tiered topic t, which evicts its records within seconds.
type coldCluster struct {
	*testcluster.Cluster
	t      *testing.T
	bucket *membucket.Bucket
}

func runCold(t *testing.T, settings string, test func(*testing.T, coldCluster)) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		o := scenario.Options(3)
		o.Bucket = bucket
		o.Kafka = true
		c := sim.Start(t, o)
		c.CreateTopic("t", "tier=on local.bytes=0 segment.time=1s "+settings)
		c.WaitInSync("t")
		test(t, coldCluster{c, t, bucket})
	})
}

func (c coldCluster) leader() *testcluster.Broker { return c.Broker(c.WaitInSync("t")[0].Leader) }

// offset returns the answer of ListOffsets for t/0.
func (c coldCluster) offset(ms int64) int64 {
	r := kafkaconn.ListOffsets("t", 0, ms)
	r.Version = 9
	return askAny(c.t, c.Cluster, r).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset
}

// evict waits until no record of t/0 is local.
func (c coldCluster) evict() {
	c.t.Helper()
	harness.Eventually(c.t, "all records are evicted", func() bool {
		<-time.After(time.Second)
		return c.offset(-4) == c.offset(-1)
	})
}

// objects returns the keys of the records of t/0.
func (c coldCluster) objects() []string {
	return slices.DeleteFunc(c.bucket.Keys(""), func(key string) bool { return !strings.Contains(key, "/0/0000") })
}

func (c coldCluster) hang() {
	c.bucket.Intercept(func(ctx context.Context, _ membucket.Call, _ func() error) error {
		<-ctx.Done()
		return ctx.Err()
	})
}

func (c coldCluster) crash() {
	testcluster.PowerLoss(c.Brokers...)
	c.StartAll()
	scenario.AwaitHealth(c.t, c.Cluster)
}

// move puts the only replica of t/0 on the next broker.
func (c coldCluster) move() {
	b := c.leader()
	askAny(c.t, c.Cluster, kafkaconn.Reassign("t", []int32{int32(b.ID%3 + 1)}))
	b.WaitFor("t", "it has moved", func(p testcluster.Partition) bool { return p.Leader == b.ID%3+1 })
	scenario.AwaitMoved(c.t, b)
}

func (c coldCluster) askKafka(r kmsg.Request) kmsg.Response {
	nc, err := c.DialContext(c.t.Context(), "tcp", c.leader().Kafka)
	scenario.Must(c.t, err)
	defer func() { _ = nc.Close() }()
	return kafkaconn.New(c.t, nc).Ask(r)
}

func (c coldCluster) wantHTTP(b *testcluster.Broker, path, want string) {
	c.t.Helper()
	res, err := b.HTTPClient().Get("http://" + b.HTTP + path)
	scenario.Must(c.t, err)
	defer res.Body.Close()
	if body, _ := io.ReadAll(res.Body); !strings.Contains(string(body), want) {
		c.t.Errorf("%s: %s, want %s", path, body, want)
	}
}

func streamAt(t *testing.T, b *testcluster.Broker) (jetstream.JetStream, jetstream.Stream) {
	t.Helper()
	js, err := jetstream.New(scenario.DialNATS(t, b))
	scenario.Must(t, err)
	stream, err := js.Stream(t.Context(), "t")
	scenario.Must(t, err)
	return js, stream
}

func wantRead(t *testing.T, b *testcluster.Broker, from, want string) {
	t.Helper()
	l := b.Line()
	defer func() { _ = l.Conn().Close() }()
	var values []string
	for head := l.Ask("GET " + from + " 999"); !strings.HasPrefix(head, "+OK"); head = l.Read() {
		if !strings.HasPrefix(head, "HMSG") {
			t.Fatalf("%s at broker %d: %s", from, b.ID, head)
		}
		for l.Read() != "" { // the headers
		}
		values = append(values, l.Read())
	}
	if got := strings.Join(values, " "); got != want {
		t.Errorf("%s at broker %d: %q, want %q", from, b.ID, got, want)
	}
}

// fillSubject writes thousands of records to s.bulk.
func fillSubject(t *testing.T, b *testcluster.Broker, thousands int) {
	var batch record.Builder
	batch.Reset(nil)
	for range 1000 {
		batch.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Headers: []record.Header{{Key: []byte("Nats-Subject"), Value: []byte("s.bulk")}}})
	}
	request := testcluster.Produce("t/0", batch.Finish(0, -1))
	l := b.Line()
	for range thousands {
		l.Send(request + "\r\n")
		scenario.ExpectLines(t, l, "+OK…")
	}
}

// wantRare compares the messages of s.rare, as each kind of search finds them.
func wantRare(t *testing.T, b *testcluster.Broker, want ...string) {
	t.Helper()
	_, stream := streamAt(t, b)
	info, err := stream.Info(t.Context(), jetstream.WithSubjectFilter("s.*"))
	scenario.Must(t, err)
	last, err := stream.GetLastMsgForSubject(t.Context(), "s.rare")
	scenario.Must(t, err)
	consumer := scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{FilterSubject: "s.rare"})
	counts := info.State.Subjects
	got := fmt.Sprintln(counts["s.rare"], counts["s.rare"]+counts["s.bulk"], consumer.CachedInfo().NumPending, string(last.Data))
	if expected := fmt.Sprintln(len(want), info.State.Msgs, len(want), want[len(want)-1]); got != expected {
		t.Errorf("broker %d: %q, want %q", b.ID, got, expected)
	}
	for i, value := range want {
		m := scenario.PullOne(t, consumer)
		if meta, _ := m.Metadata(); string(m.Data()) != value || int(meta.NumPending) != len(want)-i-1 {
			t.Errorf("message %d is %q, %+v", i, m.Data(), meta)
		}
	}
	consumer = scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{FilterSubject: "*.rare", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy})
	if m := scenario.PullOne(t, consumer); string(m.Data()) != want[len(want)-1] {
		t.Errorf("the last of each subject is %q", m.Data())
	}
	wantRead(t, b, "s.rare@earliest", strings.Join(want, " "))
	wantRead(t, b, "s.rare@-2", strings.Join(want[len(want)-2:], " "))
}

func TestColdSearchBySubjectDownloadsNoOtherRecords(t *testing.T) {
	runCold(t, "partitions=1 replicas=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		first := c.Brokers[0]
		js, _ := streamAt(t, first)
		for _, value := range []string{"a", "b", "c"} {
			scenario.Publish(t, js, "s.rare", value)
			c.evict()
			fillSubject(t, first, 100) // together more than one index file
			c.evict()
		}
		scenario.Ask(t, first, "TOPIC ALTER t local.bytes=1GiB", "+OK")
		scenario.Publish(t, js, "s.rare", "d")
		wantRare(t, c.leader(), "a", "b", "c", "d")
		c.move()
		before := c.bucket.Counts()
		for _, b := range c.Brokers {
			wantRead(t, b, "s.none@earliest", "")
		}
		if n := c.bucket.Counts().GetBytes - before.GetBytes; n > before.PutBytes/20 {
			t.Errorf("the searches have downloaded %d of %d bytes", n, before.PutBytes)
		}
		for _, b := range c.Brokers {
			wantRare(t, b, "a", "b", "c", "d")
		}
		if n := c.bucket.Counts().GetBytes - before.GetBytes; n > before.PutBytes/10 {
			t.Errorf("the reads have downloaded %d of %d bytes", n, before.PutBytes)
		}
		scenario.Ask(t, first, "TOPIC TRIM t/0@500", "+OK")
		leader := c.leader()
		leader.Stop()
		leader.Start()
		scenario.AwaitHealth(t, c.Cluster)
		for _, b := range c.Brokers {
			wantRare(t, b, "b", "c", "d")
		}
	})
}

func TestColdSearchIsExactDuringEvictions(t *testing.T) {
	runCold(t, "partitions=1 replicas=2 subjects=s.>", func(t *testing.T, c coldCluster) {
		js, _ := streamAt(t, c.Brokers[0])
		var values []string
		var last uint64
		for i := range 16 {
			values = append(values, fmt.Sprint(i))
			ack, err := js.Publish(t.Context(), "s.rare", []byte(values[i]), jetstream.WithExpectLastSequencePerSubject(last))
			scenario.Must(t, err)
			last = ack.Sequence
			fillSubject(t, c.Brokers[1], i%2)
			<-time.After(time.Duration(i%5) * 700 * time.Millisecond)
			if i > 0 {
				wantRare(t, c.Brokers[i%3], values...)
			}
			if b := c.Brokers[1+i%2]; i%7 == 6 {
				b.Stop()
				b.Start()
				scenario.AwaitHealth(t, c.Cluster)
				c.WaitReplicated()
			}
		}
	})
}

func TestColdIndexIsRebuiltOrAnError(t *testing.T) {
	runCold(t, "partitions=1 replicas=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		b := c.Brokers[0]
		fillSubject(t, b, 1)
		c.evict()
		js, _ := streamAt(t, b)
		scenario.Publish(t, js, "s.rare", "a", "b")
		c.evict()
		key := c.objects()[1]
		content, _ := c.bucket.Read(key)
		c.bucket.Remove(key)
		c.crash()
		for _, b := range c.Brokers {
			scenario.Ask(t, b, "GET s.rare@earliest 9", "-ERR STORAGE_UNAVAILABLE 'offsets 1000 to 1001")
		}
		content[len(content)-6]++
		c.bucket.Write(key, content)
		<-time.After(2 * time.Second)
		wantRare(t, b, "a", "b")
	})
}

func TestColdStreamServesRecentRecordsWithoutBucket(t *testing.T) {
	runCold(t, "partitions=1 replicas=3 subjects=s.>", func(t *testing.T, c coldCluster) {
		leader := c.leader()
		others := c.Others(leader)
		js, _ := streamAt(t, others[0])
		expect := func(subject string, last uint64) error {
			_, err := js.Publish(t.Context(), subject, []byte("x"), jetstream.WithExpectLastSequencePerSubject(last))
			return err
		}
		scenario.Must(t, expect("s.old", 0))
		c.evict()
		scenario.WantAPIError(t, expect("s.old", 0), jetstream.JSErrCodeStreamWrongLastSequence)
		scenario.Must(t, expect("s.old", 1))
		c.evict()
		scenario.Must(t, expect("s.new", 0))
		c.hang()
		leader.Kill()
		others[0].WaitFor("t", "another broker leads", func(p testcluster.Partition) bool { return p.Leader > 0 && p.Leader != leader.ID })
		<-time.After(5 * time.Second)
		scenario.Must(t, expect("s.new", 3))
		if err := expect("s.old", 0); err == nil || !strings.Contains(err.Error(), "object storage") {
			t.Errorf("expectation about an evicted subject: %v", err)
		}
		for _, b := range others {
			_, stream := streamAt(t, b)
			_, err := stream.GetLastMsgForSubject(t.Context(), "s.new")
			scenario.Must(t, err)
			scenario.Pass(t, js,
				scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{FilterSubject: "s.live", DeliverPolicy: jetstream.DeliverNewPolicy}), "s.live")
			wantRead(t, b, "s.new@-2", "x x")
			wantRead(t, b, "s.new@2", "x x")
			c.wantHTTP(b, "/v1/topics/t/records?from=0@2", `"offset":2`)
			scenario.Ask(t, b, "GET t@earliest 1", "-ERR STORAGE_UNAVAILABLE 'the old records")
			scenario.Ask(t, b, "BACKUP TOPICS", "-ERR STORAGE_UNAVAILABLE 'the old records")
		}
	})
}

func TestColdReadersReportTheCauseAndContinue(t *testing.T) {
	for cause, fault := range map[string]func(c coldCluster, key string, content []byte){
		"does not answer":    func(c coldCluster, _ string, _ []byte) { c.hang() },
		"restore the object": func(c coldCluster, key string, _ []byte) { c.bucket.Remove(key) },
		"checksum": func(c coldCluster, key string, content []byte) {
			c.bucket.Write(key, append([]byte{1}, content[1:]...))
		},
	} {
		t.Run(cause, func(t *testing.T) {
			runCold(t, "partitions=2 replicas=1", func(t *testing.T, c coldCluster) {
				b := c.Others(c.leader())[0]
				scenario.Ask(t, b, "SEND t/0 old", "+OK")
				c.evict()
				scenario.Ask(t, b, "TOPIC ALTER t local.bytes=1GiB", "+OK")
				scenario.Ask(t, b, "SEND t/1 new", "+OK")
				key := c.objects()[0]
				content, _ := c.bucket.Read(key)
				fault(c, key, content)
				checkStalledReaders(t, c, cause, func() {
					c.bucket.Intercept(nil)
					c.bucket.Write(key, content)
				})
			})
		})
	}
}

func checkStalledReaders(t *testing.T, c coldCluster, cause string, mend func()) {
	other := c.Others(c.leader())[0]
	var lines []*harness.Line
	for _, b := range c.Brokers {
		scenario.Ask(t, b, fmt.Sprintf("GROUP CREATE t:q%d share=records ack=none start=earliest", b.ID), "+OK")
		for _, request := range []string{"SUB t@earliest 1", fmt.Sprintf("SUB t q%d 1", b.ID)} {
			l := b.Line()
			l.Send(request + "\n")
			lines = append(lines, l)
		}
	}
	begin := time.Now()
	seen := make(map[*harness.Line]string)
	awaitAll := func(text string) {
		for _, l := range lines {
			for !strings.Contains(seen[l], text) {
				seen[l] += l.Read() + "\n"
			}
		}
	}
	awaitAll("\nnew\n")
	client, err := trunkline.Dial(t.Context(), other.Address, trunkline.WithDialer(other.DialContext))
	scenario.Must(t, err)
	defer func() { _ = client.Close() }()
	consumer, err := client.NewConsumer(t.Context(), []string{"t/0@earliest"})
	scenario.Must(t, err)
	defer consumer.Close()
	_, stream := streamAt(t, other)
	if took := time.Since(begin); took > 3*time.Second { // of the fake clock
		t.Errorf("local records and descriptions have taken %v", took)
	}
	scenario.Ask(t, other, "FETCH t/0@0 wait=0", "PART t/0 1 0 STORAGE_UNAVAILABLE")
	awaitAll(cause)
	c.wantHTTP(other, "/v1/topics/t/records", cause)
	c.wantHTTP(other, "/topics/t", "These partitions cannot be read now: 0.")
	if _, err := stream.GetMsg(t.Context(), 1); err == nil || !strings.Contains(err.Error(), cause) {
		t.Errorf("JetStream's get: %v", err)
	}
	if code := kafkaconn.Code(c.askKafka(kafkaconn.Fetch("t", 0, 0))); code != kerr.KafkaStorageError.Code {
		t.Errorf("Kafka's Fetch: code %d", code)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := consumer.Poll(ctx, 1); !errors.Is(err, trunkline.ErrUnavailable) || !strings.Contains(err.Error(), cause) {
		t.Errorf("the Go client: %v", err)
	}
	mend()
	if got, err := consumer.Poll(ctx, 1); err != nil || string(got[0].Value) != "old" {
		t.Errorf("the Go client afterwards: %v, %v", got, err)
	}
	awaitAll("\nold\n")
	for _, text := range seen {
		if strings.Count(text, "-ERR") > 2 {
			t.Errorf("too many reports: %s", text)
		}
	}
}

func TestColdProducerStateIsKept(t *testing.T) {
	runCold(t, "partitions=1 replicas=1 duplicate.window=1h", func(t *testing.T, c coldCluster) {
		for round, change := range []func(){c.crash, c.move, c.move} {
			requests := []string{scenario.NumberedRequest(7, round), scenario.IDRequest(fmt.Sprint(round), "")}
			want := fmt.Sprint(3*round, 3*round+2)
			scenario.Pipeline(t, c.leader(), want, requests...)
			c.evict()
			c.hang()
			change()
			scenario.Pipeline(t, c.leader(), want, requests...)
			c.bucket.Intercept(nil)
			<-time.After(20 * time.Second)
		}
	})
}

func TestColdProducerStateIsKeptByFollowers(t *testing.T) {
	runCold(t, "partitions=1 replicas=3", func(t *testing.T, c coldCluster) {
		leader := c.leader()
		scenario.Pipeline(t, leader, "0", scenario.NumberedRequest(7, 0))
		c.evict()
		for _, b := range append(c.Others(leader), leader) {
			<-time.After(time.Second)
			b.Stop()
			b.Start()
			c.WaitInSync("t")
		}
		scenario.Pipeline(t, c.leader(), "0 2", scenario.NumberedRequest(7, 0), scenario.NumberedRequest(7, 1))
	})
}

func TestColdTransactionsReadAsLocalOnes(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		scenario.Ask(t, c.leader(), "TOPIC ALTER t segment.time=1h", "+OK")
		w := writeMixed(t, c.Cluster)
		late := w.request("t", "late")
		w.end(false)
		wantReadable(t, 7, "a", c.leader())
		view := func() string {
			text := fmt.Sprintln(kafkaView(t, c.Cluster, 0, 0), kafkaView(t, c.Cluster, 1, 2), c.offset(0), c.offset(-2), c.offset(-3))
			r := &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0}}}}
			for _, p := range askAny(t, c.Cluster, r).(*kmsg.DescribeProducersResponse).Topics[0].Partitions[0].ActiveProducers {
				text += fmt.Sprintln(p.ProducerEpoch, p.LastSequence, p.CoordinatorEpoch)
			}
			return text
		}
		local := view()
		scenario.Ask(t, c.leader(), "TOPIC ALTER t segment.time=1s", "+OK")
		c.evict()
		for _, change := range []func(){c.crash, c.move} {
			change()
			if kafkaconn.Code(c.askKafka(late)) == 0 {
				t.Error("a late batch is accepted")
			}
			if cold := view(); cold != local || c.offset(-5) != 6 {
				t.Errorf("got %s up to %d, want %s", cold, c.offset(-5), local)
			}
			<-time.After(2 * time.Second)
			wantReadable(t, 7, "a", c.Brokers...)
		}
		_, stream := streamAt(t, c.leader())
		if m, err := stream.GetLastMsgForSubject(t.Context(), "t"); err != nil || string(m.Data) != "a" {
			t.Errorf("the last message is %v, %v", m, err)
		}
		w.send("b").end(true)
		wantReadable(t, 9, "a b", c.Brokers...)
	})
}

func TestColdLagDownloadsNothing(t *testing.T) {
	runCold(t, "partitions=1 replicas=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		js, stream := streamAt(t, c.Brokers[0])
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "s.rare"})
		scenario.Publish(t, js, "s.rare", "a", "b")
		c.evict()
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if slices.Contains(c.objects(), call.Key) {
				t.Errorf("unexpected request %v", call)
			}
			return apply()
		})
		c.move()
		<-time.After(15 * time.Second)
		for _, b := range c.Brokers {
			scenario.Metrics(t, b)
			scenario.AwaitAnswer(t, b, "GROUP LAG t:c", `"lag":2`)
		}
	})
}

// successor kills the cluster, and starts an empty one with the same bucket.
func (c coldCluster) successor() coldCluster {
	testcluster.Kill(c.Brokers...)
	c.Cluster = sim.Start(c.t, testcluster.Options{Bucket: c.bucket, Kafka: true})
	return c
}

func TestColdStreamIsSearchedInAFreshCluster(t *testing.T) {
	runCold(t, "partitions=1 replicas=2 subjects=s.>", func(t *testing.T, c coldCluster) {
		js, _ := streamAt(t, c.Brokers[0])
		scenario.Publish(t, js, "s.rare", "a", "b")
		fillSubject(t, c.Brokers[0], 1)
		c.evict()
		c = c.successor()
		scenario.Must(t, c.Brokers[0].Query("TIER ATTACH t", new(any)))
		for _, b := range c.Brokers {
			wantRare(t, b, "a", "b")
		}
		scenario.Must(t, c.Brokers[0].Query("TIER TAKEOVER t force=true", new(any)))
		js, _ = streamAt(t, c.Brokers[0])
		_, err := js.Publish(t.Context(), "s.rare", []byte("c"), jetstream.WithExpectLastSequencePerSubject(2))
		scenario.Must(t, err)
		for _, b := range c.Brokers {
			wantRare(t, b, "a", "b", "c")
		}
	})
}

func TestColdTransactionsNeedNoMarkersAfterATakeover(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		one := newStepwise(t, c.Cluster, "one").send("aborted")
		two := newStepwise(t, c.Cluster, "two").send("a")
		<-time.After(5 * time.Second) // the segment is closed
		scenario.Ask(t, c.leader(), "TOPIC ALTER t segment.time=1h", "+OK")
		one.end(false)
		two.end(true)
		<-time.After(10 * time.Second)
		c = c.successor()
		scenario.Must(t, c.Brokers[0].Query("TIER TAKEOVER t force=true", new(any)))
		newStepwise(t, c.Cluster, "one").send("b").end(true)
		wantReadable(t, 4, "a b", c.Brokers...)
		if got, want := kafkaView(t, c.Cluster, 1, 0), "2 records, aborted [0], stable 4 of 4, latest 4"; got != want {
			t.Errorf("Kafka's view: %s, want %s", got, want)
		}
		c.wantCopies(4, "a b")
	})
}
