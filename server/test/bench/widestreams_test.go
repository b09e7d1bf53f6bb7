package bench

import (
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var streamLoads = []wideLoad{
	{name: "subjects", n: 50_000, unit: "messages", peer: natsProduct, durability: noSync, run: manySubjects},
	{name: "limits", n: 20_000, unit: "messages", peer: natsProduct, durability: noSync, run: limits},
	{name: "flows", n: 10_000, unit: "messages", peer: natsProduct, durability: noSync, run: flows},
	{name: "queues", n: 10_000, unit: "messages", peer: natsProduct, durability: noSync, run: queues},
	{name: "backlog", n: 2_000, unit: "jobs", peer: natsProduct, durability: noSync, run: jobBacklog},
	{name: "deliveries", n: 10_000, unit: "messages", peer: natsProduct, durability: noSync, run: deliveries},
	{name: "consumers", n: 100, unit: "consumers", peer: natsProduct, durability: withSync, run: manyConsumers},
	{name: "queue-consumers", n: 50, unit: "consumers", peer: natsProduct, durability: noSync, run: queueConsumers},
	{name: "streams", n: 200, unit: "streams", peer: natsProduct, durability: withSync, run: manyStreams},
	{name: "cluster-kv", n: 10_000, unit: "keys", peer: natsProduct, durability: noSync, setup: setup{isCluster: true}, run: clusterReads},
}

// read creates a temporary consumer, checks that it has count messages, reads them, and deletes it.
func (t *trial) read(s jetstream.Stream, c jetstream.ConsumerConfig, count int) {
	c.AckPolicy, c.MemoryStorage, c.Replicas = jetstream.AckNonePolicy, true, 1
	consumer := value(s.CreateConsumer(t.ctx, c))
	expect("pending", int(consumer.CachedInfo().NumPending), count)
	for count > 0 {
		count -= len(t.fetch(consumer, min(count, 2000)))
	}
	require(s.DeleteConsumer(t.ctx, consumer.CachedInfo().Name))
}

func (t *trial) fetch(c jetstream.Consumer, count int) (all []jetstream.Msg) {
	for m := range value(c.Fetch(count, jetstream.FetchMaxWait(*rowLimit))).Messages() {
		all = append(all, m)
	}
	expect("fetched", len(all), count)
	return all
}

// consume acknowledges and counts messages until stop is called.
func consume(c jetstream.Consumer, seen *counter) (stop func()) {
	return value(c.Consume(func(m jetstream.Msg) {
		_ = m.Ack()
		seen.add()
	})).Stop
}

// manySubjects has ten messages for each subject, and a hundred subjects for each prefix.
func manySubjects(t *trial) {
	js := t.jetStream()
	subjects := t.n / 10
	s := t.stream(js, jetstream.StreamConfig{Name: "s", AllowDirect: true})
	subject := func(i int) string { return "s." + key(i%subjects) }
	some := func(i int) string { return subject(scatter(i, subjects)) }
	prefix := func(i int) string { return fmt.Sprintf("s.g%d.*", scatter(i, subjects/100)) }
	var late time.Time
	t.once("fill, per message", t.n, func() {
		t.fill(js, t.n-10, subject)
		<-time.After(3 * time.Millisecond)
		late = time.Now()
		<-time.After(3 * time.Millisecond)
		t.fillWith(js, 10, func(i int) *nats.Msg { return &nats.Msg{Subject: subject(t.n - 10 + i), Data: body(t.n - 10 + i)} })
	})
	t.once("first read of one subject", 1, func() { t.read(s, jetstream.ConsumerConfig{FilterSubject: some(0)}, 10) })
	t.repeat("read one subject", 500, func(i int) { t.read(s, jetstream.ConsumerConfig{FilterSubject: some(i)}, 10) })
	t.repeat("read s.*.ID", 500, func(i int) {
		t.read(s, jetstream.ConsumerConfig{FilterSubject: fmt.Sprint("s.*.k", scatter(i, subjects))}, 10)
	})
	t.repeat("read a prefix with 1,000 messages", 500, func(i int) { t.read(s, jetstream.ConsumerConfig{FilterSubject: prefix(i)}, 1000) })
	t.repeat("read with 100 filters", 500, func(i int) {
		var filters []string
		for j := range 100 {
			filters = append(filters, some(100*i+j))
		}
		t.read(s, jetstream.ConsumerConfig{FilterSubjects: filters}, 1000)
	})
	t.once("last_per_subject, per subject", subjects, func() {
		t.read(s, jetstream.ConsumerConfig{FilterSubject: "s.>", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy}, subjects)
	})
	t.repeat("start by time", 500, func(int) {
		t.read(s, jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartTimePolicy, OptStartTime: &late}, 10)
	})
	t.repeat("create a consumer of s.>", 200, func(int) {
		c := value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{FilterSubject: "s.>", MemoryStorage: true}))
		expect("pending", int(c.CachedInfo().NumPending), t.n)
		require(s.DeleteConsumer(t.ctx, c.CachedInfo().Name))
	})
	var filtered []jetstream.Consumer
	for i := range 30 {
		filtered = append(filtered, value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: fmt.Sprint("c", i), FilterSubject: prefix(i)})))
	}
	t.repeat("consumer info, 30 filtered consumers in turn", unlimited, func(i int) {
		expect("pending", value(filtered[i%len(filtered)].Info(t.ctx)).NumPending, 1000)
	})
	t.repeat("stream info", unlimited, func(int) { expect("messages", t.messages(s), t.n) })
	countSubjects := func(filter string) int {
		return len(value(s.Info(t.ctx, jetstream.WithSubjectFilter(filter))).State.Subjects)
	}
	t.repeat("stream info, 100 subjects", unlimited, func(i int) { expect("subjects", countSubjects(prefix(i)), 100) })
	t.once("stream info, all subjects, per subject", subjects, func() { expect("subjects", countSubjects(">"), subjects) })
	t.repeat("get by sequence", unlimited, func(i int) {
		i = scatter(i, t.n)
		expect("message", bodyNumber(value(s.GetMsg(t.ctx, uint64(i+1))).Data), i)
	})
	t.repeat("last by subject", unlimited, func(i int) {
		expect("message", bodyNumber(value(s.GetLastMsgForSubject(t.ctx, some(i))).Data), t.n-subjects+scatter(i, subjects))
	})
	t.repeat("last by wildcard", unlimited, func(i int) {
		expect("key", bodyNumber(value(s.GetLastMsgForSubject(t.ctx, prefix(i))).Data)%100, 99)
	})
	t.repeat("next by subject", unlimited, func(i int) {
		m := value(s.GetMsg(t.ctx, uint64(t.n/2+1), jetstream.WithGetMsgSubject(some(i))))
		expect("message", bodyNumber(m.Data), t.n/2+scatter(i, subjects))
	})
	check := func() { value(value(t.jetStream().Stream(t.ctx, "s")).GetLastMsgForSubject(t.ctx, some(1))) }
	t.restart("restart, last by subject", t.stop, check)
	t.restart("kill, restart, last by subject", t.kill, check)
	t.removeMessages(subject)
}

