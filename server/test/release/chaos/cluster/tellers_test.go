package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// The kinds of tellers.
const (
	kafkaTeller    = "kafka"
	oldKafkaTeller = "kafka-3.7" // without the second part of KIP-890
	textTeller     = "text"
	goTeller       = "go"
)

// The courses of transfers.
const (
	asAsked     = "as asked"
	afterError  = "after an error"
	byLookup    = "according to its lookup"
	byTimeout   = "by its timeout"
	bySuccessor = "by a successor"
)

const (
	transferPause = 200 * time.Millisecond
	// transferTimeout is longer than a failover, and shorter than some faults.
	transferTimeout = 6 * time.Second
)

// leastTransfers returns the counts that a run must reach, far below those of a slow machine.
func leastTransfers(length time.Duration) map[string]int {
	least := map[string]int{}
	want := func(teller string, state transferState, course string, every time.Duration) {
		least[fmt.Sprint(teller, ": ", state, " ", course)] = int(length / every)
	}
	for _, teller := range []string{kafkaTeller, oldKafkaTeller, textTeller, goTeller} {
		want(teller, committed, asAsked, 20*time.Second)
	}
	for _, teller := range []string{kafkaTeller, oldKafkaTeller} {
		want(teller, aborted, asAsked, time.Minute)
		want(teller, aborted, byTimeout, 3*time.Minute)
		want(teller, aborted, bySuccessor, 3*time.Minute)
	}
	want(textTeller, committed, byLookup, 3*time.Minute)
	want(textTeller, aborted, byLookup, 3*time.Minute)
	return least
}

func (b *bank) startTellers() {
	b.tellers.start(func(ctx context.Context) { b.tellInKafka(ctx, kafkaTeller, kversion.Stable()) })
	b.tellers.start(func(ctx context.Context) { b.tellInKafka(ctx, oldKafkaTeller, kversion.V3_7_0()) })
	b.tellers.start(b.tellInGo)
	for _, broker := range b.brokers {
		b.tellers.start(func(ctx context.Context) {
			id := fmt.Sprint(textTeller, "-", broker.ID)
			repeat(ctx, broker, 2*transferPause, func(conn *testcluster.Conn) bool { return b.transferInText(conn, id) })
		})
	}
	for range 2 {
		member := b.join("stage", trunkline.WithManualCommit())
		b.stage.start(func(ctx context.Context) { b.copyPostings(ctx, member) })
	}
}

// lookupTime is longer than any fault.
const lookupTime = 5 * time.Minute

// askTXN repeats a request until a broker answers it.
func (b *bank) askTXN(format string, args ...any) (info answer.Transaction) {
	ctx, cancel := context.WithTimeout(b.t.Context(), lookupTime)
	defer cancel()
	for {
		err := b.anyBroker().Query("TXN "+fmt.Sprintf(format, args...), &info)
		if err == nil {
			return info
		}
		if !pause(ctx, 200*time.Millisecond) {
			b.t.Errorf("%s a lookup keeps failing: %v", clock(time.Now()), err)
			return info
		}
	}
}

func (b *bank) anyBroker() *testcluster.Broker { return b.brokers[rand.IntN(len(b.brokers))] }

// lookUp makes an unknown outcome final.
func (b *bank) lookUp(t *transfer, id string, serial int64) {
	switch info := b.askTXN("ABORT %s %d", id, serial); info.Outcome {
	case answer.OutcomeCommitted:
		b.note(t, committed, byLookup)
	case answer.OutcomeAborted:
		b.note(t, aborted, byLookup)
	default:
		b.t.Errorf("%s transaction %s %d has no final outcome: %+v", clock(time.Now()), id, serial, info)
	}
}

// kafkaProducer is a transactional producer, which begins again with a new client after each failure.
type kafkaProducer struct {
	*bank
	name, id  string
	written   int       // transfers whose postings were all acknowledged
	abandoned time.Time // when a transfer was last left to its timeout
}

func (b *bank) tellInKafka(ctx context.Context, name string, versions *kversion.Versions) {
	p := &kafkaProducer{bank: b, name: name, id: name}
	for ctx.Err() == nil {
		c := connectKafka(b.brokers, kgo.TransactionalID(p.id), kgo.TransactionTimeout(transferTimeout), kgo.MaxVersions(versions),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.ProduceRequestTimeout(3*time.Second),
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.WithContext(b.t.Context()))
		keepOpen := context.AfterFunc(b.t.Context(), c.Close) // only Close fails the buffered records of a stopped client
		for pause(ctx, transferPause) && c.BeginTransaction() == nil && p.transfer(ctx, c) {
		}
		if keepOpen() {
			c.Close()
		}
	}
}

