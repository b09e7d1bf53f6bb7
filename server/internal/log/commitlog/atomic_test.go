package commitlog

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

// publishAtomic takes subjects: "a", "a:expected sequence of the subject" or "a:all" for a rollup. It keeps the last outcome.
func (p *publisher) publishAtomic(words ...string) {
	p.t.Helper()
	var b record.Builder
	b.Reset(nil)
	var conditions []Conditions
	for _, w := range words {
		subject, header, _ := strings.Cut(w, ":")
		r := record.Record{Value: []byte(subject), Timestamp: time.Now().UnixMilli()}
		name := "Nats-Expected-Last-Subject-Sequence"
		if header == "all" {
			name = jetstream.RollupHeader
		}
		r.Headers = []record.Header{{Key: []byte(name), Value: []byte(header)}}
		jetstream.SetSubject(&r, r.Value)
		b.Append(&r)
		conditions = append(conditions, Conditions{Next: -1})
	}
	done := make(Outcomes, 1)
	p.got = append(p.got, done)
	records := record.NewIterator(b.Finish(0, 0))
	err := p.part.PublishAtomic(nil, &records, conditions, func(i int) Completion {
		if i < len(words)-1 {
			return nobody{}
		}
		return done
	})
	if err != nil {
		p.t.Fatal(err)
	}
}

func TestRefusedAtomicBatchLeavesNoTraceInItsWriteGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openLimited(t, limits.Rules{PerSubject: 1, Allowed: jetstream.Allowed{Rollups: true}})
		s.part.cfg.Durable = durableDisk
		s.log.gate = make(chan struct{})
		s.log.begun = make(chan struct{}, 2)
		s.publishAtomic("a:0")
		<-s.log.begun // the others share a write group
		s.publishAtomic("b:0", "c")
		s.publishAtomic("a:1", "b", "b", "c:9", "d")
		s.publish("plain")
		s.publishAtomic("d:all", "b", "c:9")
		s.publishAtomic("a:1", "b:2", "c:3", "d:0")
		close(s.log.gate)
		if got := s.outcomes(); got != "0 2 10071 3 10071 7" {
			t.Errorf("outcomes: %s", got)
		}
		if got := s.log.texts(); got != "a b c plain a b c d" || len(s.log.batches) != 2 {
			t.Errorf("%d batches: %s", len(s.log.batches), got)
		}
	})
}
