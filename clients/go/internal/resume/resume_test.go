package resume

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// owner is a connection that the test answers by hand.
type owner struct {
	t        *testing.T
	requests []string
	answers  []func(data []byte, err error)
	events   []string
}

func (o *owner) Request(text string, answered func([]byte, error)) {
	o.requests, o.answers = append(o.requests, text), append(o.answers, answered)
}

func (o *owner) event(format string, args ...any) {
	o.events = append(o.events, fmt.Sprintf(format, args...))
}

func (o *owner) Subscribed(err error)   { o.event("subscribed %v", err) }
func (o *owner) Refused(err error)      { o.event("refused %v", err) }
func (o *owner) Restart(error)          { o.event("restart") }
func (o *owner) Offline(_ error, n int) { o.event("offline %d", n) }
func (o *owner) Later(do func())        { o.Request("pause", func([]byte, error) { do() }) }
func (o *owner) Deleted(topic string)   { o.event("deleted %s", topic) }
func (o *owner) Gap(topic string, id partition.ID, from, to record.Offset) {
	o.event("gap %s/%d [%d, %d)", topic, id, from, to)
}

// answer checks the oldest open request and answers it.
func (o *owner) answer(request, data string) {
	o.t.Helper()
	if len(o.requests) == 0 || o.requests[0] != request {
		o.t.Fatalf("requests are %q, want %q first", o.requests, request)
	}
	f := o.answers[0]
	o.requests, o.answers = o.requests[1:], o.answers[1:]
	if code, failed := strings.CutPrefix(data, "-"); failed {
		f(nil, errcode.New(errcode.Code(code), "", ""))
		return
	}
	f([]byte(data), nil)
}

// expect checks the events since the last call, and that no request is open.
func (o *owner) expect(events ...string) {
	o.t.Helper()
	if fmt.Sprint(o.events) != fmt.Sprint(events) || len(o.requests) > 0 {
		o.t.Fatalf("events %q, open requests %q; want %q and none", o.events, o.requests, events)
	}
	o.events = nil
}

func metadata(name, id string) string {
	if id == "" {
		return fmt.Sprintf(`{"topics":[{"name":%q,"error":"UNKNOWN_TOPIC"}]}`, name)
	}
	return fmt.Sprintf(`{"topics":[{"name":%q,"id":%q}]}`, name, id)
}

// ends is OFFSETS's answer for partitions with these high watermarks.
func ends(high ...int) string {
	var list []string
	for id, h := range high {
		list = append(list, fmt.Sprintf(`{"partition":%d,"offset":%d,"log_start":0,"high_watermark":%d}`, id, h, h))
	}
	return `{"partitions":[` + strings.Join(list, ",") + `]}`
}

// delivered passes records to the tracker and returns those that it accepts.
func delivered(t *Tracker, sid, addr string, offsets ...record.Offset) (accepted []record.Offset) {
	a, err := address.Parse([]byte(addr))
	if err != nil {
		panic(err)
	}
	for _, o := range offsets {
		if t.Accept(string(a.Topic), a.Partition, o, []byte(sid)) {
			accepted = append(accepted, o)
		}
	}
	return accepted
}

func check(t *testing.T, got []record.Offset, want ...record.Offset) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("accepted %v, want %v", got, want)
	}
}

// wildcard returns a subscription to a.* that has delivered records of a.b.
func wildcard(t *testing.T) (*Tracker, *owner) {
	o := &owner{t: t}
	r := New("a.*", o)
	r.Start(time.Time{})
	check(t, delivered(r, MainSID, "a.b/0", 7, 8), 7, 8)
	o.answer("METADATA a.b", metadata("a.b", "1"))
	o.expect()
	return r, o
}

func TestResumeReadsMissedRecordsOnce(t *testing.T) {
	o := &owner{t: t}
	r := New("a@latest", o)
	r.Start(time.Time{})
	o.answer("METADATA a", metadata("a", "1"))
	o.answer("OFFSETS a@latest", ends(5, 3))
	check(t, delivered(r, MainSID, "a/0", 5, 6), 5, 6)
	r.Lost()
	r.Resume()
	o.answer("SUB a 1", "")
	check(t, delivered(r, MainSID, "a/0", 9)) // 7 and 8 are missing
	o.answer("METADATA a", metadata("a", "1"))
	o.answer("OFFSETS a", ends(9, 3))
	check(t, delivered(r, MainSID, "a/1", 3), 3) // has missed nothing
	o.answer("SUB a/0@7 c1", "")
	check(t, delivered(r, "c1", "a/0", 7, 8), 7, 8)
	check(t, delivered(r, "c1", "a/0", 9), 9)
	o.answer("UNSUB c1", "")
	check(t, delivered(r, MainSID, "a/0", 8, 9, 10), 10)
	o.expect("subscribed <nil>")
}

