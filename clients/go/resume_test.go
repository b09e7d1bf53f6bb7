package trunkline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func subscribe(t testing.TB, c *Client, addr string) *Subscription {
	t.Helper()
	sub, err := c.Subscribe(longContext(t), addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(sub.Stop)
	return sub
}

func TestSubscriptionResumesAfterReconnect(t *testing.T) {
	for _, addr := range []string{"t", "t@earliest", "t.>", "t/1@earliest"} {
		t.Run(addr, func(t *testing.T) {
			s, c := fake(t, nil)
			ctx := longContext(t)
			topic := "t"
			if strings.HasSuffix(addr, ">") {
				topic = "t.a"
			}
			if err := c.CreateTopic(ctx, topic, TopicConfig{Partitions: 3}); err != nil {
				t.Fatal(err)
			}
			p := newTestProducer(t, c)
			sub := subscribe(t, c, addr)
			const total = 3000
			publish := func(i int) {
				where := fmt.Sprintf("%s/%d", topic, i%3)
				if strings.Contains(addr, "/") {
					where = topic + "/1"
				}
				if err := p.Produce(ctx, where, &Message{Value: []byte(strconv.Itoa(i))}, nil); err != nil {
					t.Error(err)
				}
			}
			for i := range 3 { // each partition is known, also to a pattern
				publish(i)
			}
			if err := p.Flush(ctx); err != nil {
				t.Fatal(err)
			}
			seen, places := map[string]bool{}, map[string]bool{} // the producer may write a record twice
			var producing sync.WaitGroup
			for r, err := range sub.Messages(ctx) {
				var gap *GapError
				if errors.As(err, &gap) && topic == "t.a" {
					continue // a pattern says that it may have missed live messages
				}
				if err != nil {
					t.Fatal(err)
				}
				at := fmt.Sprint(r.Partition, r.Offset)
				if places[at] {
					t.Fatalf("record %s came twice", at)
				}
				places[at], seen[string(r.Value)] = true, true
				if len(places) == 3 {
					producing.Go(func() {
						for i := 3; i < total; i++ {
							if i%500 == 499 {
								s.Disconnect()
							}
							publish(i)
						}
					})
				}
				if len(seen) == total {
					break
				}
			}
			producing.Wait()
		})
	}
}

// The subscription has received no record before the disconnect, and a partition is added before it reconnects.
func TestSubscriptionReadsRecordsPublishedWhileDisconnected(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 2, span{0, 10})
	sub := subscribe(t, c, "t") // from now, and nothing has come of either partition
	away(t, s, func(other *Client) {
		fill(t, other, "t", 2, span{10, 20})
		if err := other.AlterTopic(ctx, "t", map[string]string{"partitions": "3", "accept_reorder": "true"}); err != nil {
			t.Fatal(err)
		}
		if _, err := other.PublishSync(ctx, "t/2", &Message{Value: []byte("20")}); err != nil {
			t.Fatal(err)
		}
	})
	seen := map[string]bool{}
	for r, err := range sub.Messages(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		if n, _ := strconv.Atoi(string(r.Value)); n < 10 || seen[string(r.Value)] {
			t.Fatalf("%+v", r)
		}
		if seen[string(r.Value)] = true; len(seen) == 11 {
			break
		}
	}
}

