//go:build linux

package inside

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
)

const month = 30 * 24 * time.Hour

func stepClock(t *testing.T, step time.Duration) {
	note(t, fmt.Sprint("stepping the clock by ", step))
	now := syscall.NsecToTimeval(time.Now().Add(step).UnixNano())
	must(t, syscall.Settimeofday(&now))
}

// TestClock steps the clock of three brokers a month forwards and back, and then a month backwards and forth.
func TestClock(t *testing.T) {
	provider := oidctest.Start(t)
	c := threeBrokers
	c.password = "the password of the guest"
	t.Setenv("TRUNKLINE_USER", "admin")
	t.Setenv("TRUNKLINE_PASSWORD", c.password)
	startBrokers(t, fmt.Sprintf("auth: {admin: admin, admin_password: %s, oidc: [{name: corp, issuer: %q, audience: %s}]}",
		c.password, provider.Issuer, oidctest.Audience))
	sh(t, `trunkline topic create `+loadTopic+` --partitions 3 --set segment.time=10s; trunkline topic create payments --partitions 2
		trunkline user add shop --identity corp:sub=shop
		trunkline schedule enable JOBS 'jobs.>'
		trunkline pub later.tick.jobs.tick tick -H 'Nats-Schedule:@every 2s' -H Nats-Schedule-Target:jobs.tick
		trunkline pub jobs.once once --after 24h`)

	var acked ledger
	stop := c.startLoad(t, "clock", 500*time.Millisecond, acked.add) // a faster load fills the emulated processors, so that logins time out
	members := []*member{joinOwn(t, c), joinKafka(t, c)}
	awaitMembers(t, members, &acked)
	payments := &payments{t: t, cluster: c}
	firstToken := provider.Token("shop", nil)
	checkToken(t, firstToken, true)
	expect(t, "trunkline schedule ls JOBS", "…jobs.once…")

	var offset time.Duration
	for i, step := range []time.Duration{month, -month, -month, month} {
		open := payments.begin(fmt.Sprint("open-", i), 5*time.Minute)
		payments.begin(fmt.Sprint("abandoned-", i), 20*time.Second)
		stepClock(t, step)
		offset += step

		// Only a clock that jumps forwards may end a transaction early.
		if err := payments.commit(open); err != nil && step < 0 {
			t.Errorf("the open transaction: %v", err)
		}
		must(t, payments.commit(payments.begin(fmt.Sprint("new-", i), 5*time.Minute)))
		payments.awaitCommitted()
		checkToken(t, firstToken, offset == 0)
		checkToken(t, provider.Token("shop", nil), true)
		awaitTicks(t)
		expect(t, "trunkline sub jobs.once@earliest --exit --format '%v\\n'", "once")
		awaitMembers(t, members, &acked)
	}
	stop()
	acked.check(t, c) // with a retention of seven days
	awaitMembers(t, members, &acked)
	sh(t, "trunkline doctor")
}

func checkToken(t *testing.T, token string, isValid bool) {
	t.Helper()
	client, err := trunkline.Dial(t.Context(), threeBrokers.url, trunkline.WithToken(token))
	if err == nil {
		_ = client.Close()
	}
	if isValid && err != nil || !isValid && !strings.Contains(fmt.Sprint(err), "NOT_AUTHENTICATED") {
		t.Fatalf("a login with a token has the result %v; the token is valid: %t", err, isValid)
	}
}

// awaitTicks waits until the repeating schedule has been due five more times. It must not make up for the skipped month.
func awaitTicks(t *testing.T) {
	t.Helper()
	const ticks = "trunkline sub jobs.tick@earliest --exit --format '%v\\n'"
	goal := strings.Count(sh(t, ticks), "tick\n") + 5
	await(t, "the schedule repeats", func() error {
		out, err := try(ticks)
		count := strings.Count(out, "tick\n")
		if count > int(time.Since(began).Seconds()) {
			t.Fatalf("the schedule has been due %d times", count)
		}
		if err == nil && count < goal {
			err = fmt.Errorf("%d of %d ticks", count, goal)
		}
		return err
	})
}

