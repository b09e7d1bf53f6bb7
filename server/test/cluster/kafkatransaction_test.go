package cluster

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// transactor is a transactional producer of Kafka's protocol that finds its brokers by trial.
type transactor struct {
	kafkaconn.Transaction
	t       *testing.T
	cluster *testcluster.Cluster
	served  *testcluster.Broker // has given the last answer
}

func startTransactor(t *testing.T, o testcluster.Options, newEpochs bool) *transactor {
	o.Kafka = true
	p := &transactor{t: t, cluster: sim.Start(t, o), Transaction: kafkaconn.Transaction{ID: "shop", NewEpochs: newEpochs}}
	p.do(p.Init(time.Hour), nil)
	return p
}

// do repeats a request at all brokers until its answer is final, and compares that.
func (p *transactor) do(r kmsg.Request, want error) (res kmsg.Response) {
	p.t.Helper()
	var got error
	testcluster.Await(p.t, "a final answer to "+kmsg.NameForKey(r.Key()), func() error {
		for _, p.served = range p.cluster.Brokers {
			nc, err := p.cluster.DialContext(p.t.Context(), "tcp", p.served.Kafka)
			if err != nil {
				continue
			}
			res = kafkaconn.New(p.t, nc).Ask(r)
			_ = nc.Close()
			got = kerr.ErrorForCode(kafkaconn.Code(res))
			if got == want || !kerr.IsRetriable(got) && got != kerr.ConcurrentTransactions {
				return nil
			}
		}
		return fmt.Errorf("the last one was %v", got)
	})
	if got != want {
		p.t.Fatalf("%s: got %v, want %v: %+v", kmsg.NameForKey(r.Key()), got, want, res)
	}
	p.Follow(res)
	return res
}

func (p *transactor) write(topic string, values ...string) {
	p.t.Helper()
	if !p.NewEpochs {
		p.do(p.AddPartition(topic, 0), nil)
	}
	p.do(p.Produce(topic, 0, values...), nil)
}

func awaitVisible(t *testing.T, b *testcluster.Broker, topic string, want ...string) {
	t.Helper()
	testcluster.Await(t, fmt.Sprint(topic, " shows ", want), func() error {
		var got []string
		for _, r := range b.ReadAll(topic, 0) {
			got = append(got, r.Value)
		}
		if len(got) > len(want) || !slices.Equal(got, want[:len(got)]) {
			t.Fatalf("%s shows %q, want %q", topic, got, want)
		}
		if len(got) < len(want) {
			return fmt.Errorf("it shows %q", got)
		}
		return nil
	})
}

func TestKafkaTransactionSurvivesAPowerLossAfterEachStep(t *testing.T) {
	for _, o := range []testcluster.Options{{Alone: true}, {}} {
		sim.Run(t, func(t *testing.T) {
			p := startTransactor(t, o, o.Alone)
			c := p.cluster
			c.CreateTopic("a", "partitions=1")
			c.CreateTopic("b", "partitions=1")
			repeat := func(r kmsg.Request) {
				p.do(r, nil)
				testcluster.PowerLoss(p.served)
				p.served.Start()
				p.do(r, nil)
			}
			for _, commit := range []bool{false, true} {
				p.write("a", fmt.Sprint(commit))
				repeat(p.AddPartition("b", 0))
				repeat(p.Produce("b", 0, fmt.Sprint(commit)))
				p.do(p.AddGroup("g"), nil)
				repeat(p.CommitOffset("g", "a", 1))
				asked := []kmsg.OffsetFetchRequestTopic{{Topic: "a", Partitions: []int32{0}}}
				p.do(&kmsg.OffsetFetchRequest{Version: 7, Group: "g", Topics: asked, RequireStable: true}, kerr.UnstableOffsetCommit)
				scenario.AwaitAnswer(t, p.served, "COMMITTED g", `"partitions":[]`)
				awaitVisible(t, p.served, "b")
				repeat(p.End(commit))
			}
			for _, b := range c.Brokers {
				awaitVisible(t, b, "a", "true")
				awaitVisible(t, b, "b", "true")
				scenario.AwaitAnswer(t, b, "COMMITTED g", `"offset":1`)
				scenario.AwaitAnswer(t, b, "TXN INFO shop 1", `"outcome":"aborted"`)
				scenario.AwaitAnswer(t, b, "TXN LIST", `"transactions":[]`)
			}
		})
	}
}

