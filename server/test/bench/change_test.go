package bench

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var fewItems = flag.Int("few", 1000, "users, consumers or topics that BenchmarkChange compares with ten times as many")

// BenchmarkChange creates ten times -few users, consumers, groups or topics one by one, and deletes them again. It
// measures the processor time of the brokers and their plugins. It reports the mean for one item, and the time for all
// over that for the few that are created first and deleted last. That ratio is 10 if each change costs the same.
func BenchmarkChange(b *testing.B) {
	describe()
	for _, store := range []string{"alone", "zookeeper", "etcd"} {
		for _, kind := range []struct {
			name    string
			prepare func(*testing.B, *harness.Server) items
		}{
			{"users", userItems},
			{"logins", loginItems},
			{"consumers", consumerItems(jetstream.LimitsPolicy)},
			{"workers", consumerItems(jetstream.WorkQueuePolicy)},
			{"interests", consumerItems(jetstream.InterestPolicy)},
			{"groups", groupItems},
			{"topics", topicItems},
		} {
			b.Run(store+"/"+kind.name, func(b *testing.B) {
				for b.Loop() {
					servers := startOn(b, store)
					measureChanges(b, servers, kind.prepare(b, servers[0]))
				}
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

// items creates and deletes things of one kind by their numbers.
type items struct{ create, remove func(i int) }

func startOn(b *testing.B, store string) []*harness.Server {
	switch store {
	case "zookeeper":
		return startBrokers(b, "--zookeeper", zookeepertest.Start(b).Address).brokers
	case "etcd":
		return startBrokers(b, "--etcd", etcdtest.Start(b).Address).brokers
	}
	return []*harness.Server{harness.Start(b)}
}

func measureChanges(b *testing.B, servers []*harness.Server, kind items) {
	defer logWarningsAfterFailure(b, servers)
	cost := func(change func(int), from, to int) float64 {
		before := processorTimeWithPlugins(b, servers)
		for i := from; i < to; i++ {
			change(i)
		}
		return processorTimeWithPlugins(b, servers) - before
	}
	few := *fewItems
	all := 10 * few
	report := func(verb string, ofFew, ofRest float64) {
		b.ReportMetric(1000*(ofFew+ofRest)/float64(all), "ms-"+verb)
		b.ReportMetric((ofFew+ofRest)/ofFew, "ratio-"+verb)
	}
	kind.create(all) // what only the first one costs would improve the ratio
	first := cost(kind.create, 0, few)
	report("create", first, cost(kind.create, few, all))
	rest := cost(kind.remove, few, all)
	report("delete", cost(kind.remove, 0, few), rest)
}

func logWarningsAfterFailure(b *testing.B, servers []*harness.Server) {
	if !b.Failed() {
		return
	}
	for _, s := range servers {
		for line := range strings.Lines(s.Stderr()) {
			if !strings.Contains(line, "INFO") {
				b.Log(line)
			}
		}
	}
}

func processorTimeWithPlugins(b *testing.B, servers []*harness.Server) float64 {
	sum := processorTime(b, servers)
	for _, s := range servers {
		for _, pid := range s.Plugins() {
			used, err := cpuSeconds(pid)
			if err != nil {
				b.Fatal(err)
			}
			sum += used
		}
	}
	return sum
}

func mustSucceed(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// mustAsk sends a request that must succeed.
func mustAsk(b *testing.B, l *harness.Line, format string, args ...any) {
	b.Helper()
	request := fmt.Sprintf(format, args...)
	switch answer := l.Ask(request); {
	case strings.HasPrefix(answer, "DATA "):
		l.Read()
	case !strings.HasPrefix(answer, "+OK"):
		b.Fatalf("%s: %s", request, answer)
	}
}

func dialAdmin(b *testing.B, s *harness.Server) *harness.Line {
	mustAsk(b, s.Dial(), "USER ADD root admin=true password=correct-horse")
	l := s.Dial()
	mustAsk(b, l, "AUTH root correct-horse")
	return l
}

// userItems are users with a token and a rule.
func userItems(b *testing.B, s *harness.Server) items {
	l := dialAdmin(b, s)
	return items{
		create: func(i int) {
			mustAsk(b, l, "USER ADD u%d token=true", i)
			mustAsk(b, l, "ACL ADD u%d consume topic:t%[1]d", i)
		},
		remove: func(i int) {
			mustAsk(b, l, "ACL DELETE u%d consume topic:t%[1]d", i)
			mustAsk(b, l, "USER DELETE u%d", i)
		},
	}
}

// loginItems are users with a password, a rule, and a connection with a subscription.
func loginItems(b *testing.B, s *harness.Server) items {
	l := dialAdmin(b, s)
	return items{
		create: func(i int) {
			mustAsk(b, l, "USER ADD u%d password=correct-horse", i)
			mustAsk(b, l, "ACL ADD u%d consume topic:t%[1]d", i)
			own := s.Dial()
			mustAsk(b, own, "AUTH u%d correct-horse", i)
			mustAsk(b, own, "SUB t%d 1", i)
		},
		remove: func(i int) { mustAsk(b, l, "USER DELETE u%d", i) },
	}
}

func createStream(b *testing.B, s *harness.Server, retention jetstream.RetentionPolicy) (jetstream.JetStream, jetstream.Stream) {
	nc, err := nats.Connect(s.Client)
	mustSucceed(b, err)
	b.Cleanup(nc.Close)
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(settleMax))
	mustSucceed(b, err)
	stream, err := js.CreateStream(b.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, Retention: retention})
	mustSucceed(b, err)
	return js, stream
}

// consumerItems are durable consumers with filters on one stream, which has a message that is not acknowledged.
func consumerItems(retention jetstream.RetentionPolicy) func(*testing.B, *harness.Server) items {
	return func(b *testing.B, s *harness.Server) items {
		js, stream := createStream(b, s, retention)
		create := func(name string) {
			_, err := stream.CreateConsumer(b.Context(), jetstream.ConsumerConfig{Durable: name, FilterSubject: "s." + name})
			mustSucceed(b, err)
		}
		create("slow")
		_, err := js.Publish(b.Context(), "s.slow", nil)
		mustSucceed(b, err)
		return items{
			create: func(i int) { create(fmt.Sprint("c", i)) },
			remove: func(i int) { mustSucceed(b, stream.DeleteConsumer(b.Context(), fmt.Sprint("c", i))) },
		}
	}
}

// groupItems are groups with a position.
func groupItems(b *testing.B, s *harness.Server) items {
	l := s.Dial()
	mustAsk(b, l, "TOPIC CREATE t")
	return items{
		create: func(i int) {
			mustAsk(b, l, "GROUP CREATE g%d", i)
			mustAsk(b, l, "GROUP SEEK g%d t@earliest", i)
		},
		remove: func(i int) { mustAsk(b, l, "GROUP DELETE g%d", i) },
	}
}

// topicItems are topics with default settings.
func topicItems(b *testing.B, s *harness.Server) items {
	l := s.Dial()
	return items{
		create: func(i int) { mustAsk(b, l, "TOPIC CREATE t%d", i) },
		remove: func(i int) { mustAsk(b, l, "TOPIC DELETE t%d", i) },
	}
}
