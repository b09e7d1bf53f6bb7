package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	requestPause   = 100 * time.Millisecond
	reconnectPause = 500 * time.Millisecond
	// requestTime is how long a client waits for a response. After that, the outcome of the request is unknown.
	requestTime = 5 * time.Second
)

// clientKinds has the sessions of the clients. A session lasts until its connection is of no further use.
var clientKinds = map[string]func(*client, context.Context) error{
	"producer": (*client).produce, "transactor": (*client).transact, "member": (*client).consumeInGroup,
	"publisher": (*client).publish, "puller": (*client).pull, "putter": (*client).put,
	"sender": (*client).send, "worker": (*client).work,
}

// client uses one site all the time, whichever role that site has.
type client struct {
	*ledger
	site  *site
	name  string
	count int
}

// startClients starts each kind of client for each site.
func startClients(l *ledger, sites ...*site) (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	var all sync.WaitGroup
	for _, s := range sites {
		for kind, session := range clientKinds {
			c := &client{ledger: l, site: s, name: s.name + "-" + kind}
			all.Go(func() {
				for backoff.Sleep(ctx, reconnectPause) == nil {
					c.note(session(c, ctx))
				}
			})
		}
	}
	return func() {
		cancel()
		all.Wait()
	}
}

// note keeps a failure as the explanation for a lack of progress.
func (c *client) note(err error) {
	if err != nil {
		c.locked(func() { c.failures[c.name] = err })
	}
}

func (c *client) nextValue() string {
	c.count++
	return fmt.Sprintf("%s-%d", c.name, c.count)
}

func keyOf(value string) string { return "key" + value[len(value)-1:] }

func (c *client) anyBroker() *testcluster.Broker { return c.site.Brokers[rand.N(len(c.site.Brokers))] }

