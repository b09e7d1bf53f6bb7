package commitlog

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// quickSuccessor is a new leader whose first report arrives while SetLeader runs.
type quickSuccessor struct {
	otherBrokers
	end    record.Offset
	report func()
}

func (s *quickSuccessor) SetLeader(Leader)   { s.report() }
func (s *quickSuccessor) End() record.Offset { return s.end }

func TestReportOfSuccessorShowsNoUncommittedRecordOfFormerLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		next := &quickSuccessor{end: 9}
		p, _, confirm := leadOneFollowerVia(t, &memoryLog{}, next)
		p.publish("a:1", "b:2")
		synctest.Wait()
		confirm(0)
		next.report = func() {
			p.part.Moved(next.end)
			if end := p.part.HighWatermark(); end != 0 && !p.part.IsRemote() {
				t.Errorf("readers get this broker's log up to %d, and nothing of it is committed", end)
			}
		}

		p.part.SetLeader(Leader{Broker: 2, Epoch: 1})

		if end := p.part.HighWatermark(); end != next.end {
			t.Errorf("the high watermark is %d, and the new leader has reported %d", end, next.end)
		}
	})
}

// replacedLeader is a leader during whose answers something happens.
type replacedLeader struct {
	quickSuccessor
	meanwhile func()
}

func (l *replacedLeader) Away() error { return nil }

func (l *replacedLeader) Refresh(context.Context) error {
	l.meanwhile()
	return nil
}

func TestRefreshAsksAgainIfTheLeaderChangesBeforeItsAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		remote := &replacedLeader{quickSuccessor: quickSuccessor{report: func() {}}}
		p, _, _ := leadOneFollowerVia(t, &memoryLog{}, remote)
		p.part.SetLeader(Leader{Broker: 2, Epoch: 1})
		remote.meanwhile = func() {
			p.part.SetLeader(Leader{Broker: 3, Epoch: 2})
			remote.meanwhile = func() { p.part.Moved(9) }
		}
		if err := p.part.Refresh(t.Context()); err != nil || p.part.HighWatermark() != 9 {
			t.Errorf("the high watermark is %d, want 9; %v", p.part.HighWatermark(), err)
		}
	})
}

func TestLeaderAsksItsFollowersUnlessTheAskerHasRefreshed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _, _ := leadOneFollower(t, &memoryLog{})
		next := *p.part.route.Load()
		next.driver = unconfirmedLeader{}
		p.part.route.current.Store(&next)
		for _, isRefreshed := range []bool{true, false} {
			if fault := p.part.RefreshFor(t.Context(), &Question{IsRefreshed: isRefreshed}); (fault == nil) != isRefreshed {
				t.Errorf("refreshed %v: got %v", isRefreshed, fault)
			}
		}
	})
}
