package record

import (
	"encoding/hex"
	"testing"
)

func TestMarkerHasKafkasLayoutAndSurvivesAnyCut(t *testing.T) {
	want := Marker{ProducerID: 7, ProducerEpoch: 3, Commit: true, CoordinatorEpoch: 9}
	b := want.Batch(1000)
	if got, err := b.Marker(); got != want || err != nil || b.Check() != nil || !b.Control() || !b.Transactional() || b.BaseSequence() != -1 {
		t.Errorf("got %+v, %v from %x", got, err, b)
	}
	if got := hex.EncodeToString(b[HeaderBytes:]); got != "2000000008000000010c00000000000900" {
		t.Errorf("the record is %s", got)
	}
	for n := HeaderBytes; n < len(b); n++ {
		if got, err := b[:n].Marker(); err == nil && !got.Commit {
			t.Errorf("%d bytes are an abort", n)
		}
	}
	b.SetTransactional(false)
	if err := b.Check(); err != nil || b.Transactional() {
		t.Errorf("without the flag: %v", err)
	}
}
