package combined

import (
	"context"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// failOver loses the primary, promotes the standby by force, and brings the former primary back as the standby.
func failOver(c *call) error {
	s := c.standby
	c.finishClients() // their history has no notion of an announced loss
	c.prepareSwitchover(true)
	c.audit(nil)
	synced := map[*topic]*snapshot{}
	for _, t := range c.topics {
		synced[t] = t.snapshot()
	}
	if !c.blunders(interrupts) {
		c.leaveStandbyBehind()
	} else if c.beginSwitchover(true) == nil { // otherwise the primary is lost in the middle of the switchover
		c.auditNewPrimary()
		return errNothingToDo
	}
	c.loseAllPower()
	s.cluster.StartAll()
	ends := c.promoteByForce()
	lost := c.acceptLosses(synced, ends)
	c.subscribers.reset() // the streams use their sequences again
	c.exchangeClusters()
	s.isReturning = true
	s.hasFailedOver = true
	c.configure()
	c.doubtful = true
	c.settle()
	c.runEverydaySteps(c.number / 7 % 4)
	c.bringFormerPrimaryBack(lost)
	return nil
}

// leaveStandbyBehind takes further steps at the primary, usually while the standby is down.
func (c *call) leaveStandbyBehind() {
	if c.number%3 > 0 {
		c.notef("after an outage of the standby")
		c.standby.loseAllPower()
	}
	c.runEverydaySteps(c.number % 7)
	c.settle()
	for _, t := range c.topics {
		t.eachPartition(func() { c.insist(t, "read the log", (*call).refreshModel) })
	}
	c.perform(step{action: writers[0], topic: c.topic, user: admin, shape: ordinary, key: c.key})
}

func (w *world) loseAllPower() {
	testcluster.PowerLoss(w.cluster.Brokers...)
	w.allowLossOfMemory(&strike{fault: &fault{kills: true}})
	w.upsets++
	clear(w.pool)
}

// runEverydaySteps repeats some of the scenario's requests about records, without their faults.
func (c *call) runEverydaySteps(count int) {
	others := []string{"worker", "failing worker", "share group", "text group", "Kafka group", "trim", "purge", "delete a message"}
	steps := filter(c.steps, func(s step) bool { return s.action.writer != nil || slices.Contains(others, s.action.name) })
	for i := range min(count, len(steps)) {
		s := steps[(c.number+i)%len(steps)]
		s.strike = nil
		c.perform(s)
	}
	c.row = c.action.name
}

// missingRecords matches the warning of a forced promotion about one topic.
var missingRecords = regexp.MustCompile(`^topic (\S+): .*records from the offsets \[([\d ]*)\] on may be missing`)

// promoteByForce returns the offsets from which the command has announced a loss, by topic and partition.
func (c *call) promoteByForce() map[string][]int64 {
	s := c.standby
	ends := map[string][]int64{}
	promote := func(operator *call) error {
		ctx, cancel := context.WithTimeout(c.t.Context(), progressTimeout/2)
		defer cancel()
		client, err := operator.dialClient(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = client.Close() }() // the command has its outcome
		result, err := client.PromoteMirror(ctx, peerMirror, trunkline.PromoteOptions{Force: true})
		c.logf(nil, "mirror promote", "%q: %v", result.Warnings, err)
		for _, warning := range result.Warnings {
			if match := missingRecords.FindStringSubmatch(warning); match != nil {
				ends[match[1]] = nil
				for end := range strings.FieldsSeq(match[2]) {
					ends[match[1]] = append(ends[match[1]], number(end))
				}
			}
		}
		return err
	}
	if !c.blunders(hurries) {
		s.insist(c.topic, "wait for the cluster", checkCluster)
	}
	if c.strike != nil {
		s.arm(c.step)
	}
	err := promote(s.asAdmin(c.topic))
	s.endFaults()
	if err != nil || c.blunders(repeats) {
		s.insist(c.topic, "promote the standby", promote)
	}
	return ends
}

// acceptLosses passes the announced losses to the model, and returns the lost offsets by topic and partition.
func (c *call) acceptLosses(synced map[*topic]*snapshot, ends map[string][]int64) map[*topic][][]int64 {
	endOf := func(name string, partition int) int64 {
		if partition < len(ends[name]) {
			return ends[name][partition]
		}
		return math.MaxInt64 // no loss was announced
	}
	lost := map[*topic][][]int64{}
	for _, t := range c.topics {
		for i, log := range t.logs[:t.count] {
			lost[t] = append(lost[t], log.FailOver(synced[t].logs[i], endOf(t.name, i), c.action.name))
		}
		c.collect(t)
		t.collector.stored = filter(t.collector.stored, func(r model.Record) bool { return r.Offset < endOf(t.collectorName(), 0) })
	}
	return lost
}

// bringFormerPrimaryBack checks that the list of differences has all lost records, before the operator deletes their topics.
func (c *call) bringFormerPrimaryBack(lost map[*topic][][]int64) {
	s := c.standby
	c.settle()
	s.cluster.StartAll()
	var result trunkline.Switchover
	c.insist(c.topic, "demote the former primary", func(*call) (err error) {
		ctx, cancel := context.WithTimeout(c.t.Context(), progressTimeout/2)
		defer cancel()
		result, err = runSwitchoverTo(ctx, c.world, s.world, trunkline.SwitchoverOptions{})
		if errors.Is(err, trunkline.ErrDiverged) {
			return nil
		}
		return err
	})
	for _, d := range result.Differences {
		c.allowStop(d.Topic)
	}
	for t, partitions := range lost {
		for partition, offsets := range partitions {
			unlisted := filter(offsets, func(offset int64) bool { return !listsOffset(result.Differences, t.name, partition, offset) })
			if t.kind.volatile || t.kind.limits != (model.Limits{}) { // the former primary has run since
				unlisted = s.storedAmong(t, partition, unlisted)
			}
			if len(unlisted) > 0 {
				c.misreportf(t, "only the former primary has the offsets %v of partition %d, but it lists %+v", unlisted, partition, result.Differences)
			}
		}
	}
	s.isReturning = false
	c.configure()
	c.audit(nil)
}

// storedAmong returns those of some offsets at which the cluster has a record.
func (w *world) storedAmong(t *topic, partition int, offsets []int64) []int64 {
	var records []model.Record
	w.insist(t, "read the former primary", func(c *call) (err error) {
		records, err = c.get(fmt.Sprint(t.name, "/", partition))
		return err
	})
	return filter(offsets, func(offset int64) bool {
		return slices.ContainsFunc(records, func(r model.Record) bool { return r.Offset == offset })
	})
}

func listsOffset(differences []trunkline.Difference, topic string, partition int, offset int64) bool {
	for _, d := range differences {
		for _, p := range d.Partitions {
			if d.Topic == topic && int(p.Partition) == partition && int64(p.From) <= offset && offset < int64(p.To) {
				return true
			}
		}
	}
	return false
}
