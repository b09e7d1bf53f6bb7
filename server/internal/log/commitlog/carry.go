package commitlog

import "time"

// quickAppend is the longest append after which a partition still lets others carry their records. Beside a longer one,
// waking the writer costs little, and the carrier's other requests would wait noticeably.
const quickAppend = 500 * time.Microsecond

// Carried is a Completion whose publisher can write the records on its own goroutine. If IsCarried returns true, the writer
// is not woken, so the publisher must call Partition.Carry or Partition.WakeWriter before it waits for anything.
type Carried interface {
	IsCarried() bool
}

func isCarried(c Completion) bool {
	carried, ok := c.(Carried)
	return ok && carried.IsCarried()
}

// turn says which goroutine writes a partition.
type turn uint8

const (
	turnOfWriter turn = iota
	turnFree          // the writer waits for a job
	turnOfCarrier
)

// IsQuick reports whether the last append to this broker's log was short enough for the reader of a connection.
func (p *Partition) IsQuick() bool { return !p.isSlow.Load() }

// TakesCarrier reports whether the partition is idle, and writes or forwards a record quickly.
func (p *Partition) TakesCarrier() bool { return (p.IsQuick() || p.IsRemote()) && p.queue.isFree() }

// Carry writes or forwards the oldest write group in place of an idle writer. It can take as long as the writer would.
func (p *Partition) Carry() {
	if p.queue.takeTurn() {
		defer p.queue.endTurn()
		p.dispatch(p.queue.dequeue())
	}
}

// WakeWriter leaves the records of a Carried completion to the writer.
func (p *Partition) WakeWriter() {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.queue.wakeWriterLocked()
}

// wakeWriterLocked leaves the wake-up to endTurn while a carrier writes.
func (q *writeQueue) wakeWriterLocked() {
	if q.turn == turnFree {
		q.work.Signal()
	}
}

func (q *writeQueue) isFree() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.turn == turnFree
}

// takeTurn reports whether the caller may act as the writer. Otherwise the current one takes its write group.
func (q *writeQueue) takeTurn() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.turn != turnFree {
		return false
	}
	if j, _ := q.jobLocked(); j != jobWrite {
		return false // there is no write group, or a requested job comes first, for which the writer was woken
	}
	q.turn = turnOfCarrier
	return true
}

func (q *writeQueue) endTurn() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.turn = turnFree
	if _, isDue := q.jobLocked(); isDue {
		q.work.Signal()
	}
}
