package bench

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
)

// streamRecords is the number of records for each second of a round, in the loads of nats.go that have a fixed size.
const streamRecords = 100_000

// streamServers are brokers of Trunkline or nats-servers, for the loads of nats.go. A stream has a replica on each.
type streamServers struct {
	processes
	addresses []string
	// runnerOf returns the index of the server that runs a consumer in a cluster.
	runnerOf func(testing.TB, *jetstream.ConsumerInfo) int
	// configure, unless nil, changes a new stream before its first record.
	configure func(tb testing.TB, stream string)
}

// syncAlways makes nats-server call fsync before it acknowledges. It has no such setting for a single stream.
const syncAlways = "jetstream { sync_interval: always }"

func startJetStream(tb testing.TB, n int) streamServers {
	return startJetStreamOn(tb, tempDirs(tb, n), "")
}

// startJetStreamOn starts a nats-server on each data directory.
func startJetStreamOn(tb testing.TB, dirs []string, config string) streamServers {
	var servers []*natsd.Server
	running := started(func() { servers = natsd.StartOn(tb, dirs, config) })
	s := natsStreams(servers)
	s.processes = running
	return s
}

// natsStreams returns running nats-servers for the loads of nats.go, without their processes.
func natsStreams(servers []*natsd.Server) (s streamServers) {
	for _, server := range servers {
		s.addresses = append(s.addresses, strings.TrimPrefix(server.URL, "nats://"))
	}
	s.runnerOf = func(tb testing.TB, c *jetstream.ConsumerInfo) int {
		i, err := strconv.Atoi(c.Cluster.Leader)
		must(tb, err)
		return i
	}
	return s
}

// address returns the address of server n, counted in a circle.
func (s streamServers) address(n int) string { return s.addresses[n%len(s.addresses)] }

// connect returns a connection to server n, which lasts until the end of the row.
func (s streamServers) connect(tb testing.TB, n int, options ...jetstream.JetStreamOpt) jetstream.JetStream {
	nc, err := nats.Connect("nats://"+s.address(n), nats.Timeout(harness.Patience), nats.NoReconnect())
	must(tb, err)
	tb.Cleanup(nc.Close)
	js, err := jetstream.New(nc, append(options, jetstream.WithDefaultTimeout(harness.Patience))...)
	must(tb, err)
	return js
}

// create returns the names of new streams with files, when every server has accepted a record for each. The name of a
// stream is also its subject.
func (s streamServers) create(tb testing.TB, count int) []string {
	all, js := make([]string, count), s.connect(tb, 0)
	for i := range all {
		all[i] = newName()
		var err error
		harness.Eventually(tb, "the servers have room for a stream", func() bool {
			_, err = js.CreateStream(tb.Context(), jetstream.StreamConfig{Name: all[i], Subjects: all[i : i+1], Replicas: len(s.addresses)})
			var refused *jetstream.APIError
			const noPeers = 10005 // in a new cluster of nats-server
			return !errors.As(err, &refused) || refused.ErrorCode != noPeers
		})
		must(tb, err)
		if s.configure != nil {
			s.configure(tb, all[i])
		}
	}
	for n := range s.addresses {
		js := s.connect(tb, n)
		for _, name := range all {
			_, err := js.Publish(tb.Context(), name, make([]byte, recordBytes), jetstream.WithRetryAttempts(200))
			must(tb, err)
		}
	}
	return all
}

// waitingPublishers has one goroutine for each stream, which waits for every acknowledgement. All share a connection.
func waitingPublishers(streams int) func(testing.TB, streamServers, time.Duration) turn {
	return func(tb testing.TB, s streamServers, length time.Duration) turn {
		subjects, value := s.create(tb, streams), make([]byte, recordBytes)
		return func(round int, timed func(func() reading)) {
			js, latencies := s.connect(tb, round), make([][]float64, streams)
			ctx, _ := limited(tb, length)
			timed(func() reading {
				var publishers errgroup.Group
				end := time.Now().Add(length)
				for i, subject := range subjects {
					publishers.Go(func() (err error) {
						for begin := time.Now(); err == nil && (latencies[i] == nil || begin.Before(end)); begin = time.Now() {
							_, err = js.Publish(ctx, subject, value)
							latencies[i] = append(latencies[i], millisecondsSince(begin))
						}
						return err
					})
				}
				must(tb, publishers.Wait())
				all := slices.Concat(latencies...)
				return reading{records: len(all), valueBytes: recordBytes, latencies: all}
			})
		}
	}
}

