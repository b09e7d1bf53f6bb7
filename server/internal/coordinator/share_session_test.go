package coordinator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
)

// fakeSession is a share session at broker 1.
type fakeSession struct {
	f       *fixture
	request share.Request
	origin  share.Origin // of its newest records
}

func (f *fixture) shareSession(id string) *fakeSession {
	isAllowed := func(string) bool { return true }
	_, fault := f.c.ShareHeartbeat(f.Context(), groupName,
		ShareHeartbeat{Member: id, Profile: group.KafkaProfile{Names: []string{"t"}}, MayDescribe: isAllowed, MayConsume: isAllowed})
	f.must(fault)
	return &fakeSession{f: f, request: share.Request{Group: groupName, Session: id, Member: id, Broker: 1}}
}

// call returns the code of an error, or the acquired records as OFFSET#DELIVERIES.
func (s *fakeSession) call(records int, acks ...share.Ack) string {
	r := s.request
	r.Limits = share.Limits{RecordsMax: records, BytesMax: 1 << 20, Wait: 100 * time.Millisecond}
	r.Partitions = []share.Partition{{Partition: onlyPartition, TopicID: "1", IsFetched: records > 0, Acks: acks}}
	reply, fault := s.f.c.Share(s.f.Context(), &r)
	if fault != nil {
		return string(fault.Code)
	}
	s.request.Seen = reply.Mark
	var words []string
	for _, failure := range reply.Failures {
		words = append(words, string(failure.Code))
	}
	for _, fetched := range reply.Fetched {
		s.origin = fetched.Origin
		for _, a := range fetched.Acquired {
			for off := a.From; off < a.To; off++ {
				words = append(words, fmt.Sprintf("%d#%d", off, a.Deliveries))
			}
		}
	}
	return strings.Join(words, " ")
}

func (s *fakeSession) ack(off record.Offset, kind share.AckType) share.Ack {
	return share.Ack{Range: group.Range{From: off, To: off + 1}, Type: kind, Origin: s.origin}
}

func (s *fakeSession) end(why share.Ending) {
	s.request.Ending = why
	s.f.expect("end of the session", s.call(0), "")
}

const notHeld = string(errcode.StaleGeneration)

func TestShareAppliesAllAcknowledgementsOfAPartitionOrNone(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "")
		s := f.shareSession("a")
		other := f.shareSession("b")
		f.expect("first fetch", s.call(3), "0#1 1#1 2#1")
		f.expect("other fetch", other.call(1), "3#1")
		f.expect("with a foreign record", s.call(0, s.ack(0, share.Accept), s.ack(3, share.Accept)), notHeld)
		f.expectStored("0")
		f.expect("all types", s.call(5, s.ack(0, share.Release), s.ack(1, share.Accept), s.ack(2, share.Reject)), "0#2 4#1")
		f.expectStored("0 1-3")
		f.pass(20 * time.Second)
		f.expect("renewal", s.call(0, s.ack(0, share.Renew)), "")
		f.pass(20 * time.Second)
		f.expect("expired lock", s.call(0, s.ack(4, share.Accept)), notHeld)
		f.expect("renewed lock", s.call(0, s.ack(0, share.Accept)), "")
		f.expectStored("3")
	})
}

func TestShareAppliesTheRestIfARecordHasEndedMeanwhile(t *testing.T) {
	late := func(kind jetstream.AckKind) func(*fixture, *fakeReceiver) {
		return func(f *fixture, slow *fakeReceiver) { f.report(Ack{Of: slow.delivery(0), Kind: kind}) }
	}
	trim := func(f *fixture, _ *fakeReceiver) { f.apply(trimTo(1)) }
	type row struct {
		meanwhile func(*fixture, *fakeReceiver)
		kind      share.AckType
	}
	runRows(t, map[string]row{
		"deleted and accepted": {trim, share.Accept},
		"deleted and released": {trim, share.Release},
		"deleted and rejected": {trim, share.Reject},
		"deleted and renewed":  {trim, share.Renew},
		"late +ACK":            {late(jetstream.Acked), share.Accept},
		"late +TERM":           {late(jetstream.Terminated), share.Accept},
		"late -NAK":            {late(jetstream.Refused), share.Accept},
	}, func(f *fixture, r row) {
		f.create(sharing, "{}")
		slow := f.subscribeWithRoom(1)
		f.pass(time.Minute)
		s := f.shareSession("a")
		f.expect("fetch", s.call(3), "0#2 1#1 2#1")
		r.meanwhile(f, slow)
		f.pass(2 * checkEvery)
		f.expect("outcome", s.call(0, s.ack(0, r.kind), s.ack(1, share.Accept), s.ack(2, share.Accept)), "")
		f.expectStored("3")
	})
}

func TestShareDecidesAboutAcknowledgementsOfAnEarlierTerm(t *testing.T) {
	type row struct {
		settings     string
		step         func(*fixture)
		kind         share.AckType
		want, stored string
	}
	runRows(t, map[string]row{
		"accept":                   {"", nil, share.Accept, "", "1"},
		"release":                  {"", nil, share.Release, "", "0"},
		"reject":                   {"", nil, share.Reject, notHeld, "0"},
		"renew":                    {"", nil, share.Renew, notHeld, "0"},
		"accept with key order":    {"order=key", nil, share.Accept, notHeld, "0"},
		"accept of a taken record": {"", func(f *fixture) { f.shareSession("b").call(1) }, share.Accept, notHeld, "0"},
		"accept after a reset": {"", func(f *fixture) {
			f.group().mu.Lock()
			defer f.group().mu.Unlock()
			f.group().delivery.seekLocked(positionAt(0))
		}, share.Accept, notHeld, "0"},
	}, func(f *fixture, r row) {
		f.create(sharing+r.settings, "")
		s := f.shareSession("a")
		f.expect("fetch", s.call(1), "0#1")
		f.restart()
		f.apply(r.step)
		f.expect("outcome", s.call(0, s.ack(0, r.kind)), r.want)
		f.expectStored(r.stored)
	})
}