func TestLateKafkaRequestsDoNotReachTheNextTransaction(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{Alone: true}, true)
		p.cluster.CreateTopic("a", "subjects=a.* cleanup=compact")
		p.write("a", "a.first")
		lateBatch := p.Produce("a", 0, "late")
		lateCommit := p.End(true)
		p.do(lateCommit, nil)
		p.write("a", "a.unfinished") // its batch is encoded again, to add the subject
		p.do(lateBatch, kerr.InvalidProducerEpoch)
		p.do(lateCommit, kerr.ProducerFenced)
		p.do(p.End(false), nil)

		p.NewEpochs = false
		nc, err := p.cluster.DialContext(t.Context(), "tcp", p.served.Kafka)
		scenario.Must(t, err)
		old := kafkaconn.New(t, nc)
		p.do(p.AddPartition("a", 0), nil)
		old.Ask(p.Produce("a", 0, "a.second"))
		old.Send(p.End(false))
		old.AwaitEnd()
		p.do(p.End(true), nil)
		p.do(p.Produce("a", 0, "not added"), kerr.InvalidTxnState)
		awaitVisible(t, p.served, "a", "a.first", "a.second")
	})
}

func TestOldTransactionIsReportedAndCanBeAborted(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{}, true)
		coordinator := p.served
		b := p.cluster.Others(coordinator)[0]
		p.cluster.CreateTopic("orders", "partitions=1")
		scenario.Ask(t, b, "SEND orders before", "+OK")
		scenario.CommitBilling(t, b, "orders/0@0", "orders/0@1")
		p.write("orders", "stuck")
		scenario.Ask(t, b, "SEND orders after", "+OK")
		<-time.After(40 * time.Second)
		res, err := b.HTTPClient().Get("http://" + b.HTTP + "/findings?problems")
		scenario.Must(t, err)
		page, _ := io.ReadAll(res.Body)
		_ = res.Body.Close()
		text := string(page) + scenario.Metrics(t, coordinator)
		for _, want := range []string{
			"the oldest, shop, began 40", "readers of orders/0 (groups: billing)",
			"transactions_open 1", "transaction_oldest_seconds 40",
		} {
			if !strings.Contains(text, want) {
				t.Errorf("%q is missing in %s", want, page)
			}
		}
		awaitVisible(t, b, "orders", "before")
		scenario.AwaitAnswer(t, b, "TXN ABORT shop", `"outcome":"aborted","decided_by":"operator"`)
		awaitVisible(t, b, "orders", "before", "after")
		p.do(p.End(true), kerr.ProducerFenced)
	})
}

func TestCommitEndsOnAFullDiskAndLeavesOutADeletedTopic(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{Alone: true, DiskBytes: 256 << 20}, true)
		b := p.served
		for _, topic := range []string{"kept", "reused"} {
			p.cluster.CreateTopic(topic, "")
			p.write(topic, "x")
		}
		scenario.Ask(t, b, "TOPIC DELETE reused", "+OK")
		p.cluster.CreateTopic("reused", "")
		scenario.Ask(t, b, "GROUP CREATE filler", "+OK")
		free := b.FillDisk(0)
		for l := b.Line(); strings.HasPrefix(l.Ask("GROUP SEEK filler kept@0"), "DATA"); { // uses up the allocated space
			l.Read()
		}
		p.do(p.End(true), nil)
		awaitVisible(t, b, "kept", "x")
		free()
		<-time.After(10 * time.Second) // the store gets its reserve back
		scenario.AwaitAnswer(t, b, "TXN LIST", `"transactions":[]`)
		scenario.Ask(t, b, "SEND reused first", "+OK reused/0@0")
	})
}

func TestLeaderAbortsATransactionWhoseCoordinatorHasLostIt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{Alone: true}, true)
		b := p.served
		p.cluster.CreateTopic("a", "")
		p.write("a", "forgotten")
		scenario.Ask(t, b, "SEND a after", "+OK")
		interrupted := metadata.Put{Key: "/restoring/groups", Value: []byte("{}")}
		_, err := sim.Metadata(p.cluster).Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{interrupted}})
		scenario.Must(t, err)
		b.Stop()
		b.Start()
		<-time.After(time.Minute)
		awaitVisible(t, b, "a") // a coordinator that is away may have committed it
		scenario.AwaitAnswer(t, b, "GROUP RESTORE", `"groups":[]`)
		awaitVisible(t, b, "a", "after")
		p.do(p.End(true), kerr.InvalidProducerIDMapping)
		if !strings.Contains(b.Log(), "no coordinator has its outcome") {
			t.Error("the abort was not logged")
		}
	})
}

func TestMarkerThatAnUncleanElectionLosesIsWrittenAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{}, true)
		c := p.cluster
		c.CreateTopic("a", "partitions=1 replicas=2 min.insync=1")
		placed := c.WaitInSync("a")[0]
		leader := c.Broker(placed.Leader)
		follower := c.Broker(placed.Replicas[0] + placed.Replicas[1] - placed.Leader)
		p.write("a", "committed")
		follower.Stop()
		p.do(p.End(true), nil)
		awaitVisible(t, leader, "a", "committed")
		<-time.After(time.Second) // the completion is stored
		leader.Stop()
		follower.Start()
		scenario.AwaitAnswer(t, follower, "CLUSTER ELECT a/0 unclean=true", `"leader"`)
		awaitVisible(t, follower, "a", "committed")
	})
}
