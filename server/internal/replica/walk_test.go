package replica

import (
	"flag"
	"fmt"
	"testing"
)

var walks = flag.Uint64("walks", 1000, "how many walks TestWalkFindsNoViolation does")

// walkSteps is how many actions a walk tries. About every third is possible.
const walkSteps = 1000

// walk does random actions until one breaks an invariant, and returns which.
func walk(seed uint64, broken rule, f faults, trace func(string)) (string, *cluster) {
	c := newCluster(seed, broken, f)
	for range walkSteps {
		name, i, ok := c.act()
		if !ok {
			continue
		}
		c.steps++
		if trace != nil {
			trace(fmt.Sprintf("%s %d", name, i))
		}
		if c.check(); c.violation != "" {
			return c.violation, c
		}
	}
	c.checkProgress()
	c.check()
	return c.violation, c
}

func TestWalkFindsNoViolation(t *testing.T) {
	acked, committed, epochs, steps := 0, 0, 0, 0
	for seed := range *walks {
		violation, c := walk(seed, 0, faults{}, nil)
		if violation != "" {
			t.Errorf("seed %d: %s", seed, violation)
			walk(seed, 0, faults{}, func(line string) { t.Log(line) })
			return
		}
		acked += c.acked
		committed += len(c.committed)
		steps += c.steps
		epochs += int(c.current().Epoch) - 1
	}
	t.Logf("%d steps, %d records committed, %d acknowledged, %d elections", steps, committed, acked, epochs)
}

// TestWalkNoticesBrokenRules shows that each rule is needed, and that the invariants notice its absence.
func TestWalkNoticesBrokenRules(t *testing.T) {
	for _, test := range []struct {
		name   string
		broken rule
		faults faults
		seed   uint64 // of a walk that breaks an invariant
	}{
		{"joins before it has caught up", ruleCaughtUp, faults{}, 26},
		{"truncates to the high watermark", ruleTruncateByEpoch, faults{}, 41},
		{"fetch without a check of epochs", ruleCheckEpoch, faults{}, 2},
		{"diverged follower counts", ruleSkipDiverged, faults{}, 26},
		{"leader counts unsynced records", ruleSyncedLeader, faults{}, 24},
		{"follower acknowledges unsynced records", ruleSyncedFollower, faults{}, 2},
		{"wiped log inherits its entry", ruleWithdrawn, faults{}, 627},
		{"leader resumes its epoch after a restart", ruleNewEpoch, faults{}, 2},
		{"commits with too few replicas", ruleMinInSync, faults{}, 64},
		{"joining replica does not count", ruleJoining, faults{}, 535},
		{"leaving replica does not count", ruleLeaving, faults{}, 17},
		{"in-sync set shrinks below the minimum", ruleKeepMinimum, faults{}, 182},
		{"high watermark does not wait", ruleWait, faults{}, 35},
		{"metadata changes in any version", 0, faults{anyVersion: true}, 17},
		{"dead broker joins", 0, faults{anyLive: true}, 2},
		{"unclean election", 0, faults{uncleanElection: true}, 26},
		{"stale metadata and a lost epoch after a restart", ruleLatestRead, faults{forgetEpoch: true}, 344},
		{"removal in the same epoch", 0, faults{moves: true, sameEpoch: true}, 2827},
		{"removal before the new replicas are in sync", 0, faults{moves: true, earlyRemoval: true}, 4},
		{"removed replica fetches", ruleRemoved, faults{moves: true}, 13088},
		{"false alarm shrinks the set below the minimum", 0, faults{alarms: true, alarmsBelowMinimum: true}, 11},
		{"leader trusts its lease", 0, faults{alarms: true, trustLease: true}, 1649},
		{"joining replica does not confirm reads", ruleJoiningRival, faults{alarms: true}, 16},
	} {
		t.Run(test.name, func(t *testing.T) {
			// If the random choices have changed, the search finds the seed to record.
			for seed := test.seed; seed < test.seed+3000; seed++ {
				if violation, _ := walk(seed, test.broken, test.faults, nil); violation != "" {
					if t.Logf("seed %d: %s", seed, violation); seed != test.seed {
						t.Errorf("the recorded seed %d does not notice it any more", test.seed)
					}
					return
				}
			}
			t.Error("no walk has noticed it")
		})
	}
}
