package combined

import (
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// tiering is what steps must know about the object store of a topic. Its flags never fall, because a restore or a
// switchover can bring an earlier state back.
type tiering struct {
	tierID      string // see findTierID
	mayBeTiered bool
	wasUntiered bool // tier=off has run in one of the clusters, so a copy may lack evicted records
	mayBeExact  bool // the stream may have had limits or deleted messages, so it may refuse tiering
}

func isTiered(k *kind) bool { return k.tiered }

func mayAllowTiering(k *kind) bool { return len(k.stream) == 0 && !k.volatile && !k.limits.Compacted }

// isTieredNow asks the cluster, because tiering is local to it.
func (w *world) isTieredNow(t *topic) bool {
	var info struct{ Settings object }
	w.insist(t, "read the settings", func(c *call) error { return c.query("TOPIC INFO "+t.name, &info) })
	return info.Settings["tier"] == "on"
}

func setTiering(c *call) error { return c.command("TOPIC ALTER %s %s", c.topic.name, tierSettings) }

func unsetTiering(c *call) error {
	c.topic.wasUntiered = true
	return c.command("TOPIC ALTER %s tier=off accept_delete=true", c.topic.name)
}

// turnTieringOn returns false if the product refuses it by name.
func (c *call) turnTieringOn() bool {
	isRefused := c.operate("turn tiering on", setTiering)
	c.topic.mayBeTiered = c.topic.mayBeTiered || !isRefused
	return !isRefused
}

func toggleTiering(c *call) error {
	if c.isTieredNow(c.topic) {
		c.turnTieringOff()
	} else if !c.turnTieringOn() {
		return errNothingToDo
	}
	return nil
}

// turnTieringOff accepts the loss of the records that were evicted, and of no others.
func (c *call) turnTieringOff() {
	t := c.topic
	c.settle()
	if c.command("TOPIC ALTER %s tier=off", t.name) == nil {
		c.report(t, model.Violation{Symptom: model.Misreported, Detail: "tier=off has deleted records without a warning"})
	}
	kept := slices.Repeat([]int64{math.MaxInt64}, t.count)
	mayFillDisk := c.strike != nil && c.strike.fault.disk // a full disk evicts all uploaded records
	if c.number%2 == 0 && !mayFillDisk {
		kept = c.writeWithoutEviction()
	}
	c.strikeAgain()
	c.operate("turn tiering off", unsetTiering)
	c.doubtful = true
	c.settle()
	t.eachPartition(func() {
		c.insist(t, "read the start of the log", func(c *call) error {
			start, err := c.logStart()
			if err == nil {
				t.Remove(model.Removal{To: min(start, kept[t.id]), Outcome: model.Unknown, Cause: "tiering off"})
			}
			return err
		})
	})
}

// writeWithoutEviction uploads a record that also stays on the disks. It returns the first such offset of each partition.
func (c *call) writeWithoutEviction() (kept []int64) {
	t := c.topic
	c.insist(t, "stop the eviction", func(c *call) error { return c.command("TOPIC ALTER %s local.bytes=1GiB local.time=1h", t.name) })
	pause(11 * time.Second) // a follower's report of a full disk evicts records for 10 s
	c.settle()
	t.eachPartition(func() { kept = append(kept, c.logEnd(t)) })
	c.perform(step{action: writers[0], topic: t, user: admin, shape: ordinary, key: c.key})
	c.row = c.action.name
	pause(3 * time.Second)
	return kept
}

// toggleTieringOfCopy changes the standby alone. A copy that has lost its evicted records must not count as synced.
func toggleTieringOfCopy(c *call) error {
	s := c.standby
	t := c.topic
	c.settle()
	c.tendStandby()
	if s.isTieredNow(t) {
		s.insist(t, "turn tiering off", unsetTiering)
		c.notef("off")
	} else {
		operator := s.asAdmin(t)
		defer operator.close()
		operator.action = &action{procedure: changingTiering}
		if operator.operate("turn tiering on", setTiering) {
			return errNothingToDo
		}
		pause(3 * time.Second) // for the eviction
	}
	s.untiered[t.name] = true
	return nil
}
