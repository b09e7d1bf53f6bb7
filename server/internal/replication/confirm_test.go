package replication

import (
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestConfirmRefusesWhileTheReplicaIsBeingAttached(t *testing.T) {
	d := &driver{part: &part{}}
	if err := d.Confirm(t.Context()); !errors.Is(err, commitlog.ErrNotLeader) {
		t.Errorf("got %v", err)
	}
}
