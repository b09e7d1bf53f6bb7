// Package schedule has the headers and patterns of JetStream's schedules. It has no clock, and reads no files but time
// zones.
//
// A schedule is a message with a pattern and a target. It is the only message of its subject. When it is due, the leader
// appends a copy for the target. That record also ends the schedule, or has its next time. So a log has either both
// effects or none, whatever fails.
//
// The client's broker checks a schedule and adds its author (service/schedule.go). The leader's inventory has the times
// (limits/schedules.go), and it writes the due messages (commitlog/streamrules_schedules.go). While only one of
// these two brokers has seen allow_msg_schedules, records with schedule headers are rejected, so that no schedule is
// stored without a checked author.
package schedule

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	zoneHeader      = "Nats-Schedule-Time-Zone"
	sourceHeader    = "Nats-Schedule-Source"
	ttlHeader       = "Nats-Schedule-TTL"
	rollupHeader    = "Nats-Schedule-Rollup"
	schedulerHeader = "Nats-Scheduler"
	nextHeader      = "Nats-Schedule-Next"
	authorHeader    = "Nats-Schedule-Author" // JetStream has none

	purge = "purge" // the value of nextHeader that ends a schedule
)

// JetStream's error codes.
const (
	codeTTLDisabled = 10166
	codePattern     = 10189
	codeTarget      = 10190
	codeTTL         = 10191
	codeRollup      = 10192
	codeSource      = 10203
	codeScheduler   = 10212
	codeZone        = 10223
)

func invalid(number int, what, hint string) *errcode.Error {
	return jetstream.WithNumber(errcode.New(errcode.BadHeaders, what, hint), number)
}

// Headers refers to the values in a record. That of a missing header is nil.
type Headers struct {
	Pattern, Target, Source []byte
	Author                  []byte // reference of a user; see access.Set.Reference
	Scheduler               []byte // subject of the schedule that the record continues or ends

	zone, ttl, rollup, next []byte
	ownRollup               []byte // of the schedule itself, and not of its messages
}

// Read returns the headers of a record. Of several with the same name, the first one counts.
func Read(r *record.Record) (h Headers) {
	for _, one := range slices.Backward(r.Headers) {
		switch string(one.Key) {
		case jetstream.ScheduleHeader:
			h.Pattern = one.Value
		case jetstream.ScheduleTargetHeader:
			h.Target = one.Value
		case sourceHeader:
			h.Source = one.Value
		case authorHeader:
			h.Author = one.Value
		case schedulerHeader:
			h.Scheduler = one.Value
		case zoneHeader:
			h.zone = one.Value
		case ttlHeader:
			h.ttl = one.Value
		case rollupHeader:
			h.rollup = one.Value
		case nextHeader:
			h.next = one.Value
		case jetstream.RollupHeader:
			h.ownRollup = one.Value
		}
	}
	return h
}

// IsHeader reports whether a header belongs to schedules.
func IsHeader(h record.Header) bool { return bytes.HasPrefix(h.Key, []byte(jetstream.ScheduleHeader)) }

// IsSchedule reports whether the record is a schedule.
func (h *Headers) IsSchedule() bool { return len(h.Pattern) > 0 }

// Repeats reports whether the record is a schedule with more than one time.
func (h *Headers) Repeats() bool {
	return h.IsSchedule() && !bytes.HasPrefix(h.Pattern, []byte(atPrefix))
}

// Ends reports whether the record ends the schedule of Scheduler.
func (h *Headers) Ends() bool { return string(h.next) == purge }

// NextTime returns when the schedule of Scheduler is due again, if the record says that.
func (h *Headers) NextTime() (time.Time, bool) {
	next, err := time.Parse(time.RFC3339, string(h.next))
	return next, err == nil
}

// Stream is what the checks need of a stream.
type Stream struct {
	AllowsTTLs bool
	MaxAge     time.Duration // at which the stream removes the record; 0: never
	Records    func(subject []byte) bool
}

// Check returns why a client may not publish the headers to a subject, or nil. The checks have the order of JetStream's.
func (h *Headers) Check(subject []byte, stream Stream, now time.Time) *errcode.Error {
	if h.IsSchedule() {
		if err := h.checkSchedule(subject, stream, now); err != nil {
			return err
		}
	}
	cancels := h.Ends() && IsLiteral(h.Scheduler) && !bytes.Equal(h.Scheduler, subject)
	if len(h.next)+len(h.Scheduler) > 0 && !cancels {
		return invalid(codeScheduler, "a client sends "+schedulerHeader+" and "+nextHeader+" only to cancel the schedule of another subject",
			"send that subject and purge, or leave both headers out")
	}
	return nil
}

