package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// stage begins a transaction with some changes.
func stage(t *testing.T, l *harness.Line, begin string, changes ...string) {
	t.Helper()
	scenario.Request(t, l, begin, "+OK…")
	for _, change := range changes {
		scenario.Request(t, l, change, "+OK …staged")
	}
}

// awaitValues waits until a partition has exactly these values.
func awaitValues(t *testing.T, b *testcluster.Broker, topic string, partition int, want ...string) {
	t.Helper()
	testcluster.Await(t, "the values of "+topic, func() error {
		var got []string
		for _, r := range b.ReadAll(topic, partition) {
			got = append(got, r.Value)
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("got %.20q, want %.20q", got, want)
		}
		return nil
	})
}

func withHeader(subject, header string) string {
	block := "NATS/1.0\r\n" + header + "\r\n\r\n"
	return fmt.Sprintf("HPUB %s %d %d\n%sx", subject, len(block), len(block)+1, block)
}

func TestStagedTransactionFailsWithAnyRefusal(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(1, "limits: {pending: 64KiB, payload: 64KiB}")).Brokers[0]
		js, err := scenario.NewJetStream(scenario.DialNATS(t, b))
		scenario.Must(t, err)
		_, err = js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b"})
		scenario.Must(t, err)
		l := b.Line()
		for _, row := range [][2]string{
			{"SNED t x", "BAD_VERB"},
			{"SEND", "BAD_ARGS"},
			{"SEND t/9 x", "UNKNOWN_PARTITION"},
			{"BEGIN", "TRANSACTION_STATE"},
			{"ABORT now", "BAD_ARGS"},
			{"COMMIT now", "STALE_GENERATION"},
			{"COMMIT g 1 t/0@0", "STALE_GENERATION"},
			{"PUB $live 1\nx", "NOT_SUPPORTED …live subject"},
			{"PUB t _INBOX.a 1\nx", "NOT_SUPPORTED …reply subject"},
			{"PUB $JS.API.INFO 0\n", "NOT_SUPPORTED …API"},
			{"PUB $KV.b.k 1\nx", "NOT_SUPPORTED …key-value store"},
			{"RESTORE CHECK 0 2\n{}", "NOT_SUPPORTED …RESTORE"},
			{testcluster.Produce("t/0", testcluster.Batch("x")), "NOT_SUPPORTED …PRODUCE"},
			{withHeader("t", "Nats-Msg-Id: 1"), "NOT_SUPPORTED …Nats-Msg-Id"},
			{withHeader("t", "Nats-Expected-Stream: t"), "NOT_SUPPORTED …Nats-Expected-Stream"},
			{withHeader("t", "Nats-Batch-Id: 1"), "NOT_SUPPORTED …Nats-Batch-Id"},
			{"SEND t " + strings.Repeat("x", 65000), "TOO_LARGE …limits.pending"},
		} {
			stage(t, l, "BEGIN", "SEND t before")
			scenario.Request(t, l, row[0], "-ERR "+row[1]+"…")
			scenario.RequestLines(t, l, "SEND t after\nCOMMIT", "-ERR TRANSACTION_ABORTED…", "-ERR TRANSACTION_ABORTED…")
		}
		for _, option := range []string{"now", "id=", "id=a/b", "timeout=0s", "timeout=2h", "after=1", "id=a after=0"} {
			scenario.RequestLines(t, l, "BEGIN "+option+"\nSEND t after\nABORT", "-ERR BAD_…", "-ERR TRANSACTION_ABORTED…", "+OK")
		}
		scenario.RequestLines(t, l, "BEGIN\nCOMMIT\nSEND t first", "+OK", "+OK", "+OK t/0@0 disk")
	})
}

func TestStagedTransactionCommitsAtEveryBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("bills", "partitions=1 replicas=3 message.bytes=1KiB")
		c.CreateTopic("orders", "partitions=1")
		jobs := scenario.CreateJobs(t, c.Brokers[0], "")
		worker := scenario.SubscribeJobs(t, c.Brokers[0])
		var want []string
		for i, b := range c.Brokers {
			scenario.RequestLines(t, jobs, "SEND jobs x\nSEND orders x", "+OK…", "+OK…")
			ack := "SEND " + scenario.NextJob(t, worker, i, 1) + " +ACK"
			l, generation := scenario.JoinBilling(t, b, fmt.Sprint("orders/0@", i))
			changes := []string{ack, fmt.Sprintf("COMMIT billing %s orders/0@%d", generation, i+1)}
			for n := range 12 { // each is a batch
				want = append(want, fmt.Sprintf("%d%600d", n, i))
				changes = append(changes, "SEND bills "+want[len(want)-1])
			}
			stage(t, l, "BEGIN", changes...)
			scenario.RequestLines(t, l, "LEAVE billing now\nCOMMIT", "-ERR BAD_ARGS…", "-ERR TRANSACTION_ABORTED…")
			stage(t, l, "BEGIN", changes...)
			scenario.Request(t, l, "COMMIT", "+OK bills/0@… disk")
			for _, stale := range changes[:2] {
				stage(t, l, "BEGIN", stale, "SEND bills twice")
				if stale != ack {
					scenario.Request(t, l, "LEAVE billing", "+OK")
				}
				scenario.Request(t, l, "COMMIT", "-ERR STALE_GENERATION 'the transaction is aborted…")
			}
			scenario.RequestLines(t, l, "SEND bills a\nBEGIN\nSEND bills b\nCOMMIT\nSEND bills c", slices.Repeat([]string{"+OK…"}, 5)...)
			want = append(want, "a", "b", "c")
		}
		awaitValues(t, c.Brokers[1], "bills", 0, want...)
	})
}

func TestStagedTransactionHasNoTimeLimitAndReachesSubscribersLast(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		l, listener := b.Line(), b.Line()
		scenario.Request(t, l, "TOPIC CREATE s subjects=s.*", "+OK s")
		scenario.Request(t, listener, "SUB s.a 1", "+OK")
		stage(t, l, "BEGIN", "SEND s.a dropped")
		scenario.Request(t, l, "ABORT", "+OK")
		stage(t, l, "BEGIN id=slow timeout=1s", "SEND s.a late")
		<-time.After(time.Minute)
		scenario.Ask(t, b, "SEND s.a early", "+OK s/0@0")
		scenario.Request(t, l, "COMMIT", "+OK s/0@1 disk")
		scenario.ExpectLines(t, listener, "MSG s.a…", "early", "MSG s.a…", "late")
	})
}

func TestStagedTransactionIsHiddenFromItsConnectionWithoutEcho(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		l := b.Line()
		scenario.RequestLines(t, l, "CONNECT {\"echo\":false,\"verbose\":false}\nTOPIC CREATE t\nSUB t 1\nBEGIN\nPUB t 3\nown\nCOMMIT",
			"+OK t", "+OK", "+OK t/0@0 disk")
		scenario.Ask(t, b, "SEND t other", "+OK")
		scenario.ExpectLines(t, l, "MSG t…", "other")
	})
}

