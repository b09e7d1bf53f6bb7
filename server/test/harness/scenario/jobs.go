package scenario

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// StartWorker subscribes to the group's records and gives up those with an odd number, or none. It returns a function for the
// records that it has received.
func StartWorker(t *testing.T, nc *nats.Conn, odd bool) func() []string {
	t.Helper()
	var mu sync.Mutex
	var got []string
	if _, err := nc.QueueSubscribe("jobs", "workers", func(m *nats.Msg) {
		mu.Lock()
		defer mu.Unlock()
		got = append(got, string(m.Data))
		answer := "+ACK"
		if last := m.Data[len(m.Data)-1]; odd && last%2 == 1 {
			answer = "+TERM odd"
		}
		_ = m.Respond([]byte(answer))
	}); err != nil {
		t.Fatal(err)
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Sorted(slices.Values(got))
	}
}

// AwaitJobsInfo waits until GROUP INFO for the group of CreateJobs contains all texts.
func AwaitJobsInfo(t *testing.T, s harness.Endpoint, want ...string) {
	t.Helper()
	l := s.Line()
	harness.Eventually(t, strings.Join(want, " and "), func() bool {
		l.Send("GROUP INFO jobs:workers\n")
		l.Read()
		info := l.Read()
		return !slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(info, w) })
	})
}

// NextJob reads a record of jobs/0 with its number of deliveries, and returns its reply subject.
func NextJob(t *testing.T, l *harness.Line, offset, attempt int) string {
	t.Helper()
	head := Expect(t, l, fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.%d.…", offset, attempt))
	l.Read()
	return strings.Fields(head)[3]
}

// Acknowledge sends an acknowledgement on a connection of its own, and waits until it is stored.
func Acknowledge(t *testing.T, s harness.Endpoint, subject, text string) {
	t.Helper()
	nc := DialNATS(t, s)
	defer nc.Close()
	if _, err := nc.Request(subject, []byte(text), harness.Patience); err != nil {
		t.Fatal(err)
	}
}

// SubscribeJobs joins the group of CreateJobs.
func SubscribeJobs(t *testing.T, s harness.Endpoint) *harness.Line {
	t.Helper()
	l := s.Line()
	Request(t, l, "SUB jobs workers 1", "+OK")
	return l
}

// PublishNumbers publishes the numbers [from, to).
func PublishNumbers(t *testing.T, nc *nats.Conn, subject string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := nc.Publish(subject, []byte(strconv.Itoa(i))); err != nil {
			t.Fatal(err)
		}
	}
	if err := nc.FlushTimeout(harness.Patience); err != nil {
		t.Fatal(err)
	}
}

// CreateJobs creates a topic and a group whose members acknowledge records.
func CreateJobs(t *testing.T, s harness.Endpoint, settings string) *harness.Line {
	t.Helper()
	l := s.Line()
	Request(t, l, "TOPIC CREATE jobs", "+OK jobs")
	Request(t, l, "GROUP CREATE jobs:workers share=records ack=explicit "+settings, "+OK jobs:workers")
	return l
}
