package combined

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// worker is a concurrent client in a group that shares records. It replies out of order, late, with a NAK, or not at all.
type worker struct {
	*client
	protocol  queueProtocol
	isOrdered bool
	held      []job
}

// queueProtocol is a worker's side of a group that shares records.
type queueProtocol interface {
	// take returns the records that arrive within takeTime. Those that come with an error are valid.
	take(count int) ([]job, error)
}

const takeTime = 200 * time.Millisecond

// queueProtocols has the protocol of each worker of a group.
var queueProtocols = []func(*client) queueProtocol{
	func(c *client) queueProtocol { return pullingWorker{c} },
	func(c *client) queueProtocol { return &subscribingWorker{client: c} },
	newShareConsumer,
}

// job is a delivery of a record.
type job struct {
	model.Record
	isFenced bool             // the protocol promises that no replaced coordinator has delivered it
	accept   func() error     // returns nil if the server has confirmed it, and errNothingToDo if the worker has lost the record
	delay    func(choice int) // releases the record, or extends its time
}

// sharingRecords returns the role of a group with a value of the setting order.
func sharingRecords(name, order string) *role {
	queue := groupOf(name)
	return &role{
		name: name, queue: queue,
		prepare: func(c *call) error {
			err := c.command("GROUP CREATE %s:%s share=records ack=explicit ack_wait=2s order=%s", sharedTopic, queue, order)
			return ignore(err, "GROUP_EXISTS")
		},
		start: func(c *client) func() error {
			return (&worker{client: c, protocol: queueProtocols[c.index](c), isOrdered: order == "key"}).turn
		},
		finished: func(c *call, log model.Log) error { return c.checkWorkDone(queue, log) },
	}
}

// failOverQueues kills the coordinator of each group of workers, and then a leader of its topic, at a write. The faults of
// the steps hit these brokers only by chance.
func (w *world) failOverQueues() {
	random := rand.New(rand.NewPCG(w.variant, 0))
	work := func(turns int) {
		for range turns {
			w.wakeClients()
			pause(2 * takeTime)
		}
	}
	kills := filter(faults, func(f *fault) bool { return f.kills && f.outage == oneBroker })
	for _, r := range filter(w.roles, func(r *role) bool { return r.queue != "" }) {
		for _, victim := range []target{atGroups, atLeader} {
			s := &strike{fault: kills[random.IntN(len(kills))], moment: atWrite, target: victim, writes: 1 + random.IntN(24)}
			work(2)
			w.arm(step{action: &action{}, topic: w.workload.topic, key: sharedTopic + ":" + r.queue, strike: s})
			work(1)
			w.awaitFault()
			w.allowLossOfMemory(s)
			work(random.IntN(8))
			w.doubtful = true
			w.settle()
		}
	}
}

// haveAllWorked reports whether the workers of all protocols have got records.
func (l *workload) haveAllWorked(r *role) bool {
	workers := map[string]bool{}
	l.locked(func(h *model.History) {
		for _, job := range h.Jobs {
			if job.Group == r.queue {
				workers[job.Worker] = true
			}
		}
	})
	return len(workers) == r.clients()
}

func (c *call) checkWorkDone(queue string, log model.Log) error {
	var missing []int
	c.workload.locked(func(h *model.History) {
		missing = filter(model.IDs(slices.Concat(log...)), func(id int) bool { return !h.Replied(queue, id, time.Now()) })
	})
	var group struct{ Lag int }
	if err := c.query("GROUP LAG "+sharedTopic+":"+queue, &group); err != nil {
		return err
	}
	if len(missing) > 0 || group.Lag > 0 {
		return fmt.Errorf("the lag is %d, and no worker has finished the records %v", group.Lag, missing)
	}
	return nil
}

func (w *worker) turn() error {
	for {
		isDraining := w.load.isDraining.Load()
		if err := w.take(isDraining); err != nil || len(w.held) == 0 {
			return err
		}
		jobs := w.held
		w.held = nil
		w.Shuffle(len(jobs), reflect.Swapper(jobs))
		for _, job := range jobs {
			if err := w.handle(job); err != nil {
				return err
			}
		}
		if !isDraining || w.load.isStopped.Load() {
			return nil
		}
	}
}

func (w *worker) take(isDraining bool) error {
	began := time.Now()
	jobs, err := w.protocol.take(1 + w.IntN(5))
	w.load.locked(func(h *model.History) {
		for _, job := range jobs {
			w.notef("record %d", job.ID)
			h.Jobs = append(h.Jobs, model.Job{
				Span: since(began), Record: job.Record, Group: w.role.queue, Worker: w.name(), IsOrdered: w.isOrdered, IsCurrent: isDraining || job.isFenced,
			})
			// A second acknowledgement would hide the loss of the first. Without it, the record returns during the draining.
			if isDraining || !h.Finished(w.role.queue, job.ID, time.Now()) {
				w.held = append(w.held, job)
			}
		}
	})
	return err
}

func (w *worker) handle(job job) error {
	switch {
	case w.misbehaves(8): // it must be redelivered after ack_wait
	case w.misbehaves(4):
		w.held = append(w.held, job)
	case w.misbehaves(5):
		job.delay(w.IntN(3))
	default:
		w.notef("accept %d", job.ID)
		err := job.accept()
		if err == nil {
			w.load.locked(func(h *model.History) { h.Finish(w.role.queue, job.ID, time.Now()) })
		}
		return ignoreIdle(err)
	}
	return nil
}

// noteReply must precede each request that accepts a record.
func (c *client) noteReply(id int) {
	c.load.locked(func(h *model.History) { h.Reply(c.role.queue, id, time.Now()) })
}

// jobOf returns a job that is acknowledged at its reply subject.
func (c *client) jobOf(d delivery) job {
	return job{
		Record: d.Record,
		accept: func() error {
			c.noteReply(d.ID)
			_, err := c.library().request(d.reply, nil, []byte("+ACK"))
			return err
		},
		delay: func(choice int) {
			reply := []string{"-NAK", `-NAK {"delay":3000000000}`, "+WPI"}[choice]
			c.library().send(publication(d.reply, nil, []byte(reply)))
		},
	}
}

// pullingWorker is a JetStream consumer.
type pullingWorker struct{ *client }

func (w pullingWorker) take(count int) (jobs []job, _ error) {
	deliveries, err := w.library().pull(sharedTopic, w.role.queue, count)
	for _, d := range deliveries {
		jobs = append(jobs, w.jobOf(d))
	}
	return jobs, err
}

// subscribingWorker uses SUB in the text protocol. Each turn has its own subscription, so that the checker knows the earliest
// time of a delivery.
type subscribingWorker struct {
	*client
	sid int
}

func (w *subscribingWorker) take(int) (jobs []job, _ error) {
	w.sid++
	subscribed, err := w.text().ask(fmt.Sprintf("SUB %s %s %d", sharedTopic, w.role.queue, w.sid))
	if err != nil {
		return nil, err
	}
	pause(takeTime)
	unsubscribed, err := w.text().ask(fmt.Sprint("UNSUB ", w.sid))
	for _, f := range slices.Concat(subscribed.parts, unsubscribed.parts) {
		if f.word(2) == fmt.Sprint(w.sid) { // a record of an earlier subscription returns after ack_wait
			jobs = append(jobs, w.jobOf(delivery{decodeText(offsetIn(f.line), f.header, f.body), f.word(3)}))
		}
	}
	return jobs, err
}