// removeMessages deletes and purges messages of the stream of manySubjects.
func (t *trial) removeMessages(subject func(i int) string) {
	subjects := t.n / 10
	s := value(t.jetStream().Stream(t.ctx, "s"))
	left := t.n
	t.once("first delete of a message", 1, func() {
		require(s.DeleteMsg(t.ctx, uint64(t.n)))
		left--
	})
	t.paying(syncedRemoval).repeat("delete a message", t.n/20, func(i int) {
		require(s.DeleteMsg(t.ctx, uint64(2*scatter(i, t.n/2)+1)))
		left--
	})
	t.paying(syncedRemoval).repeat("purge a subject", subjects/4, func(i int) { // odd subjects, which have lost no message
		require(s.Purge(t.ctx, jetstream.WithPurgeSubject(subject(2*scatter(i, subjects/2-1)+1))))
		left -= 10
	})
	t.repeat("stream info, after deletions", unlimited, func(int) { expect("messages", t.messages(s), left) })
	t.once("read all after deletions, per message", left, func() { t.read(s, jetstream.ConsumerConfig{}, left) })
	t.paying(syncedRemoval).once("purge all but 10", 1, func() {
		require(s.Purge(t.ctx, jetstream.WithPurgeKeep(10)))
		expect("messages", t.messages(s), 10)
	})
}

