package logdir

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitTurnWaitsOnlyForAPlainSyncOnABusyDisk(t *testing.T) {
	const medium = 2 * syncCostBytes
	for name, c := range map[string]struct {
		bytes     int
		mode      SyncMode
		othersEnd bool
		wait      time.Duration
	}{
		"the others hang":       {bytes: medium, wait: turnMax},
		"the others have ended": {bytes: medium, othersEnd: true},
		"a small group":         {bytes: syncCostBytes},
		"a large group":         {bytes: turnBytesMax},
		"no sync":               {bytes: medium, mode: SyncNever},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := NewDir(Options{})
				begin := time.Now()
				for range cap(d.syncs.turns) {
					other := &Log{dir: d}
					other.AwaitTurn(medium)
					defer other.EndTurn() // a late or second call releases no turn of another log
					if c.othersEnd {
						other.EndTurn()
					}
				}
				l := &Log{dir: d, set: Settings{Sync: Sync{Mode: c.mode}}}
				l.AwaitTurn(c.bytes)
				l.EndTurn()
				if waited := time.Since(begin); waited != c.wait {
					t.Errorf("waited for %v, want %v", waited, c.wait)
				}
			})
		})
	}
}

func TestAwaitTurnGivesUpInALongQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := NewDir(Options{})
		begin := time.Now()
		var writers sync.WaitGroup
		for range 100 * cap(d.syncs.turns) {
			writers.Go(func() { (&Log{dir: d}).AwaitTurn(2 * syncCostBytes) })
		}
		writers.Wait()
		if waited := time.Since(begin); waited != turnWaitMax {
			t.Errorf("waited for %v", waited)
		}
	})
}
