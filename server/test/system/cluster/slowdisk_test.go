package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func TestLeadingVoterWithASlowDiskStepsAside(t *testing.T) {
	t.Parallel()
	o := scenario.Options(3)
	o.Quorum = true
	c := trouble.Start(t, testcluster.Start(t, o))
	c.WaitVoters(1, 2, 3)
	slow := c.LeadingVoter()
	other := c.Others(slow)[0]
	restore := slow.SlowDisk(200 * time.Millisecond) // other tests keep the real disk busy
	testcluster.Await(t, "the broker has stepped aside", func() error {
		c.Publish(other)
		if p := scenario.Placements(t, other, "t")[0]; slices.Contains(p.ISR, slow.ID) {
			return fmt.Errorf("got %+v", p)
		}
		if c.LeadingVoter() == slow {
			return errors.New("it still leads the voters")
		}
		return nil
	})
	run := shellAt(t, other)
	run("trunkline doctor || true", true, fmt.Sprintf("…broker %d…the disk of %s needs …", slow.ID, slow.Data))
	run("trunkline cluster info", true, fmt.Sprintf("…broker %d has a slow disk…", slow.ID))
	run(fmt.Sprint("trunkline cluster restart-check --wait ", other.ID, " 2>&1"), true, "…slows publishes…may stop now…")
	other.Kill()
	c.Publish(slow)
	restore()
	slow.Kill() // it forgets the verdict
	c.Verify()
}
