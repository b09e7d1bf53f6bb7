package streams

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// subscriberFunc handles each message at once.
type subscriberFunc func(*live.Message)

func (f subscriberFunc) Deliver(m *live.Message) bool {
	f(m)
	return true
}

var pendingHeader = regexp.MustCompile(`Nats-Num-Pending: (\d+)`)

// getBatch returns each message as value/pending, and then the fault if there is one. afterFirst may be nil.
func (f fixture) getBatch(fields string, room int, afterFirst func()) string {
	var got []string
	defer f.s.role.opt.Service.Listen("_INBOX.a", subscriberFunc(func(m *live.Message) {
		got = append(got, fmt.Sprintf("%s/%s", m.Payload, pendingHeader.FindSubmatch(m.Header)[1]))
		if len(got) == 1 && afterFirst != nil {
			afterFirst()
		}
	}))()
	if fault := f.s.GetBatch(f.Context(), f.local, "S", decode[GetRequest](f.T, "{"+fields+"}"), BatchReply{"_INBOX.a", room}); fault != nil {
		got = append(got, fault.Description)
	}
	return strings.Join(got, " ")
}

func TestGetBatchSelectsAndLimitsMessages(t *testing.T) {
	for _, stream := range []string{"", `"max_msgs_per_subject":9`} {
		f := withStream(t, stream, "ababc")
		for fields, want := range map[string]string{
			`"batch":2,"seq":2`: "2/3 3/2 /2", `"batch":9,"next_by_subj":"s.a"`: "1/1 3/0 /0", `"batch":9,"seq":1,"max_bytes":5`: "1/4 2/3 /3",
			`"batch":9,"start_time":"2100-01-01T00:00:05Z"`: "5/0 /0", `"batch":1,"seq":6`: "no message found",
			`"batch":1`: "Empty Request", `"batch":1,"last_by_subj":"s.a"`: "bad request",
			`"multi_last":["s.*"]`: "3/2 4/1 5/0 /0", `"multi_last":["s.a","s.c"],"batch":1`: "3/1 /1", `"multi_last":["s.*"],"seq":5`: "5/0 /0",
			`"multi_last":["s.*"],"up_to_seq":3`: "2/1 3/0 /0", `"multi_last":["s.*"],"up_to_time":"2100-01-01T00:00:02Z"`: "1/0 /0",
			`"multi_last":["s.d"]`: "No Results",
		} {
			expect(t, stream+" "+fields, f.getBatch(fields, 0, nil), want)
		}
		expect(t, "little room", f.getBatch(`"batch":9,"seq":1`, 1, nil), "1/4 /4")
	}
}

func TestMultiLastHasAKeyThatIsReplacedMeanwhile(t *testing.T) {
	f := withStream(t, `"max_msgs_per_subject":1`, "abc")
	expect(t, "batch", f.getBatch(`"multi_last":["s.*"]`, 0, func() { f.publish("ab") }), "1/2 3/0 5/0 /0")
}

func TestMultiLastRefusesTooManySubjects(t *testing.T) {
	var letters strings.Builder
	for i := range rune(lastSubjectsMax + 9) {
		letters.WriteRune(0x4e00 + i)
	}
	f := withStream(t, "", letters.String())
	expect(t, "all", f.getBatch(`"multi_last":["s.*"]`, 0, nil), "Too Many Results")
	expect(t, "at the limit", f.getBatch(`"multi_last":["s.*"],"up_to_seq":1024,"batch":1`, 0, nil), "1/1023 /1023")
}
