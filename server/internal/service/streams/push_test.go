package streams

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

func TestPushSendsOnlyToItsOwnSubscribers(t *testing.T) {
	f := withStream(t, "", "")
	for fields, want := range map[string]bool{
		`"deliver_subject":"a"`: true, `"deliver_subject":"gone"`: false, `"deliver_subject":"a","deliver_group":"q"`: false,
	} {
		c, _ := f.courier(fields)
		c.push.bound = true
		expect(t, fields, c.pushLocked(1, false), want)
	}
}

func TestHeartbeatsWithLongPeriodsShareTheirTimes(t *testing.T) {
	sent := time.UnixMilli(70)
	for period, want := range map[time.Duration]int64{100 * time.Millisecond: 170, 5 * time.Second: 5050} {
		var c courier
		c.cfg.Heartbeat = int64(period)
		expect(t, period.String(), c.nextBeatLocked(sent).UnixMilli(), want)
	}
}

func TestFlowControlReopensTheWindowOnlyForTheRightResponse(t *testing.T) {
	for name, row := range map[string]struct {
		rules  string
		number int
		want   bool
	}{
		"current": {consumes, 1, true}, "stale": {consumes, 0, false}, "denied": {"consume topic:S", 1, false},
	} {
		f := withStream(t, "", "")
		c, in := f.courier(`"deliver_subject":"a","flow_control":true`)
		f.s.mu.Lock()
		f.s.couriers[c.id] = c
		f.s.mu.Unlock()
		c.tickPushLocked(c.now)
		c.pushLocked(flowWindow/2, false)
		expect(t, "half a window", in.drain(), "[a:m a:100]")
		expect(t, "second half", c.pushLocked(flowWindow/2, false), true)
		f.s.FlowControl(f.allow(row.rules), "S", "c", row.number)
		expect(t, name, c.pushLocked(1, false), row.want)
		c.finish("")
	}
}

// The check for a new subscriber finds the courier, which has already decided to leave.
func TestSubscriberThatMeetsALeavingCourierGetsANewOne(t *testing.T) {
	f := withStream(t, "", "a")
	id := consumerID{"S", "c"}
	f.must(f.putConsumer(f.local, id.name, `"deliver_subject":"to"`))
	leaving, fault := f.s.courierOf(f.Context(), f.topic(), id)
	f.must(fault)
	leaving.mu.Lock()
	in := make(inbox, 1)
	f.s.router.Add(live.NewSub(live.Options{Pattern: "to", Subscriber: in}))
	f.s.pushChecks.take()
	expect(t, "due beside the courier", f.s.isDue(id), false)
	leaving.finishLocked("")
	leaving.mu.Unlock()
	leaving.member.Leave()
	expect(t, "checked again", f.s.pushChecks.take()[id], true)
	expect(t, "due", f.s.isDue(id), true)
	expect(t, "joined", f.s.joinPush(id), true)
	expect(t, "message", (<-in).text, "1")
}

func TestCourierLeavesAfterItsSubscriberHasLeftDuringADelivery(t *testing.T) {
	c, _ := withStream(t, "", "").courier(`"deliver_subject":"gone"`)
	c.push.hasSubscribers = true
	c.push.bound = true
	expect(t, "sent", c.pushLocked(1, false), false)
	c.tick()
	expect(t, "next tick", c.alarm.at, c.calmAt.Add(calmTime))
	c.calmAt = c.calmAt.Add(-calmTime)
	c.tick()
	expect(t, "left", c.over, true)
}