// The records of a subject have the address of the topic that records it. Requests must name the subject, because the
// topic has other records too.
func TestResumeReadsMissedRecordsOfARecordedSubject(t *testing.T) {
	recorded := func(high int) string {
		return fmt.Sprintf(`{"topic":"all","partitions":[{"partition":0,"offset":%d,"log_start":0,"high_watermark":%d}]}`, high, high)
	}
	o := &owner{t: t}
	r := New("a.b@latest", o)
	r.Start(time.Time{})
	o.answer("METADATA a.b", metadata("a.b", ""))
	o.answer("OFFSETS a.b@latest", recorded(5))
	o.answer("METADATA all", metadata("all", "1"))
	for i, request := range []string{"SUB a.b/0@5 c1", "SUB a.b/0@18 c2"} { // before and after the first record
		at, sid := record.Offset(10*i), fmt.Sprintf("c%d", i+1)
		r.Lost()
		r.Resume()
		o.answer("SUB a.b@latest 1", "")
		o.answer("METADATA all", metadata("all", "1"))
		o.answer("OFFSETS a.b@latest", recorded(10*i+15))
		o.answer(request, "")
		check(t, delivered(r, MainSID, "all/0", at+16))
		check(t, delivered(r, sid, "all/0", at+9, at+16), at+9, at+16)
		o.answer("UNSUB "+sid, "")
		check(t, delivered(r, MainSID, "all/0", at+16, at+17), at+17)
		o.expect("subscribed <nil>")
	}
}

func TestResumeReadsMissedRecordsOfRecordedSubjects(t *testing.T) {
	o := &owner{t: t}
	r := New("a.*@earliest", o)
	r.Start(time.Time{})
	check(t, delivered(r, MainSID, "all/0", 3), 3)
	o.answer("METADATA all", metadata("all", "1"))
	r.Lost()
	r.Resume()
	o.answer("SUB a.*@latest 1", "")
	o.answer("METADATA all", metadata("all", "1"))
	o.answer("OFFSETS all", ends(7))
	o.answer("SUB a.*/0@4 c1", "")
	o.expect("subscribed <nil>")
}

func TestResumeReportsRemovedRecords(t *testing.T) {
	r, o := wildcard(t)
	r.Lost()
	r.Resume()
	o.answer("SUB a.* 1", "")
	o.answer("METADATA a.b", metadata("a.b", "1"))
	o.answer("OFFSETS a.b", `{"partitions":[{"partition":0,"offset":20,"log_start":15,"high_watermark":20}]}`)
	o.answer("SUB a.b/0@15 c1", "")
	o.expect("subscribed <nil>", "gap a.b/0 [9, 15)")
}

func TestTopicDeletedForgetsOnlyThatTopicOfAWildcard(t *testing.T) {
	r, o := wildcard(t)
	delivered(r, MainSID, "a.c/0", 4)
	o.answer("METADATA a.c", metadata("a.c", "2"))
	if !r.TopicDeleted(errcode.Of(errcode.TopicDeleted)) {
		t.Error("the message is not passed on")
	}
	r.TopicDeleted(errcode.Of(errcode.TopicDeleted)) // while the ids are being requested
	first := o.requests[0]
	if first != "METADATA a.b a.c" && first != "METADATA a.c a.b" || len(o.requests) != 1 {
		t.Fatalf("requests %q", o.requests)
	}
	const answer = `{"topics":[{"name":"a.b","error":"UNKNOWN_TOPIC"},{"name":"a.c","id":"2"}]}`
	o.answer(first, answer)
	o.answer(o.requests[0], answer)
	o.expect()
	r.Lost()
	r.Resume()
	o.answer("SUB a.* 1", "")
	o.answer("METADATA a.c", metadata("a.c", "2"))
	o.answer("OFFSETS a.c", ends(5))
	o.expect("subscribed <nil>")
}