// away ends every connection, and no subscription comes back while f runs.
func away(t *testing.T, s *tlfake.Server, f func(*Client)) {
	t.Helper()
	other, err := Dial(longContext(t), s.Address(), WithBackoff(time.Millisecond, time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	s.Fail(errcode.MetadataUnavailable, 1_000_000, line.Sub)
	s.Disconnect()
	f(other)
	s.Mend()
}

func TestSubscriptionReportsRecreatedTopic(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 1, span{0, 10})
	sub := subscribe(t, c, "t@earliest")
	read := func(n int) (values []string) {
		for r, err := range sub.Messages(ctx) {
			var notice *ServerError
			switch {
			case errors.As(err, &notice) && notice.Code == errcode.TopicDeleted && notice.Async:
				values = append(values, "deleted")
			case err != nil:
				t.Fatal(err)
			default:
				values = append(values, string(r.Value))
			}
			if len(values) == n {
				break
			}
		}
		return values
	}
	read(10)
	away(t, s, func(other *Client) {
		if err := other.DeleteTopic(ctx, "t"); err != nil {
			t.Fatal(err)
		}
		fill(t, other, "t", 1, span{0, 3})
	})
	if got := strings.Join(read(4), " "); got != "deleted 0 1 2" {
		t.Errorf("%s", got)
	}
	if err := c.DeleteTopic(ctx, "t"); err != nil { // and again, with the connection there
		t.Fatal(err)
	}
	read(1)
	fill(t, c, "t", 1, span{0, 2})
	if got := strings.Join(read(2), " "); got != "0 1" {
		t.Errorf("%s", got)
	}
	s.Disconnect()
	fill(t, c, "t", 1, span{2, 4})
	if got := strings.Join(read(2), " "); got != "2 3" {
		t.Errorf("%s", got)
	}
}

func TestSubscriptionReportsMissedRecords(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 1, span{0, 10})
	sub := subscribe(t, c, "t@earliest")
	n := 0
	for _, err := range sub.Messages(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		if n++; n == 10 {
			break
		}
	}
	away(t, s, func(other *Client) {
		fill(t, other, "t", 1, span{10, 20})
		if _, err := other.TrimTopic(ctx, "t/0@latest"); err != nil {
			t.Fatal(err)
		}
		fill(t, other, "t", 1, span{20, 21})
	})
	var gap *GapError
	for r, err := range sub.Messages(ctx) {
		if err != nil {
			if !errors.As(err, &gap) {
				t.Fatal(err)
			}
			continue
		}
		if gap == nil || gap.From != 10 || gap.To != 20 || r.Offset != 20 {
			t.Errorf("%+v, then offset %d", gap, r.Offset)
		}
		break
	}
	live := subscribe(t, c, "$live.>")
	s.Disconnect()
	for _, err := range live.Messages(ctx) {
		if !errors.As(err, &gap) || gap.From != -1 {
			t.Errorf("a live subject: %v", err)
		}
		break
	}
}

func TestWaitingSubscriptionFindsTopicCreatedLater(t *testing.T) {
	s, c := fake(t, nil)
	sub := subscribe(t, c, "t")
	away(t, s, func(other *Client) { fill(t, other, "t", 2, span{0, 6}) })
	n := 0
	for _, err := range sub.Messages(longContext(t)) {
		if err != nil {
			t.Fatal(err)
		}
		if n++; n == 6 {
			break
		}
	}
}

func TestSubscriptionEndsOnPermanentRejection(t *testing.T) {
	s, c := fake(t, nil)
	fill(t, c, "t", 1, span{0, 1})
	sub := subscribe(t, c, "t")
	s.Fail(errcode.NotSupported, 1, line.Sub)
	s.Disconnect()
	for _, err := range sub.Messages(longContext(t)) {
		if !errors.Is(err, ErrNotSupported) {
			t.Errorf("%v", err)
		}
	}
}

func TestServersAreTriedInTurn(t *testing.T) {
	one, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	defer one.Close()
	two, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	defer two.Close()
	var mu sync.Mutex
	var log strings.Builder
	var lost []Disconnected
	ctx := longContext(t)
	one.Refuse(true)
	c, err := Dial(ctx, one.Address()+", "+two.Address(), WithBackoff(time.Millisecond, 5*time.Millisecond),
		WithLogger(slog.New(slog.NewTextHandler(&lockedWriter{mu: &mu, to: &log}, &slog.HandlerOptions{Level: slog.LevelDebug}))),
		WithHooks(Hooks{Disconnected: func(d Disconnected) { mu.Lock(); lost = append(lost, d); mu.Unlock() }}))
	if err != nil || c.Address() != two.Address() {
		t.Fatal(c, err)
	}
	defer c.Close()
	if _, err := c.PublishSync(ctx, "t", &Message{}); err != nil {
		t.Fatal(err)
	}
	one.Refuse(false)
	two.Refuse(true)
	two.Disconnect()
	if err := c.CreateTopic(ctx, "u", TopicConfig{}); err != nil { // it is asked until it is answered
		t.Fatal(err)
	}
	if c.Address() != one.Address() {
		t.Errorf("it is at %s", c.Address())
	}
	mu.Lock()
	defer mu.Unlock()
	if len(lost) != 1 || lost[0].Purpose != "client" || lost[0].Address != two.Address() || lost[0].Err == nil {
		t.Errorf("%+v", lost)
	}
	for _, want := range []string{"cannot connect", "connected", "connection ended", "component=client"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log does not say %q:\n%s", want, log.String())
		}
	}
}

type lockedWriter struct {
	mu *sync.Mutex
	to *strings.Builder
}

