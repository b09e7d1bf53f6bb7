package streams

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// bareCourier returns a courier without a group that is about to send the message m. The inbox has the subjects a and b.
func bareCourier(s *Service) (*courier, inbox) {
	in := make(inbox, 100)
	for _, subject := range []string{"a", "b"} {
		s.router.Add(live.NewSub(live.Options{Pattern: subject, Subscriber: in}))
	}
	c := &courier{service: s, id: consumerID{"S", "c"}, now: time.Unix(100, 0), message: live.Message{Payload: []byte("m")}}
	c.alarm.timer = time.NewTimer(time.Hour) // it does not call tick
	return c, in
}

// courier works like bareCourier. The result can report progress, but neither its group nor its timer calls it.
func (f fixture) courier(fields string) (*courier, inbox) {
	f.must(f.putConsumer(f.local, "idle", ""))
	joined, fault := f.s.courierOf(f.Context(), f.topic(), consumerID{"S", "idle"})
	f.must(fault)
	c, in := bareCourier(f.s)
	c.cfg = consumerOf(f.T, fields)
	c.member = joined.member
	return c, in
}

func TestSendReportsWhetherARecordHasLeft(t *testing.T) {
	log, _ := withStream(t, "", "").topic().Partition(0)
	for name, row := range map[string]struct {
		reply                       string
		explicit, over, headersOnly bool
		want                        coordinator.SendResult
		sent                        string
	}{
		"needs an acknowledgement": {reply: "a", explicit: true, want: coordinator.Sent, sent: "[a:v]"},
		"needs none":               {reply: "a", want: coordinator.SentComplete, sent: "[a:v]"},
		"headers only":             {reply: "a", headersOnly: true, want: coordinator.SentComplete, sent: "[a:]"},
		"no receiver":              {reply: "gone", want: coordinator.Full, sent: "[]"},
		"left the group":           {reply: "a", over: true, want: coordinator.Ended, sent: "[]"},
	} {
		c, in := bareCourier(&Service{router: live.NewRouter()})
		c.pulls = []*pull{{reply: row.reply, left: 1}}
		c.over = row.over
		c.cfg.HeadersOnly = row.headersOnly
		d := coordinator.Delivery{Log: log, Offset: 6, Number: 3, Record: &record.Record{Value: []byte("v")}, Explicit: row.explicit}
		expect(t, name, c.Send(&d), row.want)
		expect(t, name, in.drain(), row.sent)
		expect(t, name+": heartbeats name it", c.newest == coordinator.StreamPosition{Consumer: 3, Stream: 7}, row.sent != "[]")
	}
}

func TestCourierSleepsUntilItsNextDeadline(t *testing.T) {
	now := time.Now()
	soon, late := now.Add(time.Minute), now.Add(time.Hour)
	for name, row := range map[string]struct {
		pulls     []*pull
		push      push
		heartbeat time.Duration
		want      time.Time
	}{
		"no client":            {want: now.Add(calmTime)},
		"request":              {pulls: []*pull{{expires: late}, {expires: soon}}, want: soon},
		"request's heartbeat":  {pulls: []*pull{{expires: late, beatAt: soon}}, want: soon},
		"endless request":      {pulls: []*pull{{}}, want: now.Add(lookTime)},
		"missed message":       {pulls: []*pull{{expires: late, skipped: true}}, want: now.Add(lookTime)},
		"subscriber":           {push: push{hasSubscribers: true, bound: true}},
		"heartbeat":            {push: push{hasSubscribers: true, bound: true, beatAt: soon}, heartbeat: time.Minute, want: soon},
		"message not accepted": {push: push{hasSubscribers: true}, want: now.Add(pushRetry)},
		"no permission":        {push: push{hasSubscribers: true, refused: true, beatAt: soon}, heartbeat: time.Minute},
	} {
		c, _ := bareCourier(&Service{router: live.NewRouter()})
		c.pulls = row.pulls
		c.push = row.push
		c.cfg.Heartbeat = int64(row.heartbeat)
		c.wakeLocked(now)
		expect(t, name, c.alarm.at, row.want)
	}
}

func TestRequestExpiresAtItsOwnTimeAfterAWithdrawnMessage(t *testing.T) {
	c, _ := bareCourier(&Service{router: live.NewRouter()})
	expires := time.Now().Add(time.Minute)
	c.pulls = []*pull{{expires: expires, awaits: true}}
	c.wakeLocked(time.Now())
	c.Idle()
	expect(t, "next tick", c.alarm.at, expires)
}

func TestChangeOfPermissionsWakesAPushConsumer(t *testing.T) {
	c, _ := withStream(t, "", "").courier(`"deliver_subject":"a"`)
	c.reviewLocked()
	expect(t, "a tick is scheduled", c.alarm.at.IsZero(), false)
}