func (h *Headers) checkSchedule(subject []byte, stream Stream, now time.Time) *errcode.Error {
	pattern, err := h.ParsePattern()
	if err != nil {
		return err
	}
	isOther := func(s []byte) bool { return IsLiteral(s) && !bytes.Equal(s, subject) && stream.Records(s) }
	switch first, comes := pattern.First(now); {
	case !comes:
		return invalid(codePattern, fmt.Sprintf("the schedule %.64q is not due within five years", h.Pattern), "correct its day and month")
	case !jetstream.IsTTL(h.ttl):
		return invalid(codeTTL, fmt.Sprintf("%.64q in %s is not a time to live", h.ttl, ttlHeader), "send at least 1s, or never")
	case len(h.rollup) > 0 && string(h.rollup) != string(jetstream.RollupSubject):
		return invalid(codeRollup, fmt.Sprintf("%s cannot be %.64q", rollupHeader, h.rollup), "send sub, or leave it out")
	case len(h.ttl) > 0 && !stream.AllowsTTLs:
		return invalid(codeTTLDisabled, "per-message TTL is disabled", "set allow_msg_ttl in the stream, or publish without "+ttlHeader)
	case !stream.Records(subject): // under the name of the topic, schedules would replace each other
		return invalid(codeTarget, "the schedule has no subject of its own", "publish it to a subject of the stream, or name one in "+jetstream.SubjectHeader)
	case !isOther(h.Target):
		return invalid(codeTarget, fmt.Sprintf("%.64q cannot be the target of the schedule", h.Target),
			"name another subject of the same stream in "+jetstream.ScheduleTargetHeader+", without wildcards")
	case len(h.Source) > 0 && (!isOther(h.Source) || bytes.Equal(h.Source, h.Target)):
		return invalid(codeSource, fmt.Sprintf("%.64q cannot be the source of the schedule", h.Source),
			"name a third subject of the same stream in "+sourceHeader+", without wildcards")
	case h.ownRollup != nil && !bytes.EqualFold(h.ownRollup, []byte(jetstream.RollupSubject)), !IsLiteral(subject):
		return invalid(codeRollup, "a schedule replaces only the messages of its own subject", "leave "+jetstream.RollupHeader+" and wildcards out")
	case stream.MaxAge > 0 && first.Sub(now) >= stream.MaxAge: // JetStream accepts and loses it
		return invalid(codePattern, fmt.Sprintf("the stream would remove the schedule after %s, before it is due", address.FormatDuration(stream.MaxAge)),
			"raise its max_age, which is retention.time in trunkline topic alter, or set allow_msg_ttl and send "+jetstream.TTLHeader+": never")
	}
	return nil
}

// IsLiteral reports whether a subject is valid and has no wildcards.
func IsLiteral(subject []byte) bool {
	return jetstream.IsSubject(subject) && address.ValidSubject(subject) && !address.HasWildcard(subject)
}

// NoSchedule is the error for a record that cancels a subject with ordinary messages.
func NoSchedule(subject []byte) *errcode.Error {
	return invalid(codeScheduler, fmt.Sprintf("the last message of %.64q is not a schedule", subject), "correct "+schedulerHeader)
}

func header(name, value string) record.Header {
	return record.Header{Key: []byte(name), Value: []byte(value)}
}

// Stamp gives a checked schedule its author, in place of any that the client has sent, and the time from which it counts.
func Stamp(r *record.Record, author string, now time.Time) {
	r.Timestamp = now.UnixMilli()
	r.Headers = slices.DeleteFunc(r.Headers, func(h record.Header) bool { return string(h.Key) == authorHeader })
	r.Headers = slices.Insert(r.Headers, 0, header(authorHeader, author))
	if Read(r).ownRollup == nil {
		r.Headers = slices.Insert(r.Headers, 0, header(jetstream.RollupHeader, string(jetstream.RollupSubject)))
	}
}

// Message returns the record that the schedule of a subject stores when it is due. content is the schedule itself, or
// the last message of its source.
func (h *Headers) Message(subject []byte, content *record.Record, due, now time.Time) (record.Record, *errcode.Error) {
	pattern, err := h.ParsePattern()
	if err != nil {
		return record.Record{}, err
	}
	next := purge
	if at, ok := pattern.Next(due, now); ok {
		next = at.Format(time.RFC3339Nano)
	}
	_, r := jetstream.CutSubject(content)
	r.Timestamp = now.UnixMilli()
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), isInstruction)
	r.Headers = append(r.Headers, header(schedulerHeader, string(subject)), header(nextHeader, next))
	if len(h.ttl) > 0 {
		r.Headers = append(r.Headers, header(jetstream.TTLHeader, string(h.ttl)))
	}
	if len(h.rollup) > 0 {
		r.Headers = append(r.Headers, header(jetstream.RollupHeader, string(jetstream.RollupSubject)))
	}
	jetstream.SetLibrarySubject(&r, h.Target)
	return r, nil
}

// isInstruction reports whether a header applies only to the record that was published with it.
func isInstruction(h record.Header) bool {
	switch string(h.Key) {
	case jetstream.IDHeader, jetstream.TTLHeader, jetstream.RollupHeader:
		return true
	}
	return IsHeader(h) || bytes.HasPrefix(h.Key, []byte("Nats-Expected-"))
}
