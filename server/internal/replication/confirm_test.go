package replication

import (
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestRivalConfirmsOnlyTheEpochOfTheLeader(t *testing.T) {
	for body, want := range map[string]rivalAnswer{
		"\x00\x00\x00\x07": {broker: 2, hasEpoch: true},
		"\x00\x00\x00\x08": {broker: 2},
		"\xff\xff\xff\xff": {broker: 2},
		"\x07":             {broker: 2},
		"":                 {broker: 2, isOld: true},
	} {
		if got := parseRivalAnswer(2, 7, []byte(body)); got != want {
			t.Errorf("%q: got %+v, want %+v", body, got, want)
		}
	}
}

func TestConfirmRefusesWhileTheReplicaIsBeingAttached(t *testing.T) {
	d := &driver{part: &part{}}
	if err := d.Confirm(t.Context()); !errors.Is(err, commitlog.ErrNotLeader) {
		t.Errorf("got %v", err)
	}
}
