package producer

import (
	"context"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

type maker struct{}

func (maker) Server(code errcode.Code, _ string, _ bool) error { return errcode.Of(code) }
func (maker) Link(_ bool, err error) error                     { return err }

type host struct{ topic *Topic }

func (h host) Describe(context.Context, string) (*Topic, error)         { return h.topic, nil }
func (host) Survey(context.Context, []string, func(string, *Placement)) {}
func (host) MaxPayload() int                                            { return 1 << 20 }
func (host) Produced(Produced)                                          {}
func (host) Retried(Retried)                                            {}
func (host) Failure(f Failure) error                                    { return f.Err }
func (host) Lost(error)                                                 {}

// handler is that of a link without subscriptions.
type handler struct{ link.Handler }

func (handler) Drained() error { return nil }
func (handler) Ended(error)    {}

// connect returns a connection to a server that never answers.
func connect(context.Context, link.Broker) (net.Conn, *line.FrameParser, error) {
	client, server := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, server) }()
	return client, line.NewFrameParser(line.Limits{ControlLine: 100, Payload: 100}), nil
}

func newTestProducer(topic *Topic) *Producer {
	shared := &link.Options{
		Errors: maker{}, ControlLine: 4096, PingInterval: time.Hour, WriteTimeout: time.Hour, Log: slog.New(slog.DiscardHandler),
		Servers: []string{"home"}, Connect: connect, Connected: func(string, string, int) {}, Disconnected: func(string, string, error) {},
	}
	session := func() *link.Session { return link.NewSession(link.NewDialer(shared, "producer", true), handler{}) }
	return New(host{topic}, session, shared, Options{BufferBytes: 1 << 20, BatchBytes: 1 << 20, MetadataAge: time.Hour})
}

// A batch has timed out before its response arrived. The old leader may still write that batch, so the next batch must
// not be sent to the new leader yet.
func TestChainOnNewLinkWaitsForAnswersOnOldLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := link.Broker{Cluster: "c", ID: 1, Address: "one"}, link.Broker{Cluster: "c", ID: 2, Address: "two"}
		p := newTestProducer(nil)
		defer p.Close()
		topic := newTopicProducer(p, "t")
		q := newQueue(topic, 0)
		topic.all = []*queue{q}
		topic.route(&Placement{Brokers: []link.Broker{one, two}, Leaders: []link.Broker{one}})
		if err := q.beginChain(t.Context()); err != nil {
			t.Fatal(err)
		}
		old, number := q.chain.link, q.chain.number
		unanswered := newAttempt(1, maker{})
		unanswered.end(1, nil, nil)
		q.chain.last = unanswered
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		unanswered.close(expired)
		if q.isMoved() {
			t.Error("the leader has not changed, but the queue has moved")
		}

		topic.route(&Placement{Brokers: []link.Broker{one, two}, Leaders: []link.Broker{two}})
		begun := make(chan error, 1)
		go func() { begun <- q.beginChain(t.Context()) }()
		synctest.Wait()
		select {
		case err := <-begun:
			t.Fatalf("the chain has begun before the answer: %v", err)
		default:
		}
		unanswered.Complete(link.Ack{Topic: "t", Partition: partition.ID(0)}, nil)
		if err := <-begun; err != nil || q.chain.link == old || q.chain.number == number {
			t.Errorf("%v; link %p after %p, chain %d after %d", err, q.chain.link, old, q.chain.number, number)
		}
	})
}

func TestBusyProducerLeavesSilentBrokerThatHasLeftTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := link.Broker{Cluster: "c", ID: 1, Address: "one"}, link.Broker{Cluster: "c", ID: 2, Address: "two"}
		p := newTestProducer(&Topic{Placement: Placement{Brokers: []link.Broker{two}, Leaders: []link.Broker{two}}})
		defer p.Close()
		p.opt.MetadataAge, p.link.Backoff.Max = time.Second, time.Second
		topic := newTopicProducer(p, "t")
		q := newQueue(topic, 0)
		topic.all = []*queue{q}
		topic.inFlight.Add(1)
		p.topics.Store(&map[string]*topicProducer{"t": topic})
		topic.route(&Placement{Brokers: []link.Broker{one, two}, Leaders: []link.Broker{one}})
		if err := q.beginChain(t.Context()); err != nil {
			t.Fatal(err)
		}
		begin := time.Now()
		if _, err := q.chain.link.Call(t.Context(), "PRODUCERID", false); err == nil || time.Since(begin) > 5*time.Second {
			t.Errorf("after %v: %v", time.Since(begin), err)
		}
	})
}
