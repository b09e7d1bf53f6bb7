package commitlog

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// stall is a partition whose log takes a group for each element of the gate, and a publisher that can lend.
type stall struct {
	*Partition
	log      *gatedLog
	outcomes settled
	left     atomic.Int32 // loans that the publisher can still give
	onLend   func()       // may be nil
}

func openStall(t *testing.T, loans int32) *stall {
	s := &stall{log: &gatedLog{gate: make(chan struct{})}, outcomes: make(settled, 64)}
	s.Partition = Open(storage.Partition{Topic: "t"}, s.log, Options{PublishTimeout: time.Minute, Set: Settings{MessageBytes: 1 << 20}})
	s.left.Store(loans)
	t.Cleanup(func() {
		if s.Close(errcode.New(errcode.ShuttingDown, "", "")); s.left.Load() != loans {
			t.Errorf("%d of %d loans are back", s.left.Load(), loans)
		}
	})
	for range 1 + queueGroupsMax + 1 { // being written, full and pending
		if err := s.publish(s); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
	}
	return s
}

// publish publishes a record that needs a group of its own.
func (s *stall) publish(c Completion) *errcode.Error {
	return s.Publish(nil, &record.Record{Value: make([]byte, groupBytesMax*2/3)}, c)
}

func (s *stall) Resolved(o Outcome) { s.outcomes <- o }
func (s *stall) Free()              { s.left.Add(1) }

func (s *stall) Lend(bytes int) Owner {
	if s.onLend != nil {
		s.onLend()
	}
	if s.left.Load() == 0 || bytes < groupBytesMax*2/3 {
		return nil
	}
	s.left.Add(-1)
	return s
}

// expectWritten opens the gate, and checks that the publisher's records are written in their order.
func (s *stall) expectWritten(t *testing.T, records int) {
	t.Helper()
	close(s.log.gate)
	for i := range records {
		if o := <-s.outcomes; o.Err != nil || o.Base != record.Offset(i) {
			t.Errorf("record %d has the outcome %+v", i, o)
		}
	}
}

func TestStalledPartitionQueuesRequestsWithLoans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, begin := openStall(t, 3), time.Now()
		for _, err := range []*errcode.Error{s.publish(s), s.Produce(nil, Batches{Bytes: batchOf(groupBytesMax * 2 / 3), Records: 1}, s), s.publish(s)} {
			if err != nil {
				t.Error(err)
			}
		}
		if waited := time.Since(begin); waited != stallTime {
			t.Errorf("the publisher has waited %s", waited)
		}
		if err := s.publish(s); err == nil || err.Code != errcode.StorageUnavailable || time.Since(begin) != stallTime+time.Minute {
			t.Errorf("without a loan, the publisher gets %v after %s", err, time.Since(begin))
		}
		s.expectWritten(t, 7)
	})
}

func TestBusyPartitionMakesItsPublisherWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStall(t, 3)
		s.onLend = func() { t.Error("a partition that takes groups asks for a loan") }
		for range 10 {
			time.AfterFunc(stallTime*9/10, func() { s.log.gate <- struct{}{} })
			if err := s.publish(s); err != nil {
				t.Error(err)
			}
		}
		s.expectWritten(t, 14)
	})
}

func TestLoansDoNotStarveOtherPublishers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStall(t, 3)
		for range 3 {
			_ = s.publish(s) // expectWritten checks it
		}
		time.AfterFunc(time.Second, func() { s.log.gate <- struct{}{} })
		if err := s.publish(s.outcomes); err != nil {
			t.Errorf("the writer has taken a group, and a publisher without a loan gets %v", err)
		}
		s.expectWritten(t, 8)
	})
}

func TestLoanEndsIfTheGroupWasTakenMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStall(t, 1)
		s.onLend = func() {
			for range 1 + queueGroupsMax {
				s.log.gate <- struct{}{}
			}
			synctest.Wait()
		}
		if err := s.publish(s); err != nil || s.left.Load() != 1 {
			t.Errorf("%v, and %d loans are left", err, s.left.Load())
		}
		s.expectWritten(t, 5)
	})
}

func TestStopResolvesGroupsWithLoans(t *testing.T) {
	for name, tt := range map[string]struct {
		stop    func(*Partition, *errcode.Error)
		written int
	}{"Drain": {(*Partition).Drain, 6}, "Close": {(*Partition).Close, 1}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, reason := openStall(t, 2), errcode.New(errcode.TopicDeleted, "", "")
				_, _ = s.publish(s), s.publish(s) // their outcomes are counted
				var stopping sync.WaitGroup
				stopping.Go(func() { tt.stop(s.Partition, reason) })
				synctest.Wait()
				close(s.log.gate)
				stopping.Wait()
				count := map[*errcode.Error]int{}
				for range 6 {
					count[(<-s.outcomes).Err]++
				}
				if count[nil] != tt.written || count[reason] != 6-tt.written || int(s.log.end) != tt.written {
					t.Errorf("the outcomes are %v, and the log ends at %d", count, s.log.end)
				}
			})
		})
	}
}
