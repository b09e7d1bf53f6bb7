package combined

import (
	"fmt"
	"slices"
	"sync"
	"time"

	contract "github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// hasSingleReplicas reports whether a broker may have the only replica of a partition, so that it cannot be replaced.
func (w *world) hasSingleReplicas() bool {
	return slices.ContainsFunc(w.topics, func(t *topic) bool { return t.kind.volatile })
}

// electUnclean elects a replica that has all records of the model, but was stopped since. An empty broker may compete.
func electUnclean(c *call) error {
	t := c.topic
	c.settle()
	if t.kind.volatile {
		c.operate("elect", func(c *call) error { return c.command("CLUSTER ELECT %s unclean=true", t.log()) })
		return errNothingToDo
	}
	stale := c.cluster.Brokers[1+c.number%2] // the administrator uses the first broker
	c.shutDown(stale, true)
	if t.mayBeTiered { // an upload would save the record
		c.intercept(refuseObjects)
	}
	c.reuseOffsets(func() {
		others := c.cluster.Others(stale)
		testcluster.Kill(others...)
		c.repair()
		c.entry = stale.ID - 1
		var starting sync.WaitGroup
		defer starting.Wait()
		if c.number/2%3 > 0 && !c.hasSingleReplicas() {
			c.notef("beside the empty broker %d", others[1].ID)
			others[1].Wipe()
			others[1].Start()
			c.entry = others[1].ID - 1
		}
		stale.Start()
		if c.blunders(hurries) || c.blunders(neglects) {
			c.notef("while broker %d is slow", stale.ID)
			stale.Pause()
			starting.Go(func() {
				pause(time.Second << (c.number / 6 % 4))
				stale.Resume()
			})
		} else if c.strike != nil {
			c.electDuringFault(stale)
		}
		c.electSurvivor(stale)
		starting.Wait()
		c.cluster.StartAll()
	})
	return nil
}

// electDuringFault aims the step's fault at the broker that gets the request. The audit finds what that election has lost.
func (c *call) electDuringFault(survivor *broker) {
	c.close()
	c.armAt(c.strike, c.broker())
	err := c.command("CLUSTER ELECT %s unclean=true", c.topic.log())
	c.awaitFault()
	c.logf(c.topic, "election", "during the fault: %.100v", err)
	c.repair()
	survivor.Start()
	c.broker().Start()
}

// electSurvivor checks that an election does not announce the loss of records that a running broker has.
func (c *call) electSurvivor(survivor *broker) {
	c.close()
	c.pinned = true
	defer func() { c.pinned = false }()
	var election answer.Election
	var err error
	elect := func(c *call) error {
		err = c.query(fmt.Sprintf("CLUSTER ELECT %s unclean=true", c.topic.log()), &election)
		leader := c.leaderSeenBy(c.broker(), c.topic)
		if err != nil && (leader == survivor.ID || leader == c.broker().ID) { // an earlier request has succeeded
			return nil
		}
		return err
	}
	if err := c.retry(elect); err != nil {
		c.report(c.topic, model.Violation{Symptom: model.Stalled, Detail: "elect the stale replica: " + err.Error()})
	}
	required := c.topic.Required()
	if err == nil && len(required) > 0 && int64(election.LogEnd) <= slices.Max(required) {
		detail := fmt.Sprintf("broker %d has the offsets %v, but the election has the result %+v", survivor.ID, required, election)
		c.report(c.topic, model.Violation{Symptom: model.Lost, Detail: detail})
	}
}

// recoverMetadata loses the metadata store, and perhaps a broker, and follows the guide to recovery.
func recoverMetadata(c *call) error {
	c.settle()
	pause(3 * time.Second) // the brokers save their copies of the metadata within 2 s
	c.wakeClients()
	for _, b := range c.cluster.Brokers {
		c.shutDown(b, false)
	}
	c.emptyMetadataStore()
	c.allowStop(wholeMirror)
	survivors := c.cluster.Brokers
	flags := []string{"--recover-metadata"}
	losesBroker := c.number%2 == 0 && !c.hasSingleReplicas()
	if losesBroker {
		lost := survivors[1+c.number/2%2]
		c.notef("without broker %d", lost.ID)
		lost.Wipe()
		survivors = c.cluster.Others(lost)
		flags = append(flags, "--lost-brokers", fmt.Sprint(lost.ID))
	}
	for _, b := range survivors {
		b.SetFlags(flags...)
	}
	if c.blunders(interrupts) || c.strike != nil {
		c.interruptStart(survivors)
	}
	c.cluster.StartTogether(survivors...)
	if c.blunders(repeats) { // the flags stay for a restart
		c.shutDown(survivors[c.entry%len(survivors)], false)
		c.cluster.StartTogether(survivors...)
	}
	c.cluster.SetFlags()
	c.strikeAgain()
	if losesBroker {
		c.insist(c.topic, "confirm the recovery", func(c *call) error { return c.command("CLUSTER CONFIRM") })
	}
	c.endFaults()
	c.cluster.StartAll()
	for _, b := range survivors { // another recovery needs a start without the flags
		c.insist(c.topic, "elect the missing leaders", electAll)
		c.settle()
		c.shutDown(b, true)
		b.Start()
	}
	c.audit(nil)
	return nil
}

// interruptStart starts brokers, and cuts their power at a write of one of them, or after some time.
func (c *call) interruptStart(brokers []*broker) {
	frozen, thaw := sim.FreezeAt(c.cluster, brokers[c.entry%len(brokers)], 1+c.number/4%64)
	defer thaw()
	var starts sync.WaitGroup
	for _, b := range brokers {
		starts.Go(func() { _ = b.TryStart() }) // the next start must succeed
	}
	select {
	case <-frozen:
		c.notef("interrupted at a write")
	case <-time.After(time.Millisecond << (c.number / 256 % 12)):
		c.notef("interrupted")
	}
	pause(time.Microsecond) // a broker may be becoming ready at this moment
	testcluster.PowerLoss(brokers...)
	starts.Wait()
}

func (w *world) emptyMetadataStore() {
	store := sim.Metadata(w.cluster)
	pause(w.cluster.Options.Session + time.Second) // until the sessions have expired
	all, err := store.List(w.t.Context(), "/")
	scenario.Must(w.t, err)
	for _, e := range all.Entries {
		_, err := store.Commit(w.t.Context(), contract.Txn{Deletes: []string{e.Key}})
		scenario.Must(w.t, err)
	}
}

// electAll elects a leader for each offline partition. It returns an error until none is left.
func electAll(c *call) error {
	var info struct {
		Offline []struct {
			Topic     string
			Partition int
		}
	}
	if err := c.query("CLUSTER INFO", &info); err != nil || len(info.Offline) == 0 {
		return err
	}
	for _, p := range info.Offline {
		address := fmt.Sprint(p.Topic, "/", p.Partition)
		err := c.command("CLUSTER ELECT %s unclean=true", address)
		c.logf(nil, "election", "in %s: %v", address, err)
	}
	return fmt.Errorf("the partitions %v were offline", info.Offline)
}
