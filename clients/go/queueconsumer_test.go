package trunkline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
)

// createQueue creates the topic t with records, and the group t:workers, which reads them from the first one.
func createQueue(t *testing.T, c *Client, records int, settings map[string]string) {
	t.Helper()
	fill(t, c, "t", 1, span{0, records})
	all := map[string]string{"share": "records", "ack": "none", "start": "earliest"}
	for key, value := range settings {
		all[key] = value
	}
	if err := c.CreateGroup(longContext(t), "t:workers", all); err != nil {
		t.Fatal(err)
	}
}

// explicit are the settings of a group in which only an acknowledgement or the end of a connection has an effect on records.
var explicit = map[string]string{"ack": "explicit", "ack_wait": "1h"}

func joinQueue(t *testing.T, c *Client) *QueueConsumer {
	t.Helper()
	q, err := c.NewQueueConsumer(longContext(t), "t:workers")
	if err != nil {
		t.Fatal(err)
	}
	return q
}

// pollQueue returns the next n records.
func pollQueue(t *testing.T, q *QueueConsumer, n int) []QueueRecord {
	t.Helper()
	var all []QueueRecord
	for len(all) < n {
		some, err := q.Poll(longContext(t), n-len(all))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, some...)
	}
	return all
}

func offsetsOf(records []QueueRecord) string {
	var all []Offset
	for i := range records {
		all = append(all, records[i].Offset)
	}
	slices.Sort(all)
	return fmt.Sprint(all)
}

func waitForQueue(t *testing.T, c *Client, what string, ok func(lag int64, r *GroupRecords) bool) {
	t.Helper()
	eventually(t, what, func() bool {
		info, err := c.GroupInfo(longContext(t), "t:workers")
		if err != nil {
			t.Fatal(err)
		}
		return ok(info.Lag, info.Records)
	})
}