// transfer reports whether the client can continue.
func (p *kafkaProducer) transfer(ctx context.Context, c *kgo.Client) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*transferTimeout)
	defer cancel()
	t := p.draft(p.name)
	for _, one := range t.postings { // one by one, so that transactions interleave
		r := &kgo.Record{Topic: one.book().topic, Partition: int32(one.book().partition), Value: []byte(one.value)}
		if c.ProduceSync(ctx, r).FirstErr() != nil {
			p.note(t, aborted, afterError)
			return false
		}
	}
	p.written++
	switch {
	case p.written%5 == 1:
		p.note(t, aborted, asAsked)
		return c.EndTransaction(ctx, kgo.TryAbort) == nil
	case p.written%20 == 8:
		p.note(t, aborted, bySuccessor)
		return false
	case p.written%20 == 14 && time.Since(p.abandoned) > time.Minute: // rarely, because all readers wait
		p.abandoned = time.Now()
		p.note(t, aborted, byTimeout)
		p.id = fmt.Sprint(p.name, "-", p.written)
		return false
	}
	p.note(t, committing, "")
	if c.EndTransaction(ctx, kgo.TryCommit) != nil {
		p.lookUp(t, p.id, p.askTXN("INFO %s", p.id).Serial)
		return false
	}
	p.note(t, committed, asAsked)
	return true
}

// transferInText reports whether the connection can continue.
func (b *bank) transferInText(conn *testcluster.Conn, id string) bool {
	conn.Send(fmt.Sprintf("BEGIN id=%s timeout=%v", id, transferTimeout))
	var serial int64
	if _, err := fmt.Sscanf(conn.ReadAnswer().Line, "+OK %d", &serial); err != nil {
		return false
	}
	t := b.draft(textTeller)
	for _, p := range t.postings {
		conn.Send(fmt.Sprint("SEND ", p.book(), " ", p.value))
		conn.ReadAnswer() // after an error, COMMIT must fail
	}
	choice := rand.IntN(10)
	if choice == 0 {
		b.note(t, aborted, asAsked)
		conn.Send("ABORT")
		return conn.ReadAnswer().Outcome == testcluster.Acked
	}
	b.note(t, committing, "")
	conn.Send("COMMIT")
	if choice <= 2 { // the lookup races with the commit
		conn.Close()
		pause(b.t.Context(), time.Millisecond<<rand.IntN(10))
	}
	switch line := conn.ReadAnswer().Line; {
	case strings.HasPrefix(line, "+OK"):
		b.note(t, committed, asAsked)
		return true
	case strings.HasPrefix(line, "-ERR ") && !strings.HasPrefix(line, "-ERR STORAGE_UNKNOWN"):
		b.note(t, aborted, afterError)
	default:
		b.lookUp(t, id, serial)
	}
	return false
}

func (b *bank) tellInGo(ctx context.Context) {
	for pause(ctx, transferPause) {
		t := b.draft(goTeller)
		err := b.client.Transact(ctx, func(tx *trunkline.Tx) (err error) {
			for _, p := range t.postings {
				err = errors.Join(err, tx.Publish(p.book().String(), &trunkline.Message{Value: []byte(p.value)}))
			}
			b.note(t, committing, "")
			return err
		}, trunkline.WithTransactionTimeout(transferTimeout))
		switch unknown, isUnknown := errors.AsType[*trunkline.UnknownOutcomeError](err); {
		case isUnknown:
			b.lookUp(t, unknown.ID, unknown.Serial)
		case err != nil:
			b.note(t, aborted, afterError)
		default:
			b.note(t, committed, asAsked)
		}
	}
}

// copyPostings is a member of the stage. It ignores the outcomes, because its positions are part of its transactions.
func (b *bank) copyPostings(ctx context.Context, member *trunkline.GroupConsumer) {
	defer func() { _ = member.Close() }() // it has nothing to commit
	for pause(ctx, transferPause) {
		records, err := member.Poll(ctx, 1000)
		if err != nil {
			continue
		}
		_ = b.client.Transact(ctx, func(tx *trunkline.Tx) error {
			err := tx.Positions(member)
			for _, r := range records {
				err = errors.Join(err, tx.Publish(statement, &trunkline.Message{Value: r.Value}))
			}
			if rand.IntN(20) == 0 {
				return errors.New("deliberate abort")
			}
			return err
		}, trunkline.WithTransactionTimeout(transferTimeout))
	}
}
