// Package model holds what clients were promised about one topic, and compares it with what they read. It has no
// socket, clock or goroutine, and shares no code with the server.
package model

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
)

// Outcome is what the answer to a request means for its effect.
type Outcome int

// The outcomes of a request.
const (
	Unknown   Outcome = iota // it may take effect, at any time until Topic.Settle
	Acked                    // it has taken effect
	Refused                  // it never takes effect
	Forbidden                // it must not take effect, because its user lacks the permission
	Queued                   // a bridge or a schedule stores the record before Topic.Settle
)

// Symptom is a way to break a promise. Its text begins with the name of the check.
type Symptom string

// The symptoms, by check.
const (
	Lost       Symptom = "records: lost"
	LostOldest Symptom = "records: lost with all earlier ones"
	Duplicated Symptom = "records: stored twice"
	Reordered  Symptom = "records: out of order"
	Unexpected Symptom = "records: stored although refused or never sent"

	Returned    Symptom = "deletions and positions: present after its deletion"
	Redelivered Symptom = "deletions and positions: delivered after its acknowledgement"
	WrongValue  Symptom = "deletions and positions: not the acknowledged value"

	TwoOwners Symptom = "groups: a partition has two owners"

	Uncommitted Symptom = "transactions: read although aborted or open"
	TwoOutcomes Symptom = "transactions: both committed and aborted"

	Changed   Symptom = "protocols: not read as written"
	Different Symptom = "protocols: readers differ"

	Unauthorised Symptom = "permissions: effect without the permission"

	Misreported Symptom = "reports: not true"

	WrongResult Symptom = "drills: not the documented result"

	Stalled     Symptom = "progress: requests keep failing"
	Undelivered Symptom = "progress: never delivered"
)

// Violation is a broken promise.
type Violation struct {
	Symptom Symptom
	Detail  string
	Causes  []string // names of the requests that wrote, removed or changed the thing concerned
}

// NoOffset stands for an offset that no client has seen.
const NoOffset = -1

// Record is a record as a client writes or reads it.
type Record struct {
	ID        int // unique among all topics
	Offset    int64
	Subject   string // empty if it was published to the topic's name
	Key       string
	Value     []byte // nil: null
	Timestamp int64  // milliseconds; 0: the server chooses it, or the reader does not get it
	Headers   map[string]string
}

// difference describes how a record that was read differs from r. Servers and bridges may add headers.
func (r Record) difference(read Record) string {
	switch {
	case read.Key != r.Key:
		return fmt.Sprintf("has the key %q instead of %q", read.Key, r.Key)
	case !bytes.Equal(read.Value, r.Value):
		return fmt.Sprintf("has the value %.20q instead of %.20q", read.Value, r.Value)
	case (read.Value == nil) != (r.Value == nil):
		return "has changed between null and empty"
	case r.Timestamp != 0 && read.Timestamp != 0 && read.Timestamp != r.Timestamp:
		return fmt.Sprintf("has the timestamp %d instead of %d", read.Timestamp, r.Timestamp)
	case r.Subject != "" && read.Subject != "" && read.Subject != r.Subject:
		return fmt.Sprintf("has the subject %q instead of %q", read.Subject, r.Subject)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
		if read.Headers[name] != r.Headers[name] {
			return fmt.Sprintf("has the header %s %q instead of %q", name, read.Headers[name], r.Headers[name])
		}
	}
	return ""
}

// IDs returns the ids of records, in their order.
func IDs(records []Record) []int {
	var ids []int
	for _, r := range records {
		ids = append(ids, r.ID)
	}
	return ids
}
