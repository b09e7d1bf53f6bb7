package streams

import (
	"testing"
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
