package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const (
	bridgeRecords = 300_000
	// bridgeWarmUp is the part of the messages after which the clock starts, so that the time to connect does not count.
	bridgeWarmUp = 0.1
)

// BenchmarkBridge compares a bridge with programs that only consume from a stream, or only publish to one, with nats.go.
// What the bridge copies also passes through a Trunkline server, which syncs it.
func BenchmarkBridge(b *testing.B) {
	describe()
	for b.Loop() {
		addr, peer := startPeerAs(b, peerJetStream+":"+b.TempDir())
		s := harness.Start(b)
		r, err := newBridgeRun(b.Context(), addr, s.Client, bridgeRecords)
		if err != nil {
			b.Fatal(err)
		}
		ratios(b, "import", pidsOf(s, peer), r.importAll, r.consume)
		ratios(b, "export", pidsOf(s, peer), r.exportAll, r.publish)
		r.close()
		s.Kill()
	}
}

func TestBridgeIsMeasurable(t *testing.T) {
	addr, _ := startPeerAs(t, peerJetStream+":"+t.TempDir())
	r, err := newBridgeRun(t.Context(), addr, harness.Start(t).Client, 1000)
	if err != nil {
		t.Fatal(err)
	}
	defer r.close()
	for name, run := range map[string]func(int) (float64, error){"import": r.importAll, "consume": r.consume, "export": r.exportAll, "publish": r.publish} {
		if got, err := run(0); err != nil || got <= 0 {
			t.Errorf("%s: %v thousand/s, %v", name, got, err)
		}
	}
}

// bridgeRun has a stream and a topic with records. Its methods that measure return thousand messages a second.
type bridgeRun struct {
	ctx             context.Context
	records         int
	nats, trunkline string // addresses
	nc              *natsgo.Conn
	js              jetstream.JetStream
	client          *trunkline.Client
}

func newBridgeRun(ctx context.Context, addr, server string, records int) (*bridgeRun, error) {
	r := &bridgeRun{ctx: ctx, records: records, nats: addr, trunkline: server}
	var err error
	if r.nc, err = natsgo.Connect("nats://"+addr, natsgo.Timeout(harness.Patience)); err != nil {
		return nil, err
	}
	if r.js, err = jetstream.New(r.nc, jetstream.WithPublishAsyncMaxPending(8<<10)); err != nil {
		return nil, err
	}
	if r.client, err = trunkline.Dial(ctx, server); err != nil {
		return nil, err
	}
	if _, err := r.stream("IN"); err != nil {
		return nil, err
	}
	if _, err := publishAsync(addr, "IN.x", records); err != nil {
		return nil, err
	}
	p, err := r.client.NewProducer()
	if err != nil {
		return nil, err
	}
	m := &trunkline.Message{Value: bytes.Repeat([]byte("v"), recordBytes)}
	for range records {
		if err := p.Produce(ctx, "out", m, nil); err != nil {
			return nil, err
		}
	}
	return r, p.Close(ctx)
}

func (r *bridgeRun) close() {
	_ = r.client.Close() // it has nothing in flight
	r.nc.Close()
}

func (r *bridgeRun) stream(name string) (jetstream.Stream, error) {
	return r.js.CreateStream(r.ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}})
}

// consume reads the stream with a durable consumer and acknowledges each message, as most programs do.
func (r *bridgeRun) consume(n int) (float64, error) {
	c, err := r.js.CreateConsumer(r.ctx, "IN",
		jetstream.ConsumerConfig{Durable: fmt.Sprint("bare", n), AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 16 << 10})
	if err != nil {
		return 0, err
	}
	var count atomic.Int64
	consuming, err := c.Consume(func(m jetstream.Msg) {
		_ = m.Ack() // if the connection is lost, not all messages arrive
		count.Add(1)
	}, jetstream.PullMaxMessages(4<<10))
	if err != nil {
		return 0, err
	}
	defer consuming.Stop()
	return r.rate(func() (int64, error) { return count.Load(), nil })
}

func (r *bridgeRun) importAll(n int) (float64, error) {
	topic := fmt.Sprint("in", n)
	return r.bridged(bridge.Config{Import: []bridge.Import{{Stream: "IN", To: topic, Consumer: fmt.Sprint("bridge", n)}}}, func() (int64, error) {
		list, err := r.client.Offsets(r.ctx, topic)
		if errors.Is(err, trunkline.ErrNotFound) || err == nil && len(list) == 0 {
			return 0, nil
		}
		if err != nil {
			return 0, err
		}
		return int64(list[0].HighWatermark), nil
	})
}

// publish publishes to a stream with message ids, as a program must that wants no duplicates.
func (r *bridgeRun) publish(n int) (float64, error) {
	name := fmt.Sprint("BARE", n)
	s, err := r.stream(name)
	if err != nil {
		return 0, err
	}
	body := bytes.Repeat([]byte("v"), recordBytes)
	var failure atomic.Pointer[error]
	var publisher sync.WaitGroup
	defer publisher.Wait()
	publisher.Go(func() {
		for i := range r.records {
			if _, err := r.js.PublishAsync(name+".x", body, jetstream.WithMsgID(strconv.Itoa(i)), jetstream.WithStallWait(runPatience)); err != nil {
				failure.Store(&err)
				return
			}
		}
	})
	return r.rate(func() (int64, error) {
		if err := failure.Load(); err != nil {
			return 0, *err
		}
		return r.count(s)
	})
}

func (r *bridgeRun) exportAll(n int) (float64, error) {
	name := fmt.Sprint("OUT", n)
	s, err := r.stream(name)
	if err != nil {
		return 0, err
	}
	return r.bridged(bridge.Config{Export: []bridge.Export{{Topic: "out", Subject: name + ".x", JetStream: true, Group: fmt.Sprint("bridge", n)}}},
		func() (int64, error) { return r.count(s) })
}

func (r *bridgeRun) count(s jetstream.Stream) (int64, error) {
	info, err := s.Info(r.ctx)
	if err != nil {
		return 0, err
	}
	return int64(info.State.Msgs), nil
}

// bridged measures a bridge, which runs in this process.
func (r *bridgeRun) bridged(c bridge.Config, count func() (int64, error)) (float64, error) {
	c.Name, c.NATS, c.Server = "bench", r.nats, r.trunkline
	b, err := nats.Start(nats.Options{Config: c, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return 0, err
	}
	defer func() { _ = b.Close() }() // it returns no error
	got, err := r.rate(count)
	if err != nil {
		err = fmt.Errorf("%w; the bridge is %+v", err, b.Status())
	}
	return got, err
}

// rate measures how fast a count grows to all records.
func (r *bridgeRun) rate(count func() (int64, error)) (float64, error) {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	start, first, all := time.Now(), int64(0), int64(r.records)
	for end := start.Add(runPatience); time.Now().Before(end); <-tick.C {
		n, err := count()
		switch {
		case err != nil:
			return 0, err
		case n >= all:
			return float64(n-first) / 1e3 / time.Since(start).Seconds(), nil
		case first == 0 && float64(n) > bridgeWarmUp*float64(all):
			start, first = time.Now(), n
		}
	}
	return 0, errors.New("not all messages have arrived")
}
