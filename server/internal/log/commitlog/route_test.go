package commitlog

import (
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