// publishAhead is PublishAsync with the library's default of 4,000 pending records.
func publishAhead(tb testing.TB, s streamServers, length time.Duration) turn {
	subject := s.create(tb, 1)[0]
	return func(round int, timed func(func() reading)) {
		timed(func() reading {
			end := time.Now().Add(length)
			sent, _, err := publishAsyncWhile(s.address(round), subject, func(sent int) bool {
				return sent == 0 || sent%256 > 0 || time.Now().Before(end)
			})
			must(tb, err)
			return reading{records: sent, valueBytes: recordBytes}
		})
	}
}

// fill returns a new stream, and a number of records that it has at least.
func (s streamServers) fill(tb testing.TB, length time.Duration) (stream string, records int) {
	stream, records = s.create(tb, 1)[0], perSecond(streamRecords, length)
	_, err := publishAsync(s.address(0), stream, records)
	must(tb, err)
	return stream, records
}

// receive passes the messages of a consumer to each, until that returns false.
func (s streamServers) receive(ctx context.Context, c jetstream.Consumer, each func(jetstream.Msg) bool) error {
	messages, err := c.Messages()
	if err != nil {
		return err
	}
	defer messages.Stop()
	defer context.AfterFunc(ctx, messages.Stop)()
	for {
		m, err := messages.Next()
		if errors.Is(err, jetstream.ErrNoHeartbeat) { // the library has missed a pull, and sends another
			continue
		}
		if err != nil || !each(m) {
			return err
		}
	}
}

// pullWithAcks reads a stream with a new durable consumer. In a cluster, it connects to the servers that do not run the
// consumer, in turn. The time ends when the last acknowledgement is confirmed.
func pullWithAcks(tb testing.TB, s streamServers, length time.Duration) turn {
	stream, records := s.fill(tb, length)
	admin := s.connect(tb, 0)
	return func(round int, timed func(func() reading)) {
		ctx, check := limited(tb, length)
		name, at := newName(), 0
		c, err := admin.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckExplicitPolicy})
		must(tb, err)
		if len(s.addresses) > 1 {
			at = s.runnerOf(tb, c.CachedInfo()) + 1 + round%(len(s.addresses)-1)
		}
		c, err = s.connect(tb, at).Consumer(ctx, stream, name)
		must(tb, err)
		timed(func() (r reading) {
			check(s.receive(ctx, c, func(m jetstream.Msg) bool {
				if r.records++; r.records == records {
					check(m.DoubleAck(ctx))
					return false
				}
				check(m.Ack())
				return true
			}))
			must(tb, ctx.Err())
			return r
		})
		if len(s.addresses) > 1 {
			info, err := c.Info(ctx)
			must(tb, err)
			if runner := s.runnerOf(tb, info); runner < 0 || s.address(runner) == s.address(at) {
				tb.Fatalf("server %d runs the consumer, and the client is connected to %s", runner, s.address(at))
			}
		}
		must(tb, admin.DeleteConsumer(ctx, stream, name))
	}
}

// streamDelivery has PublishAsync and an ordered consumer, with a connection each.
func streamDelivery(tb testing.TB, s streamServers, length time.Duration) turn {
	stream := s.create(tb, 1)[0]
	return func(round int, timed func(func() reading)) {
		ctx, check := limited(tb, length)
		js := s.connect(tb, round, jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { check(err) }))
		state, err := js.Stream(ctx, stream)
		must(tb, err)
		c, err := s.connect(tb, round).OrderedConsumer(ctx, stream, jetstream.OrderedConsumerConfig{
			DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: state.CachedInfo().State.LastSeq + 1})
		must(tb, err)
		delivery{
			send: func(value []byte) {
				_, err := js.PublishAsync(stream, value, jetstream.WithStallWait(harness.Patience))
				check(err)
			},
			receive: func(each func([]byte) bool) error {
				return s.receive(ctx, c, func(m jetstream.Msg) bool { return each(m.Data()) })
			},
		}.measure(tb, length, timed)
		select { // the end of the connection would fail the pending records
		case <-js.PublishAsyncComplete():
		case <-ctx.Done():
		}
	}
}