func TestStagedTransactionIsCheckedAgainAtCommit(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		scenario.Query(b, "USER ADD root admin=true password=correct-horse")
		root, l := b.Line(), b.Line()
		do := func(requests string) {
			for request := range strings.SplitSeq(requests, "; ") {
				if got := root.Ask(request); strings.HasPrefix(got, "DATA") {
					root.Read()
				} else if !strings.HasPrefix(got, "+OK") {
					t.Fatal(request, got)
				}
			}
		}
		do("AUTH root correct-horse; USER ADD shop password=battery-staple; ACL ADD shop produce topic:>; ACL ADD shop produce transaction:till")
		do("TOPIC CREATE witness; TOPIC CREATE t; TOPIC CREATE s subjects=s.*; BEGIN id=_TXN.root; ABORT")
		scenario.Request(t, l, "AUTH shop battery-staple", "+OK…")
		scenario.RequestLines(t, l, "BEGIN id=_TXN.root\nABORT", "-ERR NOT_ALLOWED…", "+OK")
		for _, row := range []struct{ begin, change, meanwhile, code string }{
			{"BEGIN", "SEND t x", "TOPIC DELETE t; TOPIC CREATE t", "TOPIC_DELETED"},
			{"BEGIN", "SEND t#k x", "TOPIC ALTER t partitions=4 accept_reorder=true", "PLAN_STALE"},
			{"BEGIN", "SEND t x", "TOPIC ALTER t cleanup=compact", "KEY_REQUIRED"},
			{"BEGIN", "SEND t#k x", "ACL ADD shop produce topic:t deny=true", "NOT_ALLOWED"},
			{"BEGIN", "SEND s.a x", "ACL ADD shop produce topic:s.a deny=true", "NOT_ALLOWED"},
			{"BEGIN", "SEND s.b x", "TOPIC ALTER s subjects=s.c", "TRANSACTION_ABORTED"},
			{"BEGIN id=_TXN.shop", "SEND s.c x", "TXN ABORT _TXN.shop 1", "TRANSACTION_ABORTED"},
			{"BEGIN id=till", "SEND s.c x", "BEGIN id=till; ABORT", "PRODUCER_FENCED"},
			{"BEGIN id=till", "SEND s.c x", "ACL DELETE shop produce transaction:till", "NOT_ALLOWED"},
		} {
			stage(t, l, row.begin, "SEND witness x", row.change)
			do(row.meanwhile)
			scenario.Request(t, l, "COMMIT", "-ERR "+row.code+" 'the transaction is aborted…")
		}
		for _, serial := range []string{"1", "2"} { // Init would skip one
			scenario.RequestLines(t, l, "BEGIN id=_TXN.new\nCOMMIT", "+OK "+serial, "+OK")
		}
		stage(t, l, "BEGIN", "SEND witness x", "SEND s.c x")
		do("TOPIC ALTER s sync=never")
		scenario.Request(t, l, "COMMIT", "+OK witness/0@0 s/0@0 page")

		stage(t, l, "BEGIN", "SEND witness x")
		do("ACL ADD shop produce transaction:> deny=true; ACL ADD shop describe transaction:> deny=true")
		for _, request := range []string{"COMMIT", "TXN ABORT _TXN.new 3", "TXN INFO _TXN.new", "BEGIN"} {
			scenario.Request(t, l, request, "-ERR NOT_ALLOWED…")
		}
	})
}

func TestNothingIsStoredAfterBeginWithBadOption(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		l := sim.Start(t, scenario.Options(1)).Brokers[0].Line()
		for _, options := range []string{"id=", "id=a after=0", "id=a after=x", "after=1", "timeout=soon", "timeout=2h", "now"} {
			scenario.RequestLines(t, l, "BEGIN "+options+"\nSEND t x\nCOMMIT", "-ERR BAD_ARGS…", "-ERR TRANSACTION_ABORTED…", "-ERR TRANSACTION_ABORTED…")
		}
		scenario.Request(t, l, "SEND t x", "+OK t/0@0 disk")
	})
}

func TestStagedTransactionIsAbortedByFullDisk(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(1)).Brokers[0]
		l := b.Line()
		stage(t, l, "BEGIN id=a", "SEND small lost", "SEND large "+strings.Repeat("x", 900_000))
		free := b.FillDisk(300_000)
		scenario.Request(t, l, "COMMIT", "-ERR STORAGE_FULL 'the transaction is aborted…")
		free()
		scenario.AwaitAnswer(t, b, "SEND small after", "+OK")
		awaitValues(t, b, "small", 0, "after")
	})
}

func TestStagedCommitOutlivesItsClient(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		scenario.Ask(t, b, "TOPIC CREATE t", "+OK")
		for _, text := range []string{"BEGIN\nSEND t dropped\n", "BEGIN id=a\nSEND t kept\nCOMMIT\n"} {
			l := b.Line()
			l.Send(text)
			scenario.Must(t, l.Conn().Close())
		}
		awaitValues(t, b, "t", 0, "kept")
	})
}

