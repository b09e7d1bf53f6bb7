package resume

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// NoteTimestamp stores the timestamp of the record that Accept has just accepted.
func (t *Tracker) NoteTimestamp(at time.Time) { t.accepted.time = at }

// followTruncations calls catchUp. Before that, it moves a position back if the log has lost records below it, because
// new records reuse their offsets.
func (t *Tracker) followTruncations(name string, end *partitionEnd, p *position) {
	cut := p.cutBy(end.Truncations)
	continueAt := func(next record.Offset) {
		if next != p.next {
			t.owner.Gap(name, end.Partition, p.next, next)
		}
		p.next = next
		p.time = time.Time{}
		p.truncation = new(end.Truncations.LastEpoch())
		t.catchUp(name, end, p)
	}
	if cut == p.next || p.time.IsZero() {
		continueAt(cut)
		return
	}
	// The server moves a connected subscription back by itself. Then the log still has the record that was delivered last.
	t.owner.Request(string(address.AppendAddress([]byte("OFFSETS "), name, end.Partition, p.next-1)), func(data []byte, err error) {
		_, list, err := readEnds(data, err)
		switch {
		case t.ending || p.state != waiting:
		case isOffline(err) || countOffline(list) > 0:
			t.checkLater(name)
		case err != nil:
			t.refuse(err)
		case len(list) == 1 && list[0].Timestamp != nil && int64(*list[0].Timestamp) == p.time.UnixMilli():
			continueAt(p.next)
		default:
			continueAt(cut)
		}
	})
}

// cutBy returns the offset to which the truncations that the position may not account for would move it.
func (p *position) cutBy(all answer.Truncations) record.Offset {
	if p.truncation != nil {
		if end, isCut := all.EndAfter(*p.truncation); isCut {
			return min(end, p.next)
		}
		return p.next
	}
	cut := p.next
	for _, one := range all {
		if one.End < p.next && !p.time.IsZero() {
			cut = one.End
		}
	}
	return cut
}
