package doctor

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// mirrorFaultsMax limits the warnings about the topics of one mirror.
const mirrorFaultsMax = 10

// mirrors reports the progress of mirrors, and the topics that are not copied completely.
func (d *Report) mirrors(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*Patience) // the server may wait for a broker that hangs
	defer cancel()
	list, err := ask(ctx, d.source, request.ListMirrors{})
	if d.isForbidden("mirrors", err) || isNotSupported(err) { // an older server
		return
	}
	if err != nil {
		d.Fail("mirrors", fixRetry, "list mirrors: %v", err)
		return
	}
	for _, m := range list.Mirrors {
		d.mirror(&m)
	}
}

func (d *Report) mirror(m *answer.Mirror) {
	details := "trunkline mirror info " + m.Name + " has details"
	faults := topicFaults(m, details)
	switch {
	case m.Error != "":
		d.Warn("mirrors", "check the source and the mirror's configuration; if the source is permanently unavailable: trunkline mirror promote "+
			m.Name+" --force, which gives up the records that are not copied",
			"%s is waiting: %s", m.Name, m.Error)
	case m.Lag > 0, m.State == answer.MirrorCopying:
		d.Note("mirrors", details, "%s has copied %s; lag: %s, time remaining: %s",
			m.Name, words.Progress(m.Copied, m.Lag), words.Lag(m.Lag), words.Remaining(m.RemainingSeconds))
	case m.State == answer.MirrorStarting:
		d.Note("mirrors", details, "%s is starting, so its lag is unknown", m.Name)
	case len(faults) > 0, len(m.Warnings) > 0:
	case m.State == answer.MirrorSynced, m.State == answer.MirrorPromoted:
		d.OK("mirrors", "%s is %s", m.Name, m.State)
	}
	for _, warning := range m.Warnings {
		d.Warn("mirrors", details, "%s: %s", m.Name, warning)
	}
	for _, f := range faults[:min(len(faults), mirrorFaultsMax)] {
		d.Warn("mirrors", f.Fix, "%s: %s", m.Name, f.What)
	}
	if more := len(faults) - mirrorFaultsMax; more > 0 {
		d.Warn("mirrors", details, "%s has more warnings: %d", m.Name, more)
	}
}

func topicFaults(m *answer.Mirror, details string) (faults []Fault) {
	for _, t := range m.Topics {
		topic := "topic " + words.Name(t.Name)
		switch {
		case t.State == answer.MirrorStopped:
			faults = append(faults, Fault{false, topic + " has stopped: " + t.Error,
				"the copy may have records that the source lacks; save them and delete the copy to start again, or keep it: trunkline mirror promote " +
					m.Name + " " + t.Name + " --force"})
		case t.State == answer.MirrorRefused:
			faults = append(faults, Fault{
				false, topic + " is not copied: " + t.Error,
				"remove the cause, or leave the topic out of the mirror's option topics",
			})
		case t.State == answer.MirrorWaiting && m.Error == "":
			faults = append(faults, Fault{false, topic + " is waiting: " + t.Error, "the mirror retries until the cause is removed"})
		}
		for _, warning := range t.Warnings {
			if warning != t.Error || m.Error != "" { // otherwise it is reported above
				faults = append(faults, Fault{false, topic + ": " + warning, details})
			}
		}
	}
	return faults
}

// readsOnlyCopies reports whether all partitions of a group belong to read-only copies. lag may be nil.
func (d *Report) readsOnlyCopies(lag *answer.Lag) bool {
	isWritable := func(p answer.PartitionLag) bool { return !d.copies[p.Topic] }
	return lag != nil && len(lag.Partitions) > 0 && !slices.ContainsFunc(lag.Partitions, isWritable)
}
