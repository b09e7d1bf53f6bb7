package combined

import (
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// procedures are the rows with which an operator changes a whole topic or cluster.
var procedures = []*action{
	{name: "switchover", procedure: switchingOver, run: changeRoles, standby: true, global: true},
	{name: "abandoned switchover", procedure: abandoning, run: abandonSwitchover, standby: true, global: true},
	{name: "forced promotion", procedure: failingOver, run: failOver, standby: true, global: true},
	{name: "back up", run: backUp, global: true, needs: mayAdminister, companion: "restore"},
	{name: "restore", procedure: restoring, run: restore, companion: "back up"},
	{name: "restore elsewhere", procedure: restoring, run: restoreElsewhere, global: true, rare: true, companion: "back up"},
	{name: "release and take back", procedure: takingOver, run: releaseAndTakeBack, tiers: true},
	{name: "takeover elsewhere", procedure: takingOver, run: takeOverElsewhere, tiers: true, global: true, rare: true},
	{name: "takeover of a lost log", procedure: takingOver, run: takeOverLostLog, fits: isTiered, narrow: true, brokers: 1, global: true},
	{name: "tiering on or off", procedure: changingTiering, run: toggleTiering, tiers: true},
	{name: "tiering of the copy", run: toggleTieringOfCopy, fits: mayAllowTiering, tiers: true, standby: true},
	{name: "unclean election", procedure: electing, run: electUnclean, brokers: 3, global: true, rare: true},
	{name: "metadata recovery", procedure: recovering, run: recoverMetadata, brokers: 3, global: true, rare: true},
	{name: "delete and create", procedure: replacing, run: recreating(deleteTopic), needs: mayDelete},
	{name: "delete and create a stream", procedure: replacing, run: recreating(deleteStream), fits: isStream, needs: mayDelete},
	{name: "replace under another name", procedure: replacing, run: rename, fits: isRenamable, companion: "follow doctor"},
	{name: "add a partition", procedure: addingPartitions, run: addPartition},
	{name: "remove an owner", procedure: removingOwner, run: removeOwner, global: true},
	{name: "follow doctor", run: followDoctor, global: true},
}

// operated is the state that procedures leave for later steps.
type operated struct {
	backupDir       string
	backedUp        *testcluster.Cluster // the cluster to which backupDir belongs; nil: the next backup needs a new directory
	retired         []string             // the names of topics that were replaced under another name
	hasRemovedOwner bool                 // a restore may bring its work back
	hasOrphans      bool                 // work may have lost its owner since the last audit
}

// blunders reports whether the step's operator makes one of some independent mistakes.
func (c *call) blunders(mistake int) bool { return c.number>>(8+2*mistake)%3 == 0 }

// The arguments of blunders.
const (
	hurries    = iota // acts without waiting for the cluster, or while a broker starts
	interrupts        // ends a command before its result
	repeats           // runs a successful command again
	neglects          // leaves out a step of the guide
)

// operate insists on a request that the product may refuse because of a feature of the topic. The request may be repeated.
func (c *call) operate(what string, request func(*call) error) (isRefused bool) {
	attempt := func(attempt *call) error {
		err := request(attempt)
		isRefused = c.countRefusal(err)
		if isRefused {
			c.notef("%.100v", err)
			return nil
		}
		return err
	}
	c.insist(c.topic, what, attempt)
	if c.blunders(repeats) {
		c.insist(c.topic, what+" again", attempt)
	}
	return isRefused
}

func deleteTopic(c *call) error {
	return ignore(c.command("TOPIC DELETE %s", c.topic.name), "UNKNOWN_TOPIC")
}

func deleteStream(c *call) error {
	return ignore(c.api("STREAM.DELETE."+c.topic.name, nil, nil), streamNotFound)
}

func removerOf(k *kind) func(*call) error {
	if isStream(k) {
		return deleteStream
	}
	return deleteTopic
}

func recreating(remove func(*call) error) func(*call) error {
	return func(c *call) error {
		if !c.isAllowed() {
			return remove(c)
		}
		c.replaceTopic(remove, c.createSuccessor)
		return nil
	}
}

func (c *call) createSuccessor() {
	c.topic.mayBeExact = c.topic.mayBeExact && c.topic.backup != nil
	c.insist(c.topic, "create the topic", createTopic)
	c.settle()
	c.insist(c.topic, "create the topic", createTopic) // a broker without the metadata store may have found the deleted one
}

// isRenamable is false for a key-value store, whose subjects follow from its name.
func isRenamable(k *kind) bool { return !k.bucket }

// rename replaces the topic by one with another name and the same subjects. The group of readers keeps its name.
func rename(c *call) error {
	t := c.topic
	c.replaceTopic(removerOf(t.kind), func() {
		c.retired = append(c.retired, t.name)
		t.name = fmt.Sprint(t.firstName, "v", c.stepCount)
		for _, log := range t.logs {
			log.DeleteWorkers(true)
		}
		c.discardBackup()
		c.createSuccessor()
		if t.has(withSource) {
			c.insist(t, "change the source", adoptCollector)
		}
	})
	return nil
}

// replaceTopic deletes the topic, and calls create. Faults last until one of the requests fails. They end afterwards in
// any case, because a broker that is cut off does not see changes of topics.
func (c *call) replaceTopic(remove func(*call) error, create func()) {
	t := c.topic
	if c.doubtful || t.has(withBridges) {
		c.settle() // a request in flight could reach the new topic
	}
	if t.has(withBridges) {
		c.stopBridges(t) // an import would create the topic
	}
	c.strikeAgain()
	if err := remove(c); err != nil {
		c.doubtful = true
		c.settle()
		c.insist(t, "delete the topic", remove)
	}
	t.delete(c.action.name)
	for _, log := range t.logs {
		log.DeleteWorkers(isStream(t.kind))
	}
	if isStream(t.kind) && t.has(withWorkers) {
		c.insist(t, "look for consumers", checkNoConsumer)
	}
	create()
	if t.has(withBridges) {
		c.endFaults()
		c.startBridges()
	}
	c.settle()
	c.equip(t)
}

// checkNoConsumer checks that the deletion of a stream has included its consumer.
func checkNoConsumer(c *call) error {
	err := c.command("GROUP DELETE %s force=true", c.topic.workers())
	if err == nil {
		c.report(c.topic, model.Violation{Symptom: model.Returned, Detail: "the consumer of the stream exists"})
	}
	return ignore(err, "UNKNOWN_GROUP")
}

// checkRetired checks that no procedure has revived a deleted topic. A kept copy does not appear in Kafka's list of topics.
func checkRetired(c *call) error {
	names, err := c.listTopicsInKafka()
	for _, name := range c.retired {
		if slices.Contains(names, name) {
			return errors.New("the deleted topic " + name + " is active")
		}
	}
	return err
}
