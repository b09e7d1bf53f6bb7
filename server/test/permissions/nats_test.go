package permissions

import (
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func init() { scenarios["nats.go needs few rules"] = natsLibrary }

func (w *world) nats(u user) (*nats.Conn, jetstream.JetStream) {
	nc, err := nats.Connect(w.at.Client, nats.SetCustomDialer(w.at), nats.Token(u.token), nats.Timeout(harness.Patience), nats.IgnoreDiscoveredServers(),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { w.Error(err) }))
	w.must(err)
	w.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	w.must(err)
	return nc, js
}

func natsLibrary(w *world) {
	w.do(stream("lib", ""), consumer("lib", "probe", ""))
	w.avoid("lib:probe")
	_, writer := w.nats(w.with("produce topic:lib.a"))
	_, err := writer.Publish(w.patient(), "lib.a", []byte("x"))
	w.must(err)
	if _, err = writer.Publish(w.patient(), "lib.b", nil); err == nil || !strings.Contains(err.Error(), "produce on topic:lib.b") {
		w.Errorf("a record for another subject: %v", err)
	}

	u := w.add("lib", "consume topic:lib", "consume group:lib:worker")
	_, reader := w.nats(u)
	worker, err := reader.CreateOrUpdateConsumer(w.patient(), "lib", jetstream.ConsumerConfig{Durable: "worker"})
	w.must(err)
	m, err := worker.Next(jetstream.FetchMaxWait(harness.Patience))
	w.must(err)
	w.must(m.DoubleAck(w.patient()))
	w.acl("DELETE", u, "consume group:lib:worker")
	if _, err = worker.Next(jetstream.FetchContext(w.patient()), jetstream.FetchHeartbeat(harness.Patience/4)); err == nil ||
		!strings.Contains(err.Error(), notAllowed) {
		w.Errorf("a pull after the revocation: %v", err)
	}

	// These consumers have random names.
	nc, reader := w.nats(w.with("consume topic:lib", "consume group:lib:>"))
	ordered, err := reader.OrderedConsumer(w.patient(), "lib", jetstream.OrderedConsumerConfig{})
	w.must(err)
	_, err = ordered.Next(jetstream.FetchMaxWait(harness.Patience))
	w.must(err)
	legacy, err := nc.JetStream(nats.MaxWait(harness.Patience))
	w.must(err)
	pushed, err := legacy.SubscribeSync("lib.a")
	w.must(err)
	first, err := pushed.NextMsg(harness.Patience)
	w.must(err)
	w.must(first.AckSync(nats.Context(w.patient())))
	w.must(pushed.Unsubscribe()) // deletes the consumer

	service, _ := w.nats(w.with("consume topic:libtime"))
	_, err = service.Subscribe("libtime", func(m *nats.Msg) { _ = m.Respond([]byte("noon")) })
	w.must(err)
	w.must(service.FlushWithContext(w.patient()))
	asker, _ := w.nats(w.with("produce topic:libtime"))
	_, err = asker.RequestWithContext(w.patient(), "libtime", nil)
	w.must(err)
}