func (w *lockedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.to.Write(p)
}

func TestPublishWaitsForAConnectionAndRepeatsNothing(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		s, c := fake(t, nil)
		ctx := longContext(t)
		if _, err := c.PublishSync(ctx, "t", &Message{Value: []byte("0")}); err != nil {
			t.Fatal(err)
		}
		s.CutAfter(1)
		if _, err := c.PublishSync(ctx, "t", &Message{Value: []byte("1")}); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("cut: %v", err)
		}
		if ack, err := c.PublishSync(ctx, "t", &Message{Value: []byte("2")}); err != nil || ack.Offset != 2 {
			t.Errorf("after that: %v, %v", ack, err)
		}
		s.Refuse(true)
		s.Disconnect()
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		var last error
		for short.Err() == nil { // the first may be on their way before the end is noticed
			_, last = c.PublishSync(short, "t", &Message{})
		}
		if !errors.Is(last, context.DeadlineExceeded) {
			t.Errorf("no server: %v", last)
		}
	})
}

func TestMetadataAndOffsets(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 2, span{0, 10})
	m, err := c.Metadata(ctx, "t", "nothere")
	if err != nil || len(m.Brokers) != 1 || m.Topics[0].Plan.Kind != "murmur2" || m.Topics[1].Error != errcode.UnknownTopic {
		t.Errorf("%+v, %v", m, err)
	}
	if m, err := c.Metadata(ctx); err != nil || len(m.Topics) != 1 {
		t.Errorf("%+v, %v", m, err)
	}
	at, err := c.Offsets(ctx, "t@-2")
	if err != nil || len(at) != 2 || at[1].Offset != 3 || at[1].HighWatermark != 5 || at[1].Timestamp == nil {
		t.Errorf("%+v, %v", at, err)
	}
	if at, err := c.Offsets(ctx, "t/0@17"); err != nil || at[0].Error != errcode.OffsetOutOfRange {
		t.Errorf("%+v, %v", at, err)
	}
	if _, err := c.Offsets(ctx, "nothere"); !errors.Is(err, ErrNotFound) {
		t.Error(err)
	}
}

const oneTopic = `{"topics":[{"name":"a","id":"00"}]}`

// data is the script of an answer in JSON.
func data(s string) string { return fmt.Sprintf("< DATA %d\n< %s\n", len(s), s) }

// The server reports that delivered records were truncated, as after a disk failure. The records that reuse their
// offsets are new, and must not be dropped as duplicates.
func TestSubscriptionFollowsTruncatedLog(t *testing.T) {
	at := func(o int, body string) string { return hmsg("a/0@"+strconv.Itoa(o), "1", body) }
	c, err := Dial(testContext(t), scripted.Start(t, hello, hello+"> METADATA a\n> OFFSETS a\n> SUB a 1\n"+
		data(oneTopic)+data(`{"partitions":[{"partition":0,"offset":10,"log_start":0,"high_watermark":10}]}`)+"< +OK\n"+at(10, "x")+at(11, "y")+
		"< -ERR ASYNC OFFSET_OUT_OF_RANGE 'SUB a: a/0@10 ends there since its disk failed'\n"+at(10, "new")+at(11, "too")))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var got []string
	for r, err := range subscribe(t, c, "a").Messages(testContext(t)) {
		if err != nil {
			got = append(got, strconv.FormatBool(errors.Is(err, ErrOffsetOutOfRange)))
		} else if got = append(got, string(r.Value)); len(got) == 5 {
			break
		}
	}
	if fmt.Sprint(got) != "[x y true new too]" {
		t.Fatal(got)
	}
}

// After one topic is deleted, the subscription must still resume the other topic at its last offset when it reconnects.
func TestAPatternKeepsItsOtherTopicsWhenOneIsDeleted(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t.a", 1, span{0, 1})
	fill(t, c, "t.b", 1, span{0, 1})
	sub := subscribe(t, c, "t.*@earliest")
	read := func(until func(*Record, error) bool) {
		for r, err := range sub.Messages(ctx) {
			if until(r, err) {
				return
			}
		}
	}
	n := 0
	read(func(*Record, error) bool { n++; return n == 2 })
	if err := c.DeleteTopic(ctx, "t.a"); err != nil {
		t.Fatal(err)
	}
	read(func(_ *Record, err error) bool { return fault.HasCode(err, errcode.TopicDeleted) })
	away(t, s, func(other *Client) { fill(t, other, "t.b", 1, span{1, 3}) })
	fill(t, c, "t.b", 1, span{3, 4})
	read(func(r *Record, err error) bool {
		if err == nil && r.Offset != 1 {
			t.Errorf("goes on at %d, not at 1", r.Offset)
		}
		return err == nil
	})
}

