package tiercatalog

import (
	"context"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// restartedLog has only the methods that ContinueLost calls.
type restartedLog struct {
	commitlog.ReplicaLog
	end   record.Offset
	epoch record.Epoch
}

func (l *restartedLog) End() record.Offset  { return l.end }
func (l *restartedLog) Epoch() record.Epoch { return l.epoch }

func (l *restartedLog) Restart(_ context.Context, start record.Offset) error {
	*l = restartedLog{end: start}
	return nil
}

func (l *restartedLog) BeginEpoch(_ context.Context, epoch record.Epoch) error {
	l.epoch = epoch
	return nil
}

func TestContinueLostMovesOnlyEmptyReplacementToUploadedEnd(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		log     restartedLog
		end     record.Offset
		want    error
	}{
		"replacement":       {attach, restartedLog{epoch: 1}, 10, nil},
		"new log":           {attach, restartedLog{}, 0, nil},
		"log with a record": {attach, restartedLog{epoch: 1, end: 1}, 1, nil},
		"owned":             {unchanged, restartedLog{epoch: 1}, 0, nil},
		"no manifest":       {func(f *fixture) { f.meta.Tier = AttachedTo(otherID) }, restartedLog{epoch: 1}, 0, errEndUnknown},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			l := row.log
			f.wantError(f.tiering.ContinueLost(f.Context(), f.Current(), 0, &l), row.want)
			equal(f, "end", l.end, row.end)
			equal(f, "epoch", l.epoch, row.log.epoch)
		})
	}
}
