package combined

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// switchOver makes the standby the scenario's cluster, and the primary its standby. The operator is careful, and nothing fails.
func (w *world) switchOver() {
	if w.standby == nil {
		return
	}
	w.row = "switchover"
	w.prepareSwitchover(true)
	ctx, cancel := context.WithTimeout(w.t.Context(), progressTimeout)
	defer cancel()
	result, err := w.runSwitchover(ctx, trunkline.SwitchoverOptions{Progress: w.writeDuringSwitchover})
	if err != nil {
		w.report(w.topics[0], model.Violation{Symptom: model.Stalled, Detail: err.Error()})
	}
	w.checkNoLossAnnounced(result)
	w.exchangeClusters()
}

// checkNoLossAnnounced accepts no warning, except for the topics that only the former primary had at a forced promotion.
// A mirror also restarts without a loss if the coordinator of its lock moves.
func (w *world) checkNoLossAnnounced(result trunkline.Switchover) {
	isUnexpected := func(warning string) bool {
		isLeftOver := w.standby.hasFailedOver && strings.Contains(warning, "stays inactive")
		return !isLeftOver && !w.standby.isAboutPromotedGroup(warning) && !strings.Contains(warning, "keep the lock of the bridge")
	}
	if slices.ContainsFunc(result.Warnings, isUnexpected) {
		w.misreportf(w.topics[0], "a healthy switchover warns: %q", result.Warnings)
	}
}

// prepareSwitchover gives the primary its entry for the way back. Only a careful operator also looks at the standby.
func (w *world) prepareSwitchover(isCareful bool) {
	s := w.standby
	w.settle()
	if isCareful {
		w.insist(w.topics[0], "abort the open transactions", abortTransactions)
	}
	if isCareful || !s.hasWayBack {
		w.tendStandby()
	}
	if !s.hasWayBack {
		s.hasWayBack = true
		w.configure()
	}
	if isCareful {
		w.insist(w.topics[0], "wait for the way back", checkWayBack)
	}
	if isCareful && w.workload == nil { // concurrent clients would change the logs during the comparison
		w.insist(w.topics[0], "compare the copies", compareCopies)
	}
}

// exchangeClusters notes that the roles have changed. Both clusters must be without faults.
func (w *world) exchangeClusters() {
	s := w.standby
	w.logf(nil, "roles change", "to a cluster with %d brokers", s.brokers)
	w.stopClients()
	w.cluster, s.cluster = s.cluster, w.cluster
	w.brokers, s.brokers = s.brokers, w.brokers
	w.objects, s.objects = s.objects, w.objects
	s.tokens[admin] = w.tokens[admin]
	s.demoted = time.Now()
	s.upsets += w.upsets
	w.upsets++
	w.recent = nil
	s.recent = nil
	clear(s.causes)
	clear(w.pool)
	for _, t := range w.topics {
		t.repeatable = nil // producer ids are not copied
		t.held.drop()
		t.mayBeTiered = t.mayBeTiered || s.untiered[t.name]
		s.untiered[t.name] = t.mayBeTiered
	}
	w.connectClients()
}

// abortTransactions ends those that drills and concurrent clients have left, for whose timeouts the fence would wait.
func abortTransactions(c *call) error {
	var list answer.Transactions
	err := c.query("TXN LIST", &list)
	for _, x := range list.Transactions {
		err = errors.Join(err, c.command("TXN ABORT %s", x.ID))
	}
	return err
}

func checkWayBack(c *call) error {
	var m answer.Mirror
	err := c.query("MIRROR INFO "+peerMirror, &m)
	if err == nil && m.State != answer.MirrorIdle && m.State != answer.MirrorPromoted {
		return fmt.Errorf("the mirror is %s: %s", m.State, m.Error)
	}
	return err
}

// runSwitchover runs the command that makes the standby the primary.
func (w *world) runSwitchover(ctx context.Context, options trunkline.SwitchoverOptions) (trunkline.Switchover, error) {
	return runSwitchoverTo(ctx, w.standby.world, w, options)
}

func runSwitchoverTo(ctx context.Context, target, other *world, options trunkline.SwitchoverOptions) (result trunkline.Switchover, err error) {
	var clients []*trunkline.Client
	for _, side := range []*world{target, other} {
		client, err := side.asAdmin(side.topics[0]).dialClient(ctx)
		if err != nil {
			return result, err
		}
		defer func() { _ = client.Close() }() // the command has its outcome
		clients = append(clients, client)
	}
	result, err = clients[0].SwitchOver(ctx, peerMirror, clients[1], options)
	target.logf(nil, "mirror switchover", "dry run %t, abandon %t: %v; steps %.12q, warnings %.200q",
		options.DryRun, options.Abandon, err, result.Steps, result.Warnings)
	if errors.Is(err, trunkline.ErrDiverged) {
		err = fmt.Errorf("%w: %+v", err, result.Differences)
	}
	return result, err
}

// writeDuringSwitchover gives the bridges work directly before each step, so that the fence meets records in flight.
func (w *world) writeDuringSwitchover(next string, reasons []string) {
	if len(reasons) > 0 || len(w.drills) > 0 {
		return
	}
	for _, t := range w.topics {
		w.writeToImport(t)
		if strings.HasPrefix(next, "fence") {
			w.perform(step{action: writers[0], topic: t, user: admin, shape: ordinary, key: keys[0]})
		}
	}
	w.row = "switchover"
}