// limits publishes n messages to streams that must remove most of them.
func limits(t *trial) {
	js := t.jetStream()
	kept := t.n / 10
	for _, c := range []struct {
		row    string
		config jetstream.StreamConfig
		header func(i int) nats.Header
		left   int
	}{
		{"max_msgs", jetstream.StreamConfig{MaxMsgs: int64(kept)}, nil, kept},
		{"max_msgs_per_subject", jetstream.StreamConfig{MaxMsgsPerSubject: 2}, nil, 2 * kept},
		{"rollups", jetstream.StreamConfig{AllowRollup: true}, func(int) nats.Header { return nats.Header{"Nats-Rollup": {"sub"}} }, kept},
		{"new message ids", jetstream.StreamConfig{}, func(i int) nats.Header { return nats.Header{"Nats-Msg-Id": {strconv.Itoa(i)}} }, t.n},
		{"repeated message ids", jetstream.StreamConfig{}, func(i int) nats.Header { return nats.Header{"Nats-Msg-Id": {strconv.Itoa(i % kept)}} }, kept},
		{"expected subject sequences", jetstream.StreamConfig{}, func(i int) nats.Header {
			return nats.Header{"Nats-Expected-Last-Subject-Sequence": {strconv.Itoa(max(0, i-kept+1))}}
		}, t.n},
	} {
		c.config.Name = "s"
		s := t.stream(js, c.config)
		t.once("publish with "+c.row, t.n, func() {
			t.fillWith(js, t.n, func(i int) *nats.Msg {
				m := &nats.Msg{Subject: "s." + key(i%kept), Data: body(i)}
				if c.header != nil {
					m.Header = c.header(i)
				}
				return m
			})
			expect("messages", t.messages(s), c.left)
		})
		require(js.DeleteStream(t.ctx, "s"))
	}
}

func flows(t *trial) {
	js := t.jetStream()
	nc := js.Conn()
	s := t.stream(js, jetstream.StreamConfig{Name: "batches", AllowAtomicPublish: true})
	for _, size := range []int{10, 500} {
		t.measure(fmt.Sprintf("atomic batches of %d, per message", size), func() (sent int) {
			before := t.messages(s)
			for end := time.Now().Add(t.length); time.Now().Before(end); sent++ {
				for i := range size {
					m := &nats.Msg{Subject: "batches." + key(i), Data: body(i), Header: nats.Header{
						"Nats-Batch-Id": {fmt.Sprint(size, "-", sent)}, "Nats-Batch-Sequence": {strconv.Itoa(i + 1)},
					}}
					if i < size-1 {
						require(nc.PublishMsg(m))
						continue
					}
					m.Header.Set("Nats-Batch-Commit", "1")
					value(nc.RequestMsgWithContext(t.ctx, m))
				}
			}
			expect("messages", t.messages(s), before+sent*size)
			return sent * size
		})
	}

	var sources []*jetstream.StreamSource
	for i := range 10 {
		sources = append(sources, &jetstream.StreamSource{Name: fmt.Sprint("o", i)})
		t.stream(js, jetstream.StreamConfig{Name: sources[i].Name})
	}
	origin := func(i int) string { return fmt.Sprintf("o%d.%s", i%10, key(i%1000)) }
	t.fill(js, t.n, origin)
	var merged jetstream.Stream
	t.once("10 sources catch up, per message", t.n, func() {
		merged = t.stream(js, jetstream.StreamConfig{Name: "merged", Sources: sources})
		t.until(func() bool { return t.messages(merged) == t.n })
	})
	t.once("publish through 10 sources", t.n, func() {
		t.fill(js, t.n, origin)
		t.until(func() bool { return t.messages(merged) == 2*t.n })
	})
	copied := newCounter()
	live := value(merged.CreateConsumer(t.ctx, jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverNewPolicy, MemoryStorage: true}))
	defer consume(live, copied)()
	t.repeat("one publish until a source's copy is delivered", unlimited, func(i int) {
		value(js.Publish(t.ctx, origin(i), body(i)))
		t.await(copied, i+1)
	})

	t.stream(js, jetstream.StreamConfig{Name: "r", RePublish: &jetstream.RePublish{Source: "r.>", Destination: "again.>"}})
	republished := newCounter()
	value(t.connect(0).Subscribe("again.>", func(*nats.Msg) { republished.add() }))
	t.once("publish with republishing", t.n, func() {
		t.fill(js, t.n, func(i int) string { return "r." + key(i%(t.n/10)) })
		t.await(republished, t.n)
	})
}

