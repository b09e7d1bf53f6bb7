package commitlog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

const firstProducer = 1 << 62

// transact takes steps of the form "producer epoch serial what". what is "commit", "abort" or a sequence number. A batch
// with serial 0 is not transactional.
func (p *publisher) transact(steps ...string) {
	p.t.Helper()
	for _, step := range steps {
		var m txn.Marker
		var what string
		if _, err := fmt.Sscan(step, &m.Producer.ID, &m.Producer.Epoch, &m.Serial, &what); err != nil {
			p.t.Fatal(err)
		}
		m.Producer.ID += firstProducer
		m.Commit = what == "commit"
		done := make(Outcomes, 1)
		p.got = append(p.got, done)
		var err *errcode.Error
		if len(what) > 1 {
			err = p.part.txns.WriteMarker(nil, m, done)
		} else {
			var builder record.Builder
			builder.Reset(nil)
			builder.Append(&record.Record{})
			b := builder.Finish(record.Offset(m.Serial), -1)
			b.SetProducer(m.Producer.ID, m.Producer.Epoch, int32(what[0]-'0'))
			b.SetTransactional(m.Serial > 0)
			err = p.part.Produce(nil, Batches{Bytes: b, Records: 1}, done)
		}
		if err != nil {
			p.t.Fatal(err)
		}
	}
}

// wantView compares the committed offsets: "r" is readable, "-" is hidden, and "?" is not stable.
func (p *publisher) wantView(want string) {
	p.t.Helper()
	synctest.Wait()
	got := []byte(strings.Repeat("?", int(p.part.HighWatermark())))
	for off := range p.part.ReadBound() {
		got[off] = 'r'
		if p.part.Removed().Has(off) {
			got[off] = '-'
		}
	}
	if string(got) != want {
		p.t.Errorf("readers see %q, want %q", got, want)
	}
}

func openFlagged(t *testing.T, l Log) *publisher {
	o := Options{PublishTimeout: time.Minute, Durable: "disk", Logger: slog.New(slog.DiscardHandler), Set: Settings{MessageBytes: 1 << 20, Transactions: true}}
	p := Open(storage.Partition{Topic: "t"}, l, o)
	t.Cleanup(func() { p.Close(errcode.New(errcode.ShuttingDown, "over", "")) })
	return &publisher{t: t, part: p}
}

func TestWriterChecksTransactionsInOneWriteGroupAndInSeveral(t *testing.T) {
	for _, row := range []struct{ name, steps, outcomes, view string }{
		{"interleaved", "1 0 1 0,2 0 1 0,1 0 1 1,1 0 1 abort,2 0 1 commit", "1 2 3 4 5", "-r---"},
		{"open delays later ones", "1 0 1 0,2 0 1 0,2 0 1 commit", "1 2 3", "???"},
		{"repeated batch", "1 0 1 0,1 0 1 0,1 0 1 commit", "1 =1 2", "r-"},
		{"late batch", "1 0 1 abort,1 0 1 0", "1 TRANSACTION_STATE", "-"},
		{"late marker", "1 0 1 0,1 0 1 commit,1 0 2 1,1 0 1 commit", "1 2 3 =2", "r-?"},
		{"late marker without original", "1 0 2 0,1 0 1 commit", "1 =1", "?"},
		{"fenced", "1 0 1 0,1 1 1 abort,1 0 2 1,1 1 2 1,1 1 2 0", "1 2 PRODUCER_FENCED SEQUENCE_GAP 3", "--?"},
		{"lost marker", "1 0 1 0,1 0 2 1,1 1 2 0,1 2 2 commit", "1 TRANSACTION_BUSY TRANSACTION_BUSY TRANSACTION_BUSY", "?"},
		{"ordinary batch", "1 0 1 0,1 0 0 1,1 0 1 commit,1 0 0 1", "1 TRANSACTION_STATE 2 3", "r-r"},
	} {
		for _, together := range []bool{true, false} {
			t.Run(fmt.Sprint(row.name, " ", together), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l := &memoryLog{gate: make(chan struct{}), begun: make(chan struct{}, 9)}
					p := openOn(t, l, 0) // without the flag
					p.publish("a")
					if !together {
						close(l.gate)
					}
					for step := range strings.SplitSeq(row.steps, ",") {
						synctest.Wait()
						p.transact(step)
					}
					if together {
						close(l.gate)
					}
					p.wantOutcomes("0 " + row.outcomes)
					p.wantView("r" + row.view)
					openFlagged(t, l).wantView("r" + row.view)
				})
			})
		}
	}
}

func TestMarkerCountsOnlyWhenItIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _, confirm := leadOneFollower(t, &memoryLog{})
		p.transact("1 0 1 0", "1 0 1 abort", "1 0 1 abort")
		synctest.Wait()
		confirm(1)
		p.wantView("?")
		if len(p.got[2]) > 0 || len(p.part.txns.Open()) > 0 {
			t.Error("the repeated marker is answered, or the transaction is open")
		}
		confirm(2)
		p.wantView("--")
		p.wantOutcomes("0 1 =1")
	})
}

func TestTruncatedMarkerOpensItsTransactionAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &memoryLog{}
		p := openFlagged(t, l)
		p.transact("1 0 1 0", "1 0 1 commit", "1 0 2 1", "1 0 2 abort")
		p.wantView("r---")
		l.batches = l.batches[:3]
		p.part.Reopened()
		p.publish("a")
		p.wantView("r-??")
		all, err := p.part.DescribeProducers(t.Context())
		if err != nil || len(all) != 1 || all[0].First != 2 || all[0].Ended != 1 || all[0].LastSequence != 1 {
			t.Errorf("producers: %+v, %v", all, err)
		}
		if _, err := p.part.TrimLeader(t.Context(), 3); !errors.Is(err, errcode.Of(errcode.OffsetOutOfRange)) {
			t.Errorf("trim: %v", err)
		}
		open := p.part.txns.Open()[0]
		for _, want := range []bool{true, false} {
			if written, err := p.part.txns.EndUnended(t.Context(), open, false); written != want || err != nil {
				t.Errorf("written: %v, %v", written, err)
			}
			p.transact("1 0 3 2")
		}
		p.wantView("r--r-?")
	})
}

func TestRecoveredWriteWithUnknownOutcomeIsTracked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openFlagged(t, &memoryLog{fail: logio.ErrUnknown})
		p.transact("1 0 1 0")
		p.wantView("?")
		p.transact("1 0 1 abort")
		p.wantOutcomes("STORAGE_UNKNOWN 1")
		p.wantView("--")
	})
}

func TestDamagedMarkerShowsNoAbortedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &memoryLog{}
		p := openFlagged(t, l)
		p.transact("1 0 1 0", "2 0 1 0", "1 0 1 abort", "1 0 2 1", "1 0 2 commit", "2 0 1 commit")
		p.wantView("-r-r--")
		l.damaged = map[record.Offset]bool{2: true}
		p = openFlagged(t, l)
		if err := p.part.Refresh(t.Context()); err == nil || p.part.Down() == nil || !strings.Contains(err.What, "log repair") {
			t.Errorf("refresh: %v", err)
		}
		p.wantView("??????")
		l.mu.Lock()
		l.damaged = nil
		l.batches[2] = record.Emptied(2, 3, 0) // as log repair does
		l.mu.Unlock()
		<-time.After(time.Minute)
		p.wantView("-r-r--")
	})
}

func TestFirstTransactionReadsNoOldRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openOn(t, &memoryLog{damaged: map[record.Offset]bool{0: true}}, 0)
		p.produceNumbered(0, 1)
		p.wantView("rr")
		p.part.Alter(Settings{Transactions: true})
		p.transact("1 0 1 0", "1 0 1 commit")
		p.wantView("rrr-")
	})
}