// member is the only member of a consumer group, so nothing may take its partitions or repeat a record.
type member struct {
	t        *testing.T
	group    string
	seen     sync.Map
	received atomic.Int64
}

func (m *member) receive(key []byte) {
	if _, isRepeated := m.seen.LoadOrStore(string(key), true); isRepeated {
		m.t.Errorf("group %s gets %s again", m.group, key)
	}
	m.received.Add(1)
}

func (m *member) fail(err error) {
	if m.t.Context().Err() == nil {
		m.t.Errorf("group %s: %v", m.group, err)
	}
}

// consume runs poll until the test ends.
func (m *member) consume(poll func(context.Context) error) {
	var consumer sync.WaitGroup
	consumer.Go(func() {
		var err error
		for err == nil {
			err = poll(m.t.Context())
		}
		m.fail(err)
	})
	m.t.Cleanup(consumer.Wait)
}

var errPartitionsLost = errors.New("the member has lost its partitions")

func joinOwn(t *testing.T, c cluster) *member {
	m := &member{t: t, group: "own"}
	consumer, err := c.dial(t).NewGroupConsumer(t.Context(), m.group, []string{loadTopic},
		trunkline.OnLost(func(context.Context, *trunkline.GroupConsumer, []trunkline.GroupPartition) { m.fail(errPartitionsLost) }))
	must(t, err)
	m.consume(func(ctx context.Context) error {
		records, err := consumer.Poll(ctx, 100)
		for _, r := range records {
			m.receive(r.Key)
		}
		return err
	})
	return m
}

func joinKafka(t *testing.T, c cluster) *member {
	m := &member{t: t, group: "kafka"}
	client := c.dialKafka(t, kgo.ConsumerGroup(m.group), kgo.ConsumeTopics(loadTopic),
		kgo.OnPartitionsLost(func(context.Context, *kgo.Client, map[string][]int32) { m.fail(errPartitionsLost) }))
	m.consume(func(ctx context.Context) error {
		fetches := client.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) { m.receive(r.Key) })
		return fetches.Err()
	})
	return m
}

// awaitMembers waits until each group has received as many records as are acknowledged now.
func awaitMembers(t *testing.T, members []*member, acked *ledger) {
	t.Helper()
	goal := int64(max(acked.count(), 1))
	for _, m := range members {
		await(t, "group "+m.group+" has caught up", func() error {
			if got := m.received.Load(); got < goal {
				return fmt.Errorf("%d of %d records", got, goal)
			}
			return nil
		})
	}
}

// payments writes each transaction to both partitions of its topic.
type payments struct {
	t         *testing.T
	cluster   cluster
	committed []string // the ids of the transactions
}

func (p *payments) begin(id string, timeout time.Duration) *kgo.Client {
	client := p.cluster.dialKafka(p.t, kgo.TransactionalID(id), kgo.TransactionTimeout(timeout), kgo.DefaultProduceTopic("payments"),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(p.t, client.BeginTransaction())
	must(p.t, client.ProduceSync(p.t.Context(), &kgo.Record{Partition: 0, Value: []byte(id)}, &kgo.Record{Partition: 1, Value: []byte(id)}).FirstErr())
	return client
}

func (p *payments) commit(client *kgo.Client) error {
	id := client.OptValue(kgo.TransactionalID).(string)
	err := client.EndTransaction(p.t.Context(), kgo.TryCommit)
	p.t.Logf("the commit of %s has the result %v", id, err)
	if err == nil {
		p.committed = append(p.committed, id)
	}
	return err
}

// awaitCommitted waits until the abandoned transaction has expired, and readers get exactly the committed transactions.
func (p *payments) awaitCommitted() {
	want := slices.Sorted(slices.Values(slices.Concat(p.committed, p.committed)))
	await(p.t, "readers get the committed transactions", func() error {
		out, err := try("trunkline sub payments@earliest --exit 2>/dev/null")
		if got := slices.Sorted(strings.FieldsSeq(out)); err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}