func queues(t *trial) {
	js := t.jetStream()
	workers := t.jetStream()
	for _, c := range []struct {
		row       string
		config    jetstream.StreamConfig
		consumers int
	}{
		{"work queue", jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}, 1},
		{"work queue with discard new", jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy, Discard: jetstream.DiscardNew, MaxMsgs: 1e7}, 1},
		{"interest stream with 3 consumers", jetstream.StreamConfig{Retention: jetstream.InterestPolicy}, 3},
	} {
		c.config.Name = "q"
		s := t.stream(workers, c.config)
		seen := newCounter()
		var stops []func()
		for i := range c.consumers {
			stops = append(stops, consume(value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: fmt.Sprint("c", i)})), seen))
		}
		t.once(c.row+", steady flow", t.n, func() {
			t.fill(js, t.n, func(i int) string { return "q." + key(i%100) })
			t.await(seen, c.consumers*t.n)
			t.until(func() bool { return t.messages(s) == 0 })
		})
		t.repeat(c.row+", one job at a time", unlimited, func(i int) {
			value(js.Publish(t.ctx, "q.one", body(i)))
			t.await(seen, c.consumers*(t.n+i+1))
		})
		for _, stop := range stops {
			stop()
		}
		require(js.DeleteStream(t.ctx, "q"))
	}
}

// jobBacklog has a work queue with n jobs of each of two subjects in turn. Only one of the subjects has a consumer.
func jobBacklog(t *trial) {
	js := t.jetStream()
	s := t.stream(js, jetstream.StreamConfig{Name: "b", Retention: jetstream.WorkQueuePolicy})
	t.fill(js, 2*t.n, func(i int) string { return "b." + []string{"served", "waiting"}[i%2] })
	c := value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "b.served"}))
	done := 0
	t.repeat("fetch one, ack, stream info", t.n/4, func(int) {
		require(t.fetch(c, 1)[0].Ack())
		done++
		t.messages(s)
	})
	t.once("finish the jobs of one subject, per job", t.n-done, func() {
		seen := newCounter()
		defer consume(c, seen)()
		t.await(seen, t.n-done)
		t.until(func() bool { return t.messages(s) == t.n })
	})
	t.repeat("stream info", unlimited, func(int) { expect("messages", t.messages(s), t.n) })
	t.once("add a consumer of a third subject, stream info", 1, func() {
		value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: "third", FilterSubject: "b.third"}))
		expect("messages", t.messages(s), t.n)
	})
	t.restart("restart, stream info", t.stop, func() { expect("messages", t.messages(value(t.jetStream().Stream(t.ctx, "b"))), t.n) })
}

func deliveries(t *trial) {
	js := t.jetStream()
	s := t.stream(js, jetstream.StreamConfig{Name: "s"})
	t.fill(js, t.n, func(i int) string { return "s." + key(i%100) })
	isFinished := func(name string) func() bool {
		return func() bool {
			var info jetstream.ConsumerInfo
			require(json.Unmarshal(value(js.Conn().RequestWithContext(t.ctx, "$JS.API.CONSUMER.INFO.s."+name, nil)).Data, &info))
			return int(info.AckFloor.Stream) == t.n
		}
	}
	t.once("ordered consumer", t.n, func() {
		seen := newCounter()
		c := value(s.OrderedConsumer(t.ctx, jetstream.OrderedConsumerConfig{}))
		defer value(c.Consume(func(jetstream.Msg) { seen.add() })).Stop()
		t.await(seen, t.n)
	})
	t.once("pull consumer with acks", t.n, func() {
		seen := newCounter()
		defer consume(value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: "pull"})), seen)()
		t.await(seen, t.n)
		t.until(isFinished("pull"))
	})
	t.once("push consumer with acks", t.n, func() {
		seen := newCounter()
		c := value(s.CreatePushConsumer(t.ctx, jetstream.ConsumerConfig{Durable: "push", DeliverSubject: "pushed"}))
		defer value(c.Consume(func(m jetstream.Msg) {
			_ = m.Ack()
			seen.add()
		})).Stop()
		t.await(seen, t.n)
		t.until(isFinished("push"))
	})
	for _, delay := range []time.Duration{0, 100 * time.Millisecond} {
		t.once(fmt.Sprintf("NAK each message for %v, then ack", delay), t.n, func() {
			seen := newCounter()
			name := fmt.Sprint("after-", delay)
			c := value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: name, MaxAckPending: 20_000}))
			defer value(c.Consume(func(m jetstream.Msg) {
				if meta, err := m.Metadata(); err == nil && meta.NumDelivered == 1 {
					_ = m.NakWithDelay(delay)
				} else if m.Ack() == nil {
					seen.add()
				}
			})).Stop()
			t.await(seen, t.n)
			t.until(isFinished(name))
		})
	}
	c := value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: "single", MaxAckPending: t.n}))
	t.repeat("fetch one, ack", t.n/8, func(int) { require(t.fetch(c, 1)[0].Ack()) })
	t.paying(syncedProgress).repeat("fetch one, confirmed ack", t.n/8, func(int) { require(t.fetch(c, 1)[0].DoubleAck(t.ctx)) })
	t.once("postpone half of the messages for an hour, per message", t.n/2, func() {
		for range t.n / 200 {
			for _, m := range t.fetch(c, 100) {
				require(m.NakWithDelay(time.Hour))
			}
		}
		t.flush(js.Conn())
	})
	t.repeat("fetch one, ack, beside the postponed", t.n/8, func(int) { require(t.fetch(c, 1)[0].Ack()) })
	t.repeat("consumer info, beside the postponed", unlimited, func(int) { value(c.Info(t.ctx)) })
	serial := value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: "serial", MaxAckPending: 1}))
	t.repeat("max_ack_pending 1: fetch one, ack", t.n, func(int) { require(t.fetch(serial, 1)[0].Ack()) })
}

