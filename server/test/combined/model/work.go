package model

import (
	"fmt"
	"time"
)

// Work is what the workers of groups that share records have done. Its zero value is empty. The chaos test of a cluster
// uses it too, so its cost must stay linear in the number of records.
type Work struct {
	Jobs []Job

	replied  earliest // when a worker began to acknowledge the record
	finished earliest // when the server confirmed an acknowledgement
}

// Job is a record that a worker has got from a group. Its span begins with the request or the subscription.
type Job struct {
	Span
	Record
	Group     string
	Worker    string
	IsOrdered bool // the group has order=key
	IsCurrent bool // it cannot come from a coordinator that has been replaced
}

func (j *Job) String() string {
	return fmt.Sprintf("%s of %s got record %d at %s", j.Worker, j.Group, j.ID, clock(j.Ended))
}

func clock(t time.Time) string { return t.Format("15:04:05.000") }

type groupRecord struct {
	group string
	id    int
}

// earliest has the first time of an event for each record.
type earliest map[groupRecord]time.Time

func (e *earliest) note(r groupRecord, at time.Time) {
	if *e == nil {
		*e = earliest{}
	}
	if !e.isBefore(r, at) {
		(*e)[r] = at
	}
}

func (e *earliest) isBefore(r groupRecord, limit time.Time) bool {
	at, exists := (*e)[r]
	return exists && at.Before(limit)
}

// Reply notes that a worker begins to acknowledge a record. Call it before the request, because another worker may see
// the effect before the response arrives.
func (w *Work) Reply(group string, id int, at time.Time) { w.replied.note(groupRecord{group, id}, at) }

// Finish notes that the server has confirmed an acknowledgement.
func (w *Work) Finish(group string, id int, at time.Time) {
	w.finished.note(groupRecord{group, id}, at)
}

// Replied reports whether a worker began to acknowledge a record before a time.
func (w *Work) Replied(group string, id int, before time.Time) bool {
	return w.replied.isBefore(groupRecord{group, id}, before)
}

// Finished reports whether the server confirmed an acknowledgement of a record before a time.
func (w *Work) Finished(group string, id int, before time.Time) bool {
	return w.finished.isBefore(groupRecord{group, id}, before)
}

// Check returns the promises that the jobs break, given the final log.
func (w *Work) Check(log Log) []Violation {
	// It is enough to check the previous record of a key, because that record was a job too.
	previous := map[int]*Record{} // by id; nil for the first record of a key
	for _, records := range log {
		last := map[string]*Record{}
		for i, r := range records {
			previous[r.ID] = last[r.Key]
			last[r.Key] = &records[i]
		}
	}
	var c checker
	for _, job := range w.Jobs {
		earlier, isStored := previous[job.ID]
		if !isStored {
			c.reportf(Uncommitted, "%s, which is not in the log", &job)
		}
		if job.IsCurrent && w.Finished(job.Group, job.ID, job.Began) {
			c.reportf(Redelivered, "%s, although it was confirmed at %s", &job, clock(w.finished[groupRecord{job.Group, job.ID}]))
		}
		if job.IsOrdered && earlier != nil && !w.Replied(job.Group, earlier.ID, job.Ended) {
			c.reportf(Reordered, "%s, before record %d with the same key was finished", &job, earlier.ID)
		}
	}
	return c.violations
}