// A record of the recreated topic is delivered before the client has the topic's new id.
func TestTopicDeletedKeepsPositionsInTheNewTopic(t *testing.T) {
	r, o := wildcard(t)
	check(t, delivered(r, MainSID, "a.b/1", 3), 3)
	r.TopicDeleted(errcode.Of(errcode.TopicDeleted))
	check(t, delivered(r, MainSID, "a.b/0", 0), 0)
	o.answer("METADATA a.b", metadata("a.b", "2"))
	r.Lost()
	r.Resume()
	o.answer("SUB a.* 1", "")
	o.answer("METADATA a.b", metadata("a.b", "2"))
	o.answer("OFFSETS a.b", ends(2, 1))
	if got := strings.Join(o.requests, ", "); got != "SUB a.b/0@1 c1, SUB a.b/1@0 c2" {
		t.Errorf("requests %s", got)
	}
}

func TestResumeReadsRecreatedTopicFromItsStart(t *testing.T) {
	r, o := wildcard(t)
	r.Lost()
	r.Resume()
	o.answer("SUB a.* 1", "")
	o.answer("METADATA a.b", metadata("a.b", "2"))
	o.answer("OFFSETS a.b", ends(12))
	o.answer("SUB a.b/0@0 c1", "")
	o.expect("subscribed <nil>", "deleted a.b")
}

func TestResumeAcceptsTopicThatIsCreatedLater(t *testing.T) {
	r, o := wildcard(t)
	r.Lost()
	r.Resume()
	o.answer("SUB a.* 1", "")
	o.answer("METADATA a.b", metadata("a.b", ""))
	o.answer("OFFSETS a.b", "-UNKNOWN_TOPIC")
	o.expect("subscribed <nil>", "deleted a.b")
	check(t, delivered(r, MainSID, "a.b/0", 0, 1), 0, 1)
}

// Both the main subscription and the catch-up subscription report the deletion, and records of the old topic may still
// follow.
func TestTopicDeletedIsReportedOnceWhileCatchingUp(t *testing.T) {
	for name, missed := range map[string][]record.Offset{
		"records are missing": {5},
		"UNSUB is in flight":  {5, 6},
	} {
		t.Run(name, func(t *testing.T) {
			o := &owner{t: t}
			r := New("a", o)
			r.Start(time.Time{})
			o.answer("METADATA a", metadata("a", "1"))
			o.answer("OFFSETS a", ends(5))
			r.Lost()
			r.Resume()
			o.answer("SUB a 1", "")
			o.answer("METADATA a", metadata("a", "1"))
			o.answer("OFFSETS a", ends(7))
			o.answer("SUB a/0@5 c1", "")
			check(t, delivered(r, "c1", "a/0", missed...), missed...)
			gone := errcode.Of(errcode.TopicDeleted)
			if !r.TopicDeleted(gone) || r.TopicDeleted(gone) {
				t.Error("the deletion is not reported once")
			}
			o.requests, o.answers = nil, nil
			o.expect("subscribed <nil>", "restart")
			r.Lost()
			r.Resume()
			o.answer("SUB a 1", "")
			o.answer("METADATA a", metadata("a", "2"))
			o.answer("OFFSETS a", ends(1))
			o.answer("SUB a/0@0 c2", "")
			o.expect("subscribed <nil>")
		})
	}
}

// A deleted topic must stay tracked until the main subscription is accepted, or the records of a recreated topic would
// be missed.
func TestResumeIgnoresAnswersAfterRefusedSubscription(t *testing.T) {
	r, o := wildcard(t)
	r.Lost()
	r.Resume()
	o.answer("SUB a.* 1", "-METADATA_UNAVAILABLE")
	o.answer("METADATA a.b", metadata("a.b", ""))
	o.answer("OFFSETS a.b", "-UNKNOWN_TOPIC")
	if len(o.events) != 1 {
		t.Errorf("%q", o.events)
	}
	o.events = nil
	r.Lost()
	r.Resume()
	o.answer("SUB a.* 1", "")
	o.answer("METADATA a.b", metadata("a.b", "2"))
	o.answer("OFFSETS a.b", ends(2))
	o.answer("SUB a.b/0@0 c1", "")
	o.expect("subscribed <nil>", "deleted a.b")
}