func TestQueueConsumersShareTheRecordsOfOnePartition(t *testing.T) {
	const total = 500
	_, c := fake(t, nil)
	createQueue(t, c, total, explicit)
	var mu sync.Mutex
	seen, members := make(map[Offset]int), make(map[int]int)
	ctx, stop := context.WithCancel(longContext(t))
	var working sync.WaitGroup
	for member := range 3 {
		q := joinQueue(t, c)
		working.Go(func() {
			for r, err := range q.Records(ctx) {
				if ctx.Err() != nil {
					break
				}
				if err != nil {
					t.Error(err)
					break
				}
				mu.Lock()
				seen[r.Offset]++
				members[member]++
				mu.Unlock()
				if err := r.Ack(); err != nil {
					t.Error(err)
				}
			}
			if err := q.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	waitForQueue(t, c, "all records are acknowledged", func(lag int64, _ *GroupRecords) bool { return lag == 0 })
	stop()
	working.Wait()
	if len(seen) != total || members[0]+members[1]+members[2] != total {
		t.Errorf("%d different records by members %v, want %d once each", len(seen), members, total)
	}
}

func TestQueueRecordReportsItsOutcome(t *testing.T) {
	_, c := fake(t, nil)
	createQueue(t, c, 4, explicit)
	q := joinQueue(t, c)
	all := pollQueue(t, q, 4)
	for i, report := range []func() error{
		all[0].Ack,
		func() error { return all[1].AckSync(longContext(t)) },
		func() error { return all[2].Term("no such customer") },
		func() error { return all[3].Nak(time.Millisecond) },
	} {
		if err := report(); err != nil {
			t.Errorf("record %d: %v", i, err)
		}
	}
	again := pollQueue(t, q, 1)
	if again[0].Offset != 3 {
		t.Errorf("record %d is delivered again, not 3", again[0].Offset)
	}
	if err := errors.Join(again[0].InProgress(), again[0].Ack(), q.Close()); err != nil {
		t.Error(err)
	}
	waitForQueue(t, c, "one record is given up, and all are done", func(lag int64, r *GroupRecords) bool {
		return lag == 0 && *r == GroupRecords{GivenUp: 1}
	})
	if err := again[0].Ack(); !errors.Is(err, ErrClosed) {
		t.Errorf("Ack after Close: %v", err)
	}
}

func TestQueueConsumerExtendsTheTimeOfWaitingRecords(t *testing.T) {
	begin := time.Now()
	after := func(seconds int) time.Time { return begin.Add(time.Duration(seconds) * time.Second) }
	waiting := func() *QueueConsumer {
		q := &QueueConsumer{queueBuffer: queueBuffer{ackWait: 30 * time.Second, taken: begin}}
		for i := range 3 {
			q.waiting = append(q.waiting, QueueRecord{Record: Record{Offset: Offset(i)}, reply: strconv.Itoa(i), until: after(30)})
		}
		return q
	}
	t.Run("while the application takes records", func(t *testing.T) {
		q := waiting()
		for i := range 3 {
			now := after(20 * (i + 1))
			if all := q.extend(now); len(all) != 3-i {
				t.Errorf("%d records are extended, want %d", len(all), 3-i)
			}
			if some, _, _ := q.take(1, now); offsetsOf(some) != fmt.Sprintf("[%d]", i) {
				t.Errorf("the application gets %s, want %d", offsetsOf(some), i)
			}
		}
	})
	t.Run("the next one more often, until the application may hang", func(t *testing.T) {
		if q := waiting(); q.nextWaiting(after(1)) != "0" || q.nextWaiting(after(25)) != "" {
			t.Errorf("got %q and %q", q.nextWaiting(after(1)), q.nextWaiting(after(25)))
		}
	})
	t.Run("not if the application hangs", func(t *testing.T) {
		q := waiting()
		q.waiting[2].until = after(40)
		if all := q.extend(after(30)); len(all) != 0 {
			t.Errorf("%q are extended", all)
		}
		if some, _, _ := q.take(3, after(31)); offsetsOf(some) != "[2]" {
			t.Errorf("the application gets %s, and the server delivers 0 and 1 again", offsetsOf(some))
		}
	})
}

func TestQueueConsumerAcknowledgesAcrossConnections(t *testing.T) {
	s, c := fake(t, nil)
	createQueue(t, c, 3, explicit)
	q := joinQueue(t, c)
	all := pollQueue(t, q, 2) // the third one waits in the consumer
	s.Refuse(true)
	s.Disconnect()
	if err := errors.Join(all[0].Ack(), all[1].Ack()); err != nil {
		t.Error(err)
	}
	s.Refuse(false)
	if again := offsetsOf(pollQueue(t, q, 1)); again != "[2]" {
		t.Errorf("%s follow, want only the record without an acknowledgement", again)
	}
	waitForQueue(t, c, "the others are done", func(lag int64, r *GroupRecords) bool { return lag == 1 && r.InFlight == 1 })
}

func TestQueueConsumerCloseReturnsUnfinishedRecords(t *testing.T) {
	_, c := fake(t, nil)
	createQueue(t, c, 10, explicit)
	first := joinQueue(t, c)
	if err := pollQueue(t, first, 3)[0].Ack(); err != nil {
		t.Error(err)
	}
	if err := first.Close(); err != nil {
		t.Error(err)
	}
	if _, err := first.Poll(longContext(t), 1); !errors.Is(err, ErrClosed) {
		t.Errorf("poll after Close: %v", err)
	}
	if got := offsetsOf(pollQueue(t, joinQueue(t, c), 9)); got != "[1 2 3 4 5 6 7 8 9]" {
		t.Errorf("the next member gets %s", got)
	}
}

func TestQueueConsumerCloseReportsLostAcknowledgements(t *testing.T) {
	s, c := fake(t, nil)
	createQueue(t, c, 1, explicit)
	q := joinQueue(t, c)
	r := pollQueue(t, q, 1)[0]
	s.Refuse(true)
	s.Disconnect()
	if err := r.Ack(); err != nil {
		t.Error(err)
	}
	if err := q.Close(); err == nil {
		t.Error("no error, and the server has not received the acknowledgement")
	}
}

func TestQueueConsumerCloseKeepsRecordsThatNeedNoAcknowledgement(t *testing.T) {
	const total = 5000 // more than the consumer reads ahead
	_, c := fake(t, nil)
	createQueue(t, c, total, nil)
	q := joinQueue(t, c)
	r := pollQueue(t, q, 1)[0]
	if err := r.Ack(); !errors.Is(err, ErrInvalid) {
		t.Errorf("Ack: %v", err)
	}
	if err := q.Close(); err != nil {
		t.Error(err)
	}
	got := 1
	var last error
	for _, err := range q.Records(longContext(t)) {
		if last = err; err == nil {
			got++
		}
	}
	if !errors.Is(last, ErrClosed) {
		t.Errorf("the last error is %v", last)
	}
	waitForQueue(t, c, "the other records are left in the group", func(lag int64, _ *GroupRecords) bool { return int(lag) == total-got })
}

func TestQueueConsumerEndsWhenItsGroupIsDeleted(t *testing.T) {
	_, c := fake(t, nil)
	createQueue(t, c, 0, explicit)
	q := joinQueue(t, c)
	if err := c.DeleteGroup(longContext(t), "t:workers", true); err != nil {
		t.Fatal(err)
	}
	if _, err := q.Poll(longContext(t), 1); !errors.Is(err, ErrNotFound) {
		t.Errorf("poll: %v", err)
	}
	if all, err := c.Groups(longContext(t)); err != nil || len(all) != 0 {
		t.Errorf("groups %v, %v; want none", all, err)
	}
}

func TestQueueConsumerJoinsAgainWhenItsMembershipHasEnded(t *testing.T) {
	s, c := fake(t, nil)
	createQueue(t, c, 1, explicit)
	q := joinQueue(t, c)
	pollQueue(t, q, 1)
	s.EndSessions("t:workers")
	if err := pollQueue(t, q, 1)[0].Ack(); err != nil {
		t.Error(err)
	}
}

func TestQueueConsumerDeliversLiveMessages(t *testing.T) {
	_, c := fake(t, nil, WithErrorHandler(func(err error) { t.Error(err) }))
	q, err := c.NewQueueConsumer(longContext(t), "_INBOX.x:workers")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.PublishSync(longContext(t), "_INBOX.x", &Message{Value: []byte("hello")}); err != nil {
		t.Fatal(err)
	}
	r := pollQueue(t, q, 1)[0]
	if err := errors.Join(r.Ack(), r.AckSync(longContext(t)), q.Close()); err != nil || r.Offset != -1 || string(r.Value) != "hello" {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestNewQueueConsumerRefusesAMissingGroup(t *testing.T) {
	_, c := fake(t, nil)
	fill(t, c, "t", 1, span{0, 3})
	for _, name := range []string{"t:workers", "later:workers", "*:workers"} {
		if _, err := c.NewQueueConsumer(longContext(t), name); !errors.Is(err, ErrNotFound) {
			t.Errorf("%s: got %v, want ErrNotFound", name, err)
		}
	}
	if groups, err := c.Groups(longContext(t)); err != nil || len(groups) > 0 {
		t.Errorf("the groups are %v, %v", groups, err)
	}
}

func TestNewQueueConsumerRefusesOtherNames(t *testing.T) {
	_, c := fake(t, nil)
	for _, name := range []string{"", "workers", ":workers", "t:", "t: x", "t@1:workers", "t:a%20b", "t:a%0D%0AQUIT"} {
		if q, err := c.NewQueueConsumer(longContext(t), name); err == nil {
			t.Errorf("%q is accepted", name)
			q.Close()
		}
	}
}
