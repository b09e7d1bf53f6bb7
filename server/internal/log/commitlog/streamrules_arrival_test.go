package commitlog

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

func TestRestoredMessagesKeepTheirArrivals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b record.Builder
		b.Reset(nil)
		for _, timestamp := range []int64{time.Now().UnixMilli(), 7, 1e15} {
			b.Append(&record.Record{Timestamp: timestamp})
		}
		produce := func(s *limited) {
			err := s.part.Produce(nil, Batches{Bytes: slices.Clone(b.Finish(0, 0)), Records: 3}, make(Outcomes, 1))
			if err != nil {
				t.Fatal(err)
			}
		}
		source, target := openLimited(t, limits.Rules{}), openLimited(t, limits.Rules{Restoring: true})
		produce(source)
		<-time.After(59 * time.Minute)
		l, err := source.part.DescribeForBackup(false)
		fault := target.part.RestoreNote(t.Context(), l.Arrivals, l.Schedules)
		if err != nil || fault != nil {
			t.Fatal(err, fault)
		}
		produce(target)
		synctest.Wait()
		err = target.part.Remove(t.Context(), []record.Offset{0})
		if err != nil {
			t.Fatal(err)
		}
		target.close()
		target.open(limits.Rules{MaxAge: time.Hour})
		target.wantMessages(2)
		<-time.After(2 * time.Minute)
		target.wantMessages(0)
	})
}