func manyConsumers(t *trial) {
	js := t.jetStream()
	workers := t.jetStream()
	seen := newCounter()
	s := t.stream(workers, jetstream.StreamConfig{Name: "s"})
	all := make([]jetstream.Consumer, t.n)
	t.once("create", t.n, func() {
		for i := range all {
			all[i] = value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: fmt.Sprint("c", i), FilterSubjects: []string{"s." + key(i), "s.all"}}))
		}
	})
	t.repeat("consumer info", unlimited, func(i int) { value(all[i%t.n].Info(t.ctx)) })
	t.repeat("stream info", unlimited, func(int) { expect("consumers", value(s.Info(t.ctx)).State.Consumers, t.n) })
	t.once("list, per consumer", t.n, func() { expect("consumers", drain(s.ListConsumers(t.ctx).Info()), t.n) })
	var stops []func()
	for _, c := range all {
		stops = append(stops, consume(c, seen))
	}
	t.flush(workers.Conn())
	t.toOwnConsumers(js, seen)
	t.once("20 messages to all consumers, per delivery", 20*t.n, func() {
		before := int(seen.count.Load())
		t.fill(js, 20, func(int) string { return "s.all" })
		t.await(seen, before+20*t.n)
	})
	t.idle()
	for _, stop := range stops {
		stop()
	}
	t.restart("restart and list", t.stop, func() {
		s = value(t.jetStream().Stream(t.ctx, "s"))
		expect("consumers", drain(s.ListConsumers(t.ctx).Info()), t.n)
	})
	t.paying(syncedRemoval).once("delete", t.n, func() {
		for i := range t.n {
			require(s.DeleteConsumer(t.ctx, fmt.Sprint("c", i)))
		}
	})
}

// toOwnConsumers publishes messages that each concern one of n waiting consumers.
func (t *trial) toOwnConsumers(js jetstream.JetStream, seen *counter) {
	subject := func(i int) string { return "s." + key(scatter(i, t.n)) }
	t.repeat("one publish until its consumer has it", unlimited, func(i int) {
		before := int(seen.count.Load())
		value(js.Publish(t.ctx, subject(i), body(i)))
		t.await(seen, before+1)
	})
	t.once("5,000 messages, each to one consumer, per message", 5000, func() {
		before := int(seen.count.Load())
		t.fill(js, 5000, subject)
		t.await(seen, before+5000)
	})
}

func queueConsumers(t *trial) {
	js := t.jetStream()
	seen := newCounter()
	s := t.stream(t.jetStream(), jetstream.StreamConfig{Name: "s", Retention: jetstream.WorkQueuePolicy})
	t.paying(syncedDefinition).once("create a work queue's consumer", t.n, func() {
		for i := range t.n {
			consume(value(s.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: fmt.Sprint("c", i), FilterSubject: "s." + key(i)})), seen)
		}
	})
	t.toOwnConsumers(js, seen)
	t.repeat("stream info", unlimited, func(int) { t.messages(s) })
	t.idle()
	other := t.stream(js, jetstream.StreamConfig{Name: "other", Retention: jetstream.WorkQueuePolicy})
	worker := value(other.CreateConsumer(t.ctx, jetstream.ConsumerConfig{Durable: "c"}))
	t.paying(syncedProgress).repeat("one job and a stream info in another work queue", unlimited, func(i int) {
		value(js.Publish(t.ctx, "other.a", body(i)))
		require(t.fetch(worker, 1)[0].DoubleAck(t.ctx))
		t.messages(other)
	})
}

