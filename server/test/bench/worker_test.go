package bench

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// fillTopic publishes records of 100 bytes to a topic with one partition, with keys if keys is not 0.
func fillTopic(b *testing.B, s *harness.Server, topic string, records, keys int) {
	b.Helper()
	c, err := trunkline.Dial(b.Context(), s.Client)
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	p, err := c.NewProducer()
	if err != nil {
		b.Fatal(err)
	}
	value := make([]byte, 100)
	for i := range records {
		m := &trunkline.Message{Value: value}
		if keys > 0 {
			m.Key = fmt.Appendf(nil, "k%d", i%keys)
		}
		if err := p.Produce(b.Context(), topic, m, nil); err != nil {
			b.Fatal(err)
		}
	}
	if err := p.Close(b.Context()); err != nil {
		b.Fatal(err)
	}
}

// crew is a queue whose subscribers process the records of topic, each in the given time.
type crew struct {
	topic, queue string
	workers      int
	takes        time.Duration
}

// work has a crew process all records of its topic and returns the records per second.
func work(b *testing.B, s *harness.Server, w crew, records int) float64 {
	b.Helper()
	var done atomic.Int64
	finished := make(chan struct{})
	connections := make([]*nats.Conn, w.workers)
	for i := range connections {
		nc, err := nats.Connect("nats://" + s.Client)
		if err != nil {
			b.Fatal(err)
		}
		defer nc.Close()
		connections[i] = nc
	}
	begin := time.Now()
	for _, nc := range connections {
		if _, err := nc.QueueSubscribe(w.topic, w.queue, func(m *nats.Msg) {
			if w.takes > 0 {
				<-time.After(w.takes)
			}
			if m.Reply != "" {
				_ = m.Respond(nil)
			}
			if done.Add(1) == int64(records) {
				close(finished)
			}
		}); err != nil {
			b.Fatal(err)
		}
	}
	select {
	case <-finished:
	case <-time.After(2 * time.Minute):
		b.Fatalf("%d of %d records in 2 min", done.Load(), records)
	}
	return float64(records) / time.Since(begin).Seconds()
}

func createGroup(b *testing.B, s *harness.Server, name, settings string) {
	b.Helper()
	if got := s.Dial().Ask("GROUP CREATE " + name + " share=records start=earliest " + settings); got != "+OK "+name {
		b.Fatal(got)
	}
}

// BenchmarkGroupWorkers measures how the members of a group share the records of one partition in which keys keep their order.
func BenchmarkGroupWorkers(b *testing.B) {
	s := harness.Start(b)
	fillTopic(b, s, "t", 20_000, 1000)
	for b.Loop() {
		createGroup(b, s, "t:one", "ack=explicit order=key")
		one := work(b, s, crew{"t", "one", 1, time.Millisecond}, 20_000)
		createGroup(b, s, "t:ten", "ack=explicit order=key")
		ten := work(b, s, crew{"t", "ten", 10, time.Millisecond}, 20_000)
		createGroup(b, s, "t:hundred", "ack=explicit order=key")
		hundred := work(b, s, crew{"t", "hundred", 100, 10 * time.Millisecond}, 20_000)
		b.ReportMetric(ten/one, "ten/one")
		b.ReportMetric(hundred, "records/s-of-hundred")
	}
	b.ReportMetric(0, "ns/op")
}

// BenchmarkGroupDelivery compares a queue subscription with a plain one, and explicit acknowledgements with those of a
// JetStream consumer.
func BenchmarkGroupDelivery(b *testing.B) {
	const records = 200_000
	s := harness.Start(b)
	fillTopic(b, s, "t", records, 0)
	nats := startJetStream(b, 1)
	pulling := contender{processes: nats.processes, turn: pullWithAcks(b, nats, records*time.Second/streamRecords)}
	for b.Loop() {
		plain := receive(b, s, "SUB t@earliest 1", records)
		createGroup(b, s, "t:none", "ack=none")
		none := receive(b, s, "SUB t none 1", records)
		createGroup(b, s, "t:explicit", "ack=explicit")
		explicit := work(b, s, crew{"t", "explicit", 1, 0}, records)
		b.ReportMetric(none/plain, "queue/plain")
		b.ReportMetric(explicit/pulling.measure(b, 0, time.Second).rate, "explicit/jetstream")
		b.ReportMetric(explicit, "explicit/s")
	}
	b.ReportMetric(0, "ns/op")
}

// receive returns how many records per second a subscription delivers to a connection that only counts them.
func receive(b *testing.B, s *harness.Server, sub string, records int) float64 {
	b.Helper()
	l := s.Dial()
	nc, parser := l.Conn(), line.NewFrameParser(line.Limits{ControlLine: 4096, Payload: 1 << 20})
	begin := time.Now()
	l.Send(sub + "\n")
	for n := 0; n < records; {
		read, err := nc.Read(parser.Buffer())
		if err != nil {
			b.Fatal(err)
		}
		parser.Advance(read)
		for {
			var f line.Frame
			ok, err := parser.Next(&f)
			if err != nil {
				b.Fatal(err)
			}
			if !ok {
				break
			}
			if f.Kind == line.FrameMsg {
				n++
			}
		}
	}
	return float64(records) / time.Since(begin).Seconds()
}

// BenchmarkGroupDeadLetters measures how fast records are given up and stored as dead letters.
func BenchmarkGroupDeadLetters(b *testing.B) {
	const records = 50_000
	s := harness.Start(b)
	fillTopic(b, s, "t", records, 0)
	for i := 0; b.Loop(); i++ {
		createGroup(b, s, fmt.Sprintf("t:dead%d", i), "ack=explicit dead_letter=dead")
		nc, err := nats.Connect("nats://" + s.Client)
		if err != nil {
			b.Fatal(err)
		}
		begin := time.Now()
		if _, err := nc.QueueSubscribe("t", fmt.Sprintf("dead%d", i), func(m *nats.Msg) { _ = m.Term() }); err != nil {
			b.Fatal(err)
		}
		for l := s.Dial(); ; <-time.After(10 * time.Millisecond) {
			l.Ask(fmt.Sprintf("GROUP INFO t:dead%d", i))
			if strings.Contains(l.Read(), fmt.Sprintf(`"given_up":%d,`, records)) {
				break
			}
		}
		b.ReportMetric(records/time.Since(begin).Seconds(), "letters/s")
		nc.Close()
	}
	b.ReportMetric(0, "ns/op")
}
