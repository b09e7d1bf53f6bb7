package service

import (
	"testing"
)

func TestClosedSubscriptionStartsNoFeedThatWaitsForItsPredecessor(t *testing.T) {
	f := withTopics(t)
	f.publish("t.a", "a")
	for range 32 { // select chooses at random between the end of the predecessor and that of the subscription
		in, err := f.subscribe(f.allow("all"), "t.*@earliest", "")
		f.must(err)
		for range 2 {
			f.allow("consume topic:t.other")
			f.allow("all")
		}
		in.sub.Close()
		expect(t, "events", in.drain(), "[NOT_ALLOWED NOT_ALLOWED]")
	}
}
