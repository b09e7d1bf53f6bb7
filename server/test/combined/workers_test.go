package combined

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// worker is a concurrent client in a group that shares records. It replies out of order, late, with a NAK, or not at all.
type worker struct {
	*client
	queue     string
	isOrdered bool
	held      []delivery
}

// sharingRecords returns the role of a group with a value of the setting order.
func sharingRecords(name, order string) *role {
	queue := groupOf(name)
	return &role{
		name: name,
		prepare: func(c *call) error {
			err := c.command("GROUP CREATE %s:%s share=records ack=explicit ack_wait=2s order=%s", sharedTopic, queue, order)
			return ignore(err, "GROUP_EXISTS")
		},
		start: func(c *client) func() error {
			return (&worker{client: c, queue: queue, isOrdered: order == "key"}).turn
		},
		finished: func(c *call, log model.Log) error { return c.checkWorkDone(queue, log) },
	}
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
		if err := w.pull(isDraining); err != nil || len(w.held) == 0 {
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

func (w *worker) pull(isDraining bool) error {
	began := time.Now()
	jobs, err := w.library().pull(sharedTopic, w.queue, 1+w.IntN(5))
	w.load.locked(func(h *model.History) {
		for _, job := range jobs {
			w.notef("record %d", job.ID)
			h.Jobs = append(h.Jobs, model.Job{Span: since(began), Record: job.Record, Group: w.queue, Worker: w.name(), IsOrdered: w.isOrdered, IsCurrent: isDraining})
			// A second acknowledgement would hide the loss of the first. Without it, the record returns during the draining.
			if isDraining || !h.Finished(w.queue, job.ID, time.Now()) {
				w.held = append(w.held, job)
			}
		}
	})
	return err
}

func (w *worker) handle(job delivery) error {
	switch {
	case w.misbehaves(8): // it must be redelivered after ack_wait
	case w.misbehaves(4):
		w.held = append(w.held, job)
	case w.misbehaves(5):
		reply := []string{"-NAK", `-NAK {"delay":3000000000}`, "+WPI"}[w.IntN(3)]
		w.library().send(publication(job.reply, nil, []byte(reply)))
	default:
		return w.finishJob(job)
	}
	return nil
}

func (w *worker) finishJob(job delivery) error {
	w.load.locked(func(h *model.History) { h.Reply(w.queue, job.ID, time.Now()) })
	w.notef("+ACK %d", job.ID)
	_, err := w.library().request(job.reply, nil, []byte("+ACK"))
	if err == nil {
		w.load.locked(func(h *model.History) { h.Finish(w.queue, job.ID, time.Now()) })
	}
	return err
}