func drain[T any](c <-chan T) (count int) {
	for range c {
		count++
	}
	return count
}

func manyStreams(t *trial) {
	js := t.jetStream()
	name := func(i int) string { return fmt.Sprint("s", i%t.n) }
	t.once("create", t.n, func() { each(1, t.n, func(i int) { t.stream(js, jetstream.StreamConfig{Name: name(i)}) }) })
	t.once("first publish to each", t.n, func() { t.fill(js, t.n, func(i int) string { return name(i) + ".a" }) })
	t.once("publish to each in turn", 5000, func() { t.fill(js, 5000, func(i int) string { return name(i) + "." + key(i) }) })
	t.repeat("stream info", unlimited, func(i int) { value(js.Stream(t.ctx, name(i))) })
	t.repeat("name by subject", unlimited, func(i int) { expect("name", value(js.StreamNameBySubject(t.ctx, name(i)+".a")), name(i)) })
	t.repeat("account info", unlimited, func(int) { expect("streams", value(js.AccountInfo(t.ctx)).Streams, t.n) })
	t.once("names, per stream", t.n, func() { expect("names", drain(js.StreamNames(t.ctx).Name()), t.n) })
	t.once("list, per stream", t.n, func() { expect("streams", drain(js.ListStreams(t.ctx).Info()), t.n) })
	t.repeat("/jsz", unlimited, func(int) { contains("/jsz", t.web("/jsz", nil), strconv.Itoa(t.n)) })
	t.repeat("/varz", unlimited, func(int) { t.web("/varz", nil) })
	t.repeat("update", t.n, func(i int) {
		value(js.UpdateStream(t.ctx, jetstream.StreamConfig{Name: name(i), Subjects: []string{name(i) + ".>"}, Description: "changed"}))
	})
	t.repeat("create and open a bucket", 200, func(i int) { t.bucket(js, jetstream.KeyValueConfig{Bucket: fmt.Sprint("b", i)}) })
	t.restart("restart and publish to each", t.stop, func() {
		js = t.jetStream()
		t.fill(js, t.n, func(i int) string { return name(i) + ".a" })
	})
	t.paying(syncedRemoval).once("delete", t.n, func() { each(1, t.n, func(i int) { require(js.DeleteStream(t.ctx, name(i))) }) })
}

// clusterReads spreads its requests evenly over three servers.
func clusterReads(t *trial) {
	js := t.jetStream()
	t.retry(func() { t.bucket(js, jetstream.KeyValueConfig{Bucket: "b", Replicas: copies}) })
	t.once("fill, per key", t.n, func() { t.fillBucket(js, "b", 1) })
	var buckets [3]jetstream.KeyValue
	for i := range buckets {
		buckets[i] = value(value(jetstream.New(t.connect(i))).KeyValue(t.ctx, "b"))
		t.retry(func() { value(buckets[i].Get(t.ctx, key(t.n-1))) })
	}
	<-time.After(5 * time.Second) // a new cluster has work of its own
	t.idle()
	get := func(i int) {
		expect("value", bodyNumber(value(buckets[i%3].Get(t.ctx, key(scatter(i, t.n)))).Value()), scatter(i, t.n))
	}
	t.paying(confirmedRead).repeat("get", unlimited, get)
	t.paying(confirmedRead).crowd("get, 16 callers", 16, unlimited, get)
	t.once("list all keys, per key", 3*t.n, func() {
		each(1, 3, func(i int) { expect("keys", countKeys(buckets[i].ListKeys(t.ctx)), t.n) })
	})
	t.repeat("watch one key", 500, func(i int) { expect("values", initialValues(buckets[i%3].Watch(t.ctx, key(scatter(i, t.n)))), 1) })
	t.repeat("status", unlimited, func(i int) { expect("values", int(value(buckets[i%3].Status(t.ctx)).Values()), t.n) })
	t.repeat("compare-and-set", t.n, func(i int) { value(buckets[i%3].Update(t.ctx, key(i), body(i), uint64(i+1))) })
}