func TestShareRefusesTheAcceptanceOfALostRecord(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "")
		s := f.shareSession("a")
		f.expect("fetch", s.call(1), "0#1")
		f.apply(shortenTo(0), restart, addSubscription, shortenTo(5), restart)
		f.expect("outcome", s.call(0, s.ack(0, share.Accept)), notHeld)
		f.expectStored("0")
	})
}

func TestShareCountsOnlyDeliveriesThatTheClientMayHaveFailed(t *testing.T) {
	type row struct {
		step func(*fakeSession)
		want string
	}
	runRows(t, map[string]row{
		"closed":       {func(s *fakeSession) { s.end(share.Closed) }, "0#2"},
		"lock expired": {func(s *fakeSession) { s.f.pass(time.Minute) }, "0#2"},
		"dropped":      {func(s *fakeSession) { s.end(share.Dropped) }, "0#1"},
		"lost reply": {func(s *fakeSession) {
			s.request.Seen = share.Mark{}
			s.end(share.Closed)
		}, "0#1"},
		"new leader": {func(s *fakeSession) {
			s.f.apply(func(f *fixture) { f.topic.assigned = catalog.Assignment{Epoch: 1, Leader: 2} })
			s.f.pass(2 * checkEvery)
		}, "0#1"},
		"new epoch of the same leader": {func(s *fakeSession) {
			s.f.apply(func(f *fixture) { f.topic.assigned = catalog.Assignment{Epoch: 1, Leader: 1} })
			s.f.pass(2 * checkEvery)
		}, "1#1"},
		"planned restart": {func(s *fakeSession) {
			s.f.c.SaveDeliveries()
			s.f.restart()
		}, "0#1"},
	}, func(f *fixture, r row) {
		f.create(sharing, "")
		s := f.shareSession("a")
		f.expect("first fetch", s.call(1), "0#1")
		r.step(s)
		f.expect("next fetch", f.shareSession("b").call(1), r.want)
	})
}

func TestShareConfirmsARepeatedAcknowledgementOnlyWhenItIsStored(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "")
		s := f.shareSession("a")
		f.expect("fetch", s.call(2), "0#1 1#1")
		f.apply(fillDisk)
		f.expect("on a full disk", s.call(0, s.ack(1, share.Accept)), errcode.StorageFull)
		s.origin.Run = s.origin.Repeated()
		f.expect("again on a full disk", s.call(0, s.ack(1, share.Accept)), errcode.StorageFull)
		freeDisk(f)
		f.expect("with room", s.call(0, s.ack(1, share.Accept)), "")
		f.expect("stored on return", f.replay()[f.group().meta.ID].Done[onlyPartition], "[{1 2}]")
	})
}

func TestShareDoesNotConfirmARejectionWithoutItsDeadLetter(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "")
		s := f.shareSession("a")
		f.expect("fetch", s.call(1), "0#1")
		f.group().mu.Lock()
		f.group().set.Records.DeadLetter = "failed"
		f.group().sender.letters.storing = true // no goroutine stores the letter
		f.group().mu.Unlock()
		f.expect("rejection, and no records that would wait for it", s.call(1, s.ack(0, share.Reject)), errcode.StorageUnknown)
		f.expectStored("0")
	})
}

func TestShareSendsTheLastDeliveryAlone(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_deliver=3", "")
		for _, want := range []string{"0#1 1#1", "0#2 1#2", "0#3", "1#3", "2#1 3#1"} {
			s := f.shareSession("a")
			f.expect("fetch", s.call(2), want)
			s.end(share.Closed)
		}
		f.expectStored("2")
	})
}

func TestShareEndsTheWaitOfASessionThatHoldsUpOthers(t *testing.T) {
	type row struct {
		settings string
		isShort  bool
	}
	runRows(t, map[string]row{"with room": {"", false}, "at its limit": {"max_ack_pending=5", true}}, func(f *fixture, r row) {
		f.create(sharing+r.settings, "")
		s := f.shareSession("a")
		f.expect("fetch", s.call(9), "0#1 1#1 2#1 3#1 4#1")
		begin := time.Now()
		f.expect("second fetch", s.call(9), "")
		f.expect("the wait is short", time.Since(begin) < 100*time.Millisecond, r.isShort)
	})
}

func TestShareSettingsLimitDeliveriesUnlessTheStreamDeletesThem(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.expect("limit", f.c.env.shareSettings(groupName).Records.DeliverMax, 5)
		makeWorkQueue(f)
		for _, name := range []string{groupName, "*:workers", "missing:workers"} {
			f.expect("limit of "+name, f.c.env.shareSettings(name).Records.DeliverMax, 0)
		}
	})
}

func TestCheckShareRefusesOtherGroupsByName(t *testing.T) {
	type row struct{ settings, consumer, want string }
	runRows(t, map[string]row{
		"partitions":      {"", "", "share=partitions"},
		"no acks":         {"share=records", "", "trunkline group alter t:g --set ack=explicit"},
		"cumulative acks": {sharing, `{"config":{"durable_name":"g","ack_policy":"all"}}`, "ack_policy explicit"},
	}, func(f *fixture, r row) {
		f.create(r.settings, r.consumer)
		_, fault := f.c.ShareHeartbeat(f.Context(), groupName, ShareHeartbeat{Member: "a"})
		if fault == nil || !strings.Contains(fault.Text(), r.want) {
			f.Errorf("got %v, want %q", fault, r.want)
		}
	})
}
