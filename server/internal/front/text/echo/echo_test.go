package echo

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// pauser counts the pauses that were not resumed.
type pauser int

func (p *pauser) Pause() { *p++ }

func (p *pauser) Resume() { *p-- }

func TestFilterPausesWhileAReaderIsFarBehind(t *testing.T) {
	var paused pauser
	f := Filter{Pauser: &paused}
	r := f.NewReader("one")
	p := &handle.Partition{}
	p.Name.TopicID = "one"
	for i := range spansMax { // each own record is followed by another's
		f.Hide(p, record.Offset(2*i), 1)
	}
	f.Hide(p, 2*spansMax-1, 5) // joins the newest range
	if paused != 0 {
		t.Fatalf("paused with %d ranges", r.spans)
	}
	f.Hide(p, 2*spansMax+100, 1)
	if paused != 1 {
		t.Fatalf("not paused with %d ranges", r.spans)
	}
	passed := record.Offset(0)
	for ; paused > 0; passed++ {
		if own := r.Hides(0, passed); own != (passed%2 == 0) {
			t.Fatalf("record %d is hidden: %v", passed, own)
		}
	}
	if passed < spansMax/2 || passed > 2*spansMax {
		t.Errorf("resumed after %d records", passed)
	}
	for i := range spansMax {
		f.Hide(p, record.Offset(1_000_000+2*i), 1)
	}
	if paused != 1 {
		t.Fatal("not paused again")
	}
	r.Close()
	if paused != 0 || len(f.readers) != 0 {
		t.Error("a closed reader keeps its connection paused")
	}
}
