package combined

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// settle ends the faults. It waits until the cluster is complete, and no request is in flight any more.
func (w *world) settle() {
	w.endFaults()
	w.outlastSlowDisks()
	w.recent = nil
	w.insist(w.topics[0], "wait for the cluster", checkCluster)
	if w.doubtful {
		pause(time.Second) // for the requests that have waited for the cluster
		w.insist(w.topics[0], "wait for the cluster", checkCluster)
	}
	if w.isStandby {
		w.doubtful = false
		return
	}
	w.endTransactions()
	w.subscribe(w)
	w.doubtful = false
	w.moving = false
	for _, t := range w.topics {
		if t.has(withImport) && w.nats.isBridged {
			w.insist(t, "wait for the import", checkImport)
		}
		if hasSchedules(t.kind) {
			w.insist(t, "wait for the schedules", checkSchedules)
		}
		t.Settle()
	}
}

// checkCluster returns an error unless all brokers report that all brokers run and all replicas are in sync.
func checkCluster(c *call) error {
	type member struct{ State string }
	for range c.cluster.Brokers {
		var info struct {
			Brokers         []member
			MetadataError   string `json:"metadata_error"`
			Offline         []any
			UnderReplicated []any `json:"under_replicated"`
			Moving          int
		}
		if err := c.query("CLUSTER INFO", &info); err != nil {
			return err
		}
		allRun := slices.Equal(info.Brokers, slices.Repeat([]member{{"running"}}, c.brokers))
		if !allRun || info.MetadataError != "" || len(info.Offline)+len(info.UnderReplicated)+info.Moving > 0 {
			return fmt.Errorf("broker %d reports %+v", c.broker().ID, info)
		}
		if err := c.probeCaughtUp(); err != nil {
			return err
		}
		c.useNextBroker()
	}
	return nil
}

// audit ends the faults, checks each topic against its model, and compares some readers.
func (w *world) audit(compared []*action) {
	w.row = "audit"
	w.settle()
	w.repairOwners()
	w.hasOrphans = false
	w.tendStandby()
	for _, t := range w.topics {
		w.insist(t, "read the retention", readRetention)
		t.eachPartition(func() { w.auditPartition(t, compared) })
	}
	if len(w.retired) > 0 {
		w.insist(w.topics[0], "look for deleted topics", checkRetired)
	}
	w.auditSources()
}

func (w *world) auditPartition(t *topic, compared []*action) {
	w.row = "audit"
	w.insist(t, "read the log and the position", readPosition)
	for i, a := range compared {
		if a.list != nil && a.fitsKind(t.kind) {
			comparison := *a
			comparison.run = compare
			entry := i
			if t.kind.limits.Compacted { // each replica compacts by itself, and some readers use only the leader's
				entry = w.leaderIndex(t)
			}
			w.perform(step{action: &comparison, topic: t, user: admin, entry: entry, number: entry})
		}
	}
}

// compare checks that a reader gets the same records as GET, also among those that the model leaves open.
func compare(c *call) error {
	var ids [3][]int
	for i, list := range []func(*call) ([]model.Record, error){getText, c.action.list, getText} {
		records, err := list(c)
		if err != nil {
			return err
		}
		c.topic.Read(records)
		c.collect(c.topic)
		ids[i] = model.IDs(records)
	}
	// Each replica compacts by itself, and JetStream's readers use the replica or the index of the coordinator's broker.
	// So they can have more or fewer replaced records than the leader. Read has checked the other records.
	if c.topic.kind.limits.Compacted && c.brokers > 1 && strings.HasPrefix(c.action.name, "JetStream") {
		return errNothingToDo
	}
	if slices.Equal(ids[0], ids[2]) && !slices.Equal(ids[0], ids[1]) {
		detail := fmt.Sprintf("it gets the records %v, and GET %v", ids[1], ids[0])
		shared := min(len(ids[0]), len(ids[1]))
		if slices.Equal(ids[0][len(ids[0])-shared:], ids[1][len(ids[1])-shared:]) {
			detail += "; only their starts differ"
		}
		c.report(c.topic, model.Violation{Symptom: model.Different, Detail: detail})
	}
	return errNothingToDo // only the steps of the plan count for their rows
}

// finish checks that each broker writes and reads each topic, and that workers and exports get all that is due.
func (w *world) finish() {
	w.finishSources()
	for _, t := range w.topics {
		for entry := range w.brokers {
			w.perform(step{action: writers[0], topic: t, user: admin, shape: ordinary, key: keys[0], entry: entry, pinned: true})
			w.perform(step{action: readers[0], topic: t, user: admin, entry: entry, pinned: true})
		}
		for _, a := range readers {
			if a.finish != nil && t.has(a.parts) {
				w.drain(t, a)
			}
		}
	}
}

func (w *world) drain(t *topic, a *action) {
	w.row = a.name
	var missing []int
	err := w.asAdmin(t).retry(func(c *call) error {
		var err error
		missing, err = a.finish(c)
		w.collect(t)
		if err != nil && !errors.Is(err, errNothingToDo) {
			missing = nil
			return err
		}
		if len(missing) > 0 {
			return errors.New("records are missing")
		}
		return nil
	})
	if err != nil && len(missing) == 0 {
		w.report(t, model.Violation{Symptom: model.Stalled, Detail: err.Error()})
	}
	if len(missing) > 0 {
		t.eachPartition(func() { w.insist(t, "read the log", (*call).refreshModel) })
		w.insist(t, "read the exports", readExports)
		t.holderOf(missing[0]).ReportOverdue(missing[:1])
		w.collect(t)
	}
}
