package commitlog

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

type carriedOutcomes struct{ Outcomes }

func (carriedOutcomes) IsCarried() bool { return true }

var errTestOver = errcode.New(errcode.ShuttingDown, "over", "")

// openCarried returns an idle partition with a queued record that has not woken the writer.
func openCarried(t *testing.T) (*Partition, *gatedLog, Outcomes) {
	log, outcomes := &gatedLog{gate: make(chan struct{}, 8)}, make(Outcomes, 8)
	p := Open(storage.Partition{Topic: "t"}, log, Options{PublishTimeout: time.Minute, Set: Settings{MessageBytes: 1 << 20}})
	t.Cleanup(func() { p.Close(errTestOver) })
	synctest.Wait()
	if !p.TakesCarrier() {
		t.Fatal("an idle partition takes no carrier")
	}
	if err := p.Publish(nil, &record.Record{}, carriedOutcomes{outcomes}); err != nil {
		t.Fatal(err)
	}
	return p, log, outcomes
}

func TestCarriedRecordIsWrittenOnce(t *testing.T) {
	for name, write := range map[string]func(*Partition){
		"by its carrier":          (*Partition).Carry,
		"by the writer":           (*Partition).WakeWriter,
		"after a requested job":   func(p *Partition) { p.queue.request(jobSendAgain) },
		"with another publisher":  func(p *Partition) { _ = p.Publish(nil, &record.Record{}, nobody{}) },
		"before the writer's end": func(p *Partition) { p.Drain(errTestOver) },
	} {
		synctest.Test(t, func(t *testing.T) {
			p, log, outcomes := openCarried(t)
			close(log.gate)
			if synctest.Wait(); len(outcomes) > 0 {
				t.Errorf("%s: the writer was woken", name)
			}
			write(p)
			if o := <-outcomes; o.Err != nil || o.Base != 0 {
				t.Errorf("%s: the outcome is %+v", name, o)
			}
			p.Carry()
			if synctest.Wait(); len(outcomes) > 0 {
				t.Errorf("%s: the record has a second outcome", name)
			}
		})
	}
}

func TestWriterContinuesOnlyAfterTheCarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, log, outcomes := openCarried(t)
		var tasks sync.WaitGroup
		tasks.Go(p.Carry)
		synctest.Wait()
		_ = p.Publish(nil, &record.Record{}, carriedOutcomes{outcomes}) // its outcome is checked
		p.Carry()
		tasks.Go(func() { p.Drain(errTestOver) })
		if synctest.Wait(); p.TakesCarrier() || p.IsClosed() {
			t.Error("the partition ignores its carrier")
		}
		close(log.gate)
		tasks.Wait()
		for want := range record.Offset(2) {
			if o := <-outcomes; o.Err != nil || o.Base != want {
				t.Errorf("record %d has the outcome %+v", want, o)
			}
		}
	})
}

func TestPartitionTakesNoCarrierAfterASlowAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, log, outcomes := openCarried(t)
		for _, took := range []time.Duration{2 * quickAppend, quickAppend} {
			time.AfterFunc(took, func() { log.gate <- struct{}{} })
			p.Carry()
			if synctest.Wait(); p.TakesCarrier() != (took == quickAppend) {
				t.Errorf("after an append of %s, TakesCarrier returns %t", took, p.TakesCarrier())
			}
			_ = p.Publish(nil, &record.Record{}, carriedOutcomes{outcomes})
		}
	})
}