func TestLateReportsAndAnswersShowNoUndecidedOrAbortedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &memoryLog{}
		former := openFlagged(t, l)
		former.publish("a")
		former.transact("1 0 1 0")
		synctest.Wait()
		early := former.part.Report(removal.Position{})
		next := openFlagged(t, l)
		next.transact("1 0 1 abort")
		synctest.Wait()

		p := openOn(t, &memoryLog{}, 0)
		p.part.Replicate(func() Remote { return otherBrokers{} }, func() bool { return true })
		p.part.SetLeader(Leader{Broker: 2})
		p.part.Transactions().Use()
		for _, row := range []struct {
			report Report
			err    error
			view   string
		}{
			{early, nil, "r??"},
			{next.part.Report(next.part.RemovedPosition()), removal.ErrGap, "r??"},
			{next.part.Report(removal.Position{}), nil, "r--"},
			{early, nil, "r--"},
		} {
			if err := p.part.Reported(row.report); !errors.Is(err, row.err) {
				t.Errorf("got %v, want %v", err, row.err)
			}
			p.part.Moved(3)
			p.wantView(row.view)
		}
	})
}

// sendingLog has extents that stand for parts of a file.
type sendingLog struct{ *memoryLog }

type fileExtent struct{ Extent }

func (sendingLog) LogStart() record.Offset { return 0 }

func (l sendingLog) Extent(_ context.Context, off, end record.Offset, _ int64) (Extent, error) {
	var all []byte
	for _, b := range l.batches[off:end] {
		all = append(all, b...)
	}
	return fileExtent{stream.ExtentOf(all)}, nil
}

func TestFetchesCopyOnlyAroundAbortedBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := sendingLog{&memoryLog{}}
		p := openFlagged(t, l)
		p.publish(strings.Repeat("a", directBytesMin))
		p.transact("1 0 1 0", "1 0 1 commit", "1 0 2 1", "1 0 2 abort", "1 0 3 2", "1 0 3 commit")
		p.wantView("rr---r-")
		describe := func(off record.Offset, forKafka bool) string {
			e, err := p.part.Extent(t.Context(), off, 7, 1<<20)
			if forKafka {
				e, _, err = p.part.fetcher.DenseExtent(t.Context(), Marked, &off, 7, 1<<20)
			}
			if err != nil {
				t.Fatal(err)
			}
			base, _ := e.Place()
			_, isFile := e.(fileExtent)
			return fmt.Sprint(base, e.End(), isFile)
		}
		got := []string{describe(0, false), describe(1, false), describe(4, false), describe(0, true)}
		l.batches[4] = record.Emptied(4, 5, 0) // without the marker, Kafka's clients must not get offset 3
		p = openFlagged(t, l)
		got = append(got, describe(0, true), describe(3, true))
		if got, want := strings.Join(got, ", "), "0 3 true, 1 7 false, 4 7 true, 0 7 true, 0 3 true, 5 7 false"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

func TestFenceAdmitsOnlyTransactions(t *testing.T) {
	for _, row := range []struct{ name, before, after, outcomes string }{
		{"queued before the fence", "1 0 1 0,1 0 1 commit", "2 0 0 0", "1 2 TOPIC_MIRRORED"},
		{"queued after the fence", "2 0 0 0", "1 0 1 0,1 0 1 commit", "TOPIC_MIRRORED 1 2"},
		{"queued together before the fence", "1 0 1 0,2 0 0 0", "1 0 1 abort", "TOPIC_MIRRORED TOPIC_MIRRORED 1"},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := &memoryLog{gate: make(chan struct{}), begun: make(chan struct{}, 9)}
				p := openOn(t, l, 0)
				p.publish("a")
				synctest.Wait()
				p.transact(strings.Split(row.before, ",")...)
				fenced := *p.part.cfg.settings()
				fenced.Mirror, fenced.IsFenced = "m", true
				p.part.cfg.current.Store(&fenced)
				p.transact(strings.Split(row.after, ",")...)
				close(l.gate)
				p.wantOutcomes("0 " + row.outcomes)
			})
		})
	}
}

func TestForcedPromotionRefusesTheMirror(t *testing.T) {
	var c config
	for _, isForced := range []bool{false, true} {
		c.current.Store(&Settings{ReadOnly: setting.ReadOnly{Mirror: "m"}, IsForced: isForced})
		if err := c.checkWriter(&writeGroup{groupKind: groupKind{restored: true}}); (err != nil) != isForced {
			t.Errorf("forced %t: %v", isForced, err)
		}
	}
}