// repeat calls step until it fails or ctx ends.
func repeat(ctx context.Context, step func(context.Context) error) error {
	for backoff.Sleep(ctx, requestPause) == nil {
		short, cancel := context.WithTimeout(ctx, requestTime)
		err := step(short)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *client) withKafka(ctx context.Context, step func(context.Context, *kgo.Client) error, options ...kgo.Opt) error {
	var seeds []string
	for _, b := range c.site.Brokers {
		seeds = append(seeds, b.Kafka)
	}
	k, err := kgo.NewClient(append(options, kgo.WithContext(ctx), kgo.SeedBrokers(seeds...), kgo.DialTLSConfig(c.site.ca.Config()),
		kgo.SASL(plain.Auth{User: "root", Pass: sitePassword}.AsMechanism()), kgo.MetadataMinAge(250*time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	if err != nil {
		return err
	}
	closeClient := sync.OnceFunc(k.Close)
	defer closeClient()
	defer context.AfterFunc(ctx, closeClient)() // the end of ctx stops the client, but only Close fails its buffered records
	return repeat(ctx, func(ctx context.Context) error { return step(ctx, k) })
}

func placeOf(r *kgo.Record) place { return place{r.Topic, int(r.Partition), r.Offset} }

// produce keeps its producer id and its sequence numbers across all switchovers.
func (c *client) produce(ctx context.Context) error {
	return c.withKafka(ctx, func(ctx context.Context, k *kgo.Client) error {
		sent := c.begin()
		r := &kgo.Record{Topic: "orders", Value: []byte(c.nextValue())}
		r.Partition = int32(c.count % 3)
		err := k.ProduceSync(ctx, r).FirstErr()
		if c.note(err); err == nil {
			c.write(c, sent, placeOf(r), string(r.Value))
		}
		return nil
	})
}

// transact writes the same value to two partitions, and aborts every fourth transaction.
func (c *client) transact(ctx context.Context) error {
	return c.withKafka(ctx, func(ctx context.Context, k *kgo.Client) error {
		sent, value := c.begin(), c.nextValue()
		records := []*kgo.Record{{Topic: "payments", Value: []byte(value)}, {Topic: "payments", Partition: 1, Value: []byte(value)}}
		if err := k.BeginTransaction(); err != nil {
			return err
		}
		if err := k.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return err
		}
		if c.count%4 == 0 {
			return k.EndTransaction(ctx, kgo.TryAbort)
		}
		c.locked(func() { c.commits[value] = true })
		if err := k.EndTransaction(ctx, kgo.TryCommit); err != nil {
			return err
		}
		for _, r := range records {
			c.write(c, sent, placeOf(r), value)
		}
		return nil
	}, kgo.TransactionalID("payer"), kgo.TransactionTimeout(2*requestTime))
}

func (c *client) consumeInGroup(ctx context.Context) error {
	joined := c.begin()
	return c.withKafka(ctx, func(ctx context.Context, k *kgo.Client) error {
		fetches := k.PollRecords(ctx, 20)
		var places []place
		for r := range fetches.RecordsAll() {
			places = append(places, placeOf(r))
			c.deliver(c, joined, placeOf(r))
		}
		if len(places) == 0 {
			return fetches.Err()
		}
		sent := c.begin()
		if err := k.CommitRecords(ctx, fetches.Records()...); err != nil {
			return err
		}
		c.finish(c, sent, places...)
		return nil
	}, kgo.ConsumerGroup("billing"), kgo.InstanceID("only"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(), kgo.FetchMaxWait(time.Second))
}

// withJetStream stays connected after a failed step, because the library reconnects by itself.
func (c *client) withJetStream(ctx context.Context, step func(context.Context, jetstream.JetStream) error) error {
	js, err := c.site.dialJetStream()
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	return repeat(ctx, func(ctx context.Context) error {
		c.note(step(ctx, js))
		return js.Conn().FlushWithContext(ctx)
	})
}

func (s *site) dialJetStream() (jetstream.JetStream, error) {
	nc, err := nats.Connect(s.URL(), nats.Secure(s.ca.Config()), nats.UserInfo("root", sitePassword), nats.Timeout(requestTime),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		return nil, err
	}
	return jetstream.New(nc)
}

func (c *client) publish(ctx context.Context) error {
	return c.withJetStream(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		sent, value := c.begin(), c.nextValue()
		ack, err := js.Publish(ctx, "events.new", []byte(value))
		if err == nil {
			c.write(c, sent, place{"EVENTS", 0, int64(ack.Sequence) - 1}, value)
		}
		return err
	})
}

func (c *client) put(ctx context.Context) error {
	return c.withJetStream(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		bucket, err := js.KeyValue(ctx, "state")
		if err != nil {
			return err
		}
		sent, value := c.begin(), c.nextValue()
		revision, err := bucket.PutString(ctx, keyOf(value), value)
		if err == nil {
			c.write(c, sent, place{"KV_state", 0, int64(revision) - 1}, value)
		}
		return err
	})
}

// isPostponed selects the deliveries that get no acknowledgement, so that the groups have single acknowledgements after gaps.
func isPostponed(at place, attempt uint64) bool { return at.offset%5 == 0 && attempt == 1 }

func (c *client) pull(ctx context.Context) error {
	return c.withJetStream(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		consumer, err := js.Consumer(ctx, "EVENTS", "reader")
		if err != nil {
			return err
		}
		asked := c.begin()
		batch, err := consumer.Fetch(10, jetstream.FetchMaxWait(300*time.Millisecond))
		if err != nil {
			return err
		}
		for m := range batch.Messages() {
			meta, err := m.Metadata()
			if err != nil {
				return err
			}
			at := place{"EVENTS", 0, int64(meta.Sequence.Stream) - 1}
			c.deliver(c, asked, at)
			if isPostponed(at, meta.NumDelivered) {
				continue
			}
			sent := c.begin()
			if err := m.DoubleAck(ctx); err != nil {
				return err
			}
			c.finish(c, sent, at)
		}
		return batch.Error()
	})
}

func (c *client) send(ctx context.Context) error {
	conn, err := c.anyBroker().Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	return repeat(ctx, func(ctx context.Context) error {
		defer context.AfterFunc(ctx, conn.Close)()
		sent, value := c.begin(), c.nextValue()
		conn.Send(fmt.Sprintf("SEND jobs/%d %s", c.count%2, value))
		a := conn.ReadAnswer()
		switch {
		case a.Line == "":
			return errors.New("the connection has ended")
		case a.Outcome == testcluster.Acked:
			c.write(c, sent, place{"jobs", c.count % 2, a.Offset}, value)
		default:
			c.note(errors.New(a.Line))
		}
		return nil
	})
}

// work is a member of a queue group for a short time, because only a new subscription proves that a delivery is a later one.
func (c *client) work(ctx context.Context) error {
	conn, err := c.anyBroker().Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	defer context.AfterFunc(ctx, conn.Close)()
	type acknowledgement struct {
		at   place
		sent moment
	}
	pending := map[string]acknowledgement{} // by reply subject
	subscribed, inbox := c.begin(), "_INBOX."+c.nextValue()
	conn.Send("SUB " + inbox + ".* 2\r\nSUB jobs workers 1")
	for {
		line, err := conn.ReadLine()
		fields := strings.Fields(line)
		switch {
		case err != nil || strings.HasPrefix(line, "-ERR"):
			return cmp.Or(err, errors.New(line))
		case strings.HasPrefix(line, "MSG "+inbox):
			c.finish(c, pending[fields[1]].sent, pending[fields[1]].at)
		case strings.HasPrefix(line, "MSG jobs/"):
			at := place{topic: "jobs"}
			_, err := fmt.Sscanf(fields[1], "jobs/%d@%d", &at.partition, &at.offset)
			attempt, attemptErr := strconv.ParseUint(strings.Split(fields[3], ".")[4], 10, 64)
			if err := cmp.Or(err, attemptErr); err != nil {
				return err
			}
			c.deliver(c, subscribed, at)
			if !isPostponed(at, attempt) {
				reply := fmt.Sprintf("%s.%d", inbox, len(pending))
				pending[reply] = acknowledgement{at, c.begin()}
				conn.Send(fmt.Sprintf("PUB %s %s 4\r\n+ACK", fields[3], reply))
			}
		}
	}
}