func (w *world) writeToImport(t *topic) {
	for _, a := range writers {
		if t.has(a.parts & withImport) {
			w.perform(step{action: a, topic: t, user: admin, shape: ordinary, key: keys[0]})
		}
	}
}

// strikeEitherCluster aims the step's fault at the primary or at the standby.
func (c *call) strikeEitherCluster() {
	if c.strike != nil && c.number%2 == 0 {
		c.logf(nil, "standby", "gets the next fault")
		c.standby.arm(c.step)
		return
	}
	c.strikeAgain()
}

func (c *call) endFaultsOfBoth() {
	c.endFaults()
	c.standby.endFaults()
}

// beginSwitchover runs the command under the step's fault. The operator may interrupt it soon after the fence.
func (c *call) beginSwitchover(isInterrupted bool) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*requestTimeout)
	defer cancel()
	options := trunkline.SwitchoverOptions{Force: c.blunders(neglects), Progress: func(next string, reasons []string) {
		if c.strike == nil {
			c.writeDuringSwitchover(next, reasons)
		}
		if isInterrupted && strings.HasPrefix(next, "fence") {
			time.AfterFunc(200*time.Microsecond<<(c.number%12), cancel)
		}
	}}
	c.wakeClients()
	c.strikeEitherCluster()
	result, err := c.runSwitchover(ctx, options)
	c.endFaultsOfBoth()
	if err == nil && c.strike == nil && !isInterrupted && !c.blunders(hurries) {
		c.checkNoLossAnnounced(result)
	}
	return err
}

// completeSwitchover repeats the command, and repairs the standby as its status advises.
func (c *call) completeSwitchover() {
	s := c.standby
	s.quietSince = time.Now()
	s.insist(c.topic, "complete the switchover", func(operator *call) error {
		ctx, cancel := context.WithTimeout(c.t.Context(), progressTimeout/2)
		defer cancel()
		result, err := c.runSwitchover(ctx, trunkline.SwitchoverOptions{})
		if errors.Is(err, trunkline.ErrDiverged) {
			if len(filter(result.Differences, c.isEmptiedByCrash)) == len(result.Differences) {
				return nil
			}
			c.report(c.topic, model.Violation{Symptom: model.Different, Detail: err.Error()})
		}
		if err != nil {
			_ = s.tend(operator) // the next attempt shows whether that has helped
		}
		return err
	})
}

// isEmptiedByCrash reports whether a difference is only that the step's fault has emptied the former primary's topic in memory.
func (c *call) isEmptiedByCrash(d trunkline.Difference) bool {
	isVolatile := slices.ContainsFunc(c.topics, func(t *topic) bool { return t.name == d.Topic && t.kind.volatile })
	hasRecords := slices.ContainsFunc(d.Partitions, func(p answer.PartitionDifference) bool { return p.From < p.To })
	return isVolatile && !hasRecords && c.strike != nil && c.strike.fault.kills
}

// changeRoles is a switchover by a fallible operator.
func changeRoles(c *call) error {
	c.prepareSwitchover(!c.blunders(hurries))
	isPromised := false
	if !c.blunders(neglects) {
		ctx, cancel := context.WithTimeout(c.t.Context(), 2*requestTimeout)
		defer cancel()
		_, err := c.runSwitchover(ctx, trunkline.SwitchoverOptions{DryRun: true})
		isPromised = err == nil && c.strike == nil && !c.blunders(interrupts)
	}
	err := c.beginSwitchover(c.blunders(interrupts))
	if err != nil && isPromised {
		c.misreportf(c.topic, "the dry run has passed, but the switchover fails: %v", err)
	}
	if err != nil || c.blunders(repeats) {
		c.completeSwitchover()
	}
	c.auditNewPrimary()
	return nil
}

func (c *call) auditNewPrimary() {
	c.exchangeClusters()
	c.doubtful = true
	c.audit(nil)
}

var tooLate = regexp.MustCompile("promoted|this cluster is the primary")

// abandonSwitchover interrupts a switchover, and tries to keep the roles. If it is too late for that, it completes the switchover.
func abandonSwitchover(c *call) error {
	c.prepareSwitchover(!c.blunders(hurries))
	if c.beginSwitchover(true) == nil {
		c.auditNewPrimary()
		return errNothingToDo
	}
	isPromoted := false
	abandon := func(*call) error {
		ctx, cancel := context.WithTimeout(c.t.Context(), progressTimeout/2)
		defer cancel()
		_, err := c.runSwitchover(ctx, trunkline.SwitchoverOptions{Abandon: true})
		isPromoted = err != nil && tooLate.MatchString(err.Error())
		if isPromoted {
			return nil
		}
		return err
	}
	c.insist(c.topic, "abandon the switchover", abandon)
	if isPromoted {
		c.completeSwitchover()
		c.auditNewPrimary()
		return errNothingToDo
	}
	if c.blunders(repeats) {
		c.insist(c.topic, "abandon the switchover again", abandon)
	}
	c.doubtful = true
	c.audit(nil)
	return nil
}