// The resumed subscription delivers a record of the new partition before the client has found out that the partition
// has earlier records.
func TestPartitionAddedWhileDisconnectedIsReadFromStart(t *testing.T) {
	const before = `{"partitions":[{"partition":0,"offset":1,"log_start":0,"high_watermark":1}]}`
	const after = `{"partitions":[{"partition":0,"offset":1,"log_start":0,"high_watermark":1},{"partition":1,"offset":2,"log_start":0,"high_watermark":2}]}`
	c, err := Dial(testContext(t), scripted.Start(t, hello,
		hello+"> METADATA a\n> OFFSETS a@earliest\n> SUB a@earliest 1\n"+data(oneTopic)+data(before)+"< +OK\n"+hmsg("a/0@0", "1", "0/0")+"cut",
		hello+"> SUB a 1\n> METADATA a\n> OFFSETS a\n< +OK\n"+data(oneTopic)+hmsg("a/1@1", "1", "1/1")+data(before)+
			"> OFFSETS a\n"+data(after)+"> SUB a/1@0 c1\n< +OK\n"+hmsg("a/1@0", "c1", "1/0")+hmsg("a/1@1", "c1", "1/1")+
			"> UNSUB c1\n"+hmsg("a/1@2", "c1", "1/2")+"< +OK\n"+hmsg("a/1@2", "1", "1/2")+hmsg("a/1@3", "1", "1/3")))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var got []string
	for r, err := range subscribe(t, c, "a@earliest").Messages(testContext(t)) {
		if err != nil {
			t.Fatal(err)
		}
		if got = append(got, string(r.Value)); got[len(got)-1] == "1/3" {
			break
		}
	}
	if fmt.Sprint(got) != "[0/0 1/0 1/1 1/2 1/3]" {
		t.Fatal(got)
	}
}

// With so many topics, the first answers could arrive while the client makes the last requests. The race detector finds
// it if the client handles them too early.
func TestWildcardSubscriptionReportsManyTopicsDeletedMeanwhile(t *testing.T) {
	s, c := fake(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // a busy machine needs long for the topics
	defer cancel()
	const topics = 1000
	name := func(i int) string { return fmt.Sprintf("t.%0200d", i) } // a METADATA has few such names, and is answered soon
	for i := range topics {
		fill(t, c, name(i), 1, span{0, 1})
	}
	sub := subscribe(t, c, "t.*@earliest")
	records, deleted := 0, 0
	read := func(done func() bool) {
		for _, err := range sub.Messages(ctx) {
			if fault.HasCode(err, errcode.TopicDeleted) {
				deleted++
			} else if err == nil {
				records++
			}
			if done() || ctx.Err() != nil {
				break
			}
		}
	}
	read(func() bool { return records == topics })
	away(t, s, func(other *Client) {
		for i := range topics {
			if err := other.DeleteTopic(ctx, name(i)); err != nil {
				t.Fatal(err)
			}
		}
	})
	read(func() bool { return deleted == topics })
	if records != topics || deleted != topics {
		t.Errorf("%d records and %d deletions", records, deleted)
	}
}

// TestWildcardSubscriptionReadsRecreatedTopic deletes the topic while there is no connection, so that the server does
// not report it.
func TestWildcardSubscriptionReadsRecreatedTopic(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t.a", 1, span{0, 2})
	sub := subscribe(t, c, "t.*@earliest")
	var got []string
	read := func(last string) {
		for r, err := range sub.Messages(ctx) {
			if fault.HasCode(err, errcode.TopicDeleted) {
				got = append(got, "deleted")
			} else if err == nil {
				got = append(got, string(r.Value))
			}
			if len(got) > 0 && got[len(got)-1] == last || ctx.Err() != nil {
				break
			}
		}
	}
	read("1")
	away(t, s, func(other *Client) {
		if err := other.DeleteTopic(ctx, "t.a"); err != nil {
			t.Fatal(err)
		}
	})
	read("deleted")
	fill(t, c, "t.a", 1, span{0, 2})
	read("1")
	if fmt.Sprint(got) != "[0 1 deleted 0 1]" {
		t.Errorf("%s", got)
	}
}