// Each round kills the next broker slightly later in the commit, so that the failures hit the coordinator, leaders and
// followers at different steps.
func TestStagedCommitSurvivesFailover(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "partitions=3 replicas=3")
		var want []string
		for i := range 12 {
			scenario.AwaitHealth(t, c)
			victim := c.Brokers[i%3]
			l := c.Others(victim)[0].Line()
			value := fmt.Sprint(i)
			stage(t, l, "BEGIN id=a", "SEND t/0 "+value, "SEND t/1 "+value, "SEND t/2 "+value)
			l.Send("COMMIT\n")
			<-time.After(time.Duration(i) * 400 * time.Microsecond)
			victim.Kill()
			scenario.Expect(t, l, "+OK t/0@… t/1@… t/2@… disk")
			want = append(want, value)
			victim.Start()
			c.WaitReplicated()
		}
		for partition := range 3 {
			awaitValues(t, c.Brokers[0], "t", partition, want...)
		}
	})
}

// Each round freezes the disk slightly later in the commit.
func TestStagedCommitReportsOnlyTrueOutcomes(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		l := b.Line()
		var want []string
		seen := make(map[string]bool)
		for i := range 10 {
			serial := strings.TrimPrefix(l.Ask("BEGIN id=a timeout=2s"), "+OK ")
			scenario.Request(t, l, "SEND t "+serial, "+OK …staged")
			l.Send("COMMIT\n")
			<-time.After(time.Duration(i) * 300 * time.Microsecond)
			thaw := b.FreezeDisk()
			answer := l.Read()
			thaw()
			isCommitted := strings.Contains(scenario.Query(b, "TXN ABORT a "+serial), `"outcome":"committed"`)
			switch {
			case harness.Matches("-ERR STORAGE_UNKNOWN …TXN INFO a "+serial+"'", answer):
				seen["unknown"] = true
			case strings.HasPrefix(answer, "+OK") != isCommitted:
				t.Fatalf("the answer is %q, and committed is %v", answer, isCommitted)
			default:
				seen[answer[:3]] = true
			}
			if isCommitted {
				want = append(want, serial)
			}
		}
		if len(seen) != 3 {
			t.Errorf("only these outcomes have occurred: %v", seen)
		}
		awaitValues(t, b, "t", 0, want...)
	})
}

func TestOfflinePartitionDoesNotBlockLaterTransactionsOfAConnection(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("live", "partitions=1")
		c.CreateTopic("lost", "partitions=1 replicas=1")
		dead := c.Broker(c.WaitInSync("lost")[0].Leader)
		b := c.Others(dead)[0]
		generated := b.Line()
		private := b.Line()
		stage(t, generated, "BEGIN timeout=15s", "SEND live aborted", "SEND lost aborted")
		stage(t, private, "BEGIN id=_TXN.a timeout=15s", "SEND lost aborted")
		dead.Stop()
		scenario.Request(t, generated, "COMMIT", "-ERR STORAGE_UNAVAILABLE …its timeout has passed: lost/0…")
		scenario.Request(t, private, "COMMIT", "-ERR STORAGE_UNAVAILABLE …")
		scenario.Request(t, private, "BEGIN id=_TXN.a timeout=15s", "-ERR TRANSACTION_BUSY 'the transaction has not begun: the previous…")
		stage(t, generated, "BEGIN timeout=15s", "SEND live committed")
		scenario.Request(t, generated, "COMMIT", "+OK live/0…")
		awaitValues(t, b, "live", 0, "committed")
		if list := scenario.Query(b, "TXN LIST"); strings.Contains(list, `"live"`) || !strings.Contains(list, `"lost"`) {
			t.Error(list)
		}
		dead.Start()
		scenario.AwaitAnswer(t, b, "TXN LIST", `"transactions":[]`)
	})
}

func TestBeginNamesUnendedTransactionAtItsDeadline(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "partitions=1 replicas=1")
		victim := c.Broker(c.WaitInSync("t")[0].Leader)
		l := c.Others(victim)[0].Line()
		stage(t, l, "BEGIN id=a", "SEND t one")
		scenario.Request(t, l, "COMMIT", "+OK t/0@0 disk")
		c.WaitReplicated()
		stage(t, l, "BEGIN id=a timeout=10s", "SEND t two")
		victim.Kill()
		scenario.Request(t, l, "COMMIT", "-ERR …")
		for _, b := range c.Others(victim) { // one of them is the coordinator
			scenario.Request(t, b.Line(), "BEGIN id=a timeout=3s", "-ERR TRANSACTION_BUSY …")
		}
	})
}
