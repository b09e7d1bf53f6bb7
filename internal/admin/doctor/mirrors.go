package doctor

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// mirrorFaultsMax limits the warnings about the topics of one mirror.
const mirrorFaultsMax = 10

// mirrors reports the progress of mirrors, and the topics that are not copied completely.
func (d *Report) mirrors(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*Patience) // the server may wait for a broker that hangs
	defer cancel()
	list, err := ask(ctx, d.source, request.ListMirrors{})
	if d.isForbidden("mirrors", err) || isNotSupported(err) {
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
	details := "trunkline mirror info " + errcode.Quote(m.Name) + " has details"
	faults := append(standbyFaults(m, details), topicFaults(m, details)...)
	isHealthy := d.roles(m) && len(faults) == 0 && len(m.Warnings) == 0
	switch s := m.Standby; {
	case s != nil && s.Stopped != "":
		d.Warn("mirrors", "this cluster may have newer data than its source; to keep that data, stop the source and run trunkline mirror promote "+
			errcode.Quote(m.Name)+
			" --force; to follow the source as it is now: trunkline mirror resume "+errcode.Quote(m.Name), "%s has stopped: %s", m.Name, s.Stopped)
	case m.Error != "" && s != nil && s.Role != "" && !switchover.Role(s.Role).Follows():
		d.Warn("mirrors", "check the other cluster and the mirror's configuration", "%s cannot check the other cluster: %s", m.Name, m.Error)
	case m.Error != "" && s != nil: // the primary may well be running
		d.Warn("mirrors", "check the primary and the mirror's configuration; if the primary is lost, see docs/guides/standby.md#fail-over-after-a-disaster",
			"%s is waiting: %s", m.Name, m.Error)
	case m.Error != "":
		d.Warn("mirrors", "check the source and the mirror's configuration; if the source is permanently unavailable: trunkline mirror promote "+
			errcode.Quote(m.Name)+" --force, which gives up the records that are not copied",
			"%s is waiting: %s", m.Name, m.Error)
	case m.Lag > 0, m.State == answer.MirrorCopying:
		d.Note("mirrors", details, "%s has copied %s; lag: %s, time remaining: %s",
			m.Name, words.Progress(m.Copied, m.Lag), words.Lag(m.Lag), words.Remaining(m.RemainingSeconds))
	case m.State == answer.MirrorStarting:
		d.Note("mirrors", details, "%s is starting, so its lag is unknown", m.Name)
	case !isHealthy:
	case s != nil && s.Role != "":
		d.OK("mirrors", "%s is %s, and this cluster is the %s", m.Name, m.State, s.Role)
	case m.State == answer.MirrorSynced, m.State == answer.MirrorPromoted:
		d.OK("mirrors", "%s is %s", m.Name, m.State)
	}
	if m.IsSourceTrunkline && m.State != answer.MirrorPromoted {
		d.Note("mirrors", "for a standby, use one mirror with the option trunkline, which copies them and can switch over",
			"%s reads a Trunkline with the option %s, which leaves out users, schedules and queue groups", m.Name, m.Protocol)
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

// roles reports an incomplete switchover or two primaries, and then returns false.
func (d *Report) roles(m *answer.Mirror) (areSettled bool) {
	if m.Standby == nil || m.Standby.IsPartial {
		return true
	}
	const repeat = "unless it is still running, repeat trunkline mirror switchover at the cluster that is to become the primary"
	const orAbandon = repeat + ", or add --abandon"
	switch role, peer := switchover.Role(m.Standby.Role), switchover.Role(m.Standby.PeerRole); {
	case role == switchover.Fenced && peer == switchover.Primary:
		d.Fail("mirrors", "run trunkline mirror switchover at the other cluster, which makes this cluster its standby",
			"%s: the other cluster was promoted, so this cluster refuses writes", m.Name)
	case role == switchover.Fenced:
		d.Fail("mirrors", orAbandon, "%s: a switchover has fenced this cluster, so it refuses writes", m.Name)
	case role == switchover.Standby && peer == switchover.Fenced:
		d.Fail("mirrors", orAbandon, "%s: a switchover has fenced the primary, so neither cluster accepts writes", m.Name)
	case role == switchover.Promoting:
		d.Fail("mirrors", repeat, "%s: a switchover is incomplete, so some copies may still be read-only", m.Name)
	case role == switchover.Rejoining, peer.HasFence():
		d.Warn("mirrors", repeat, "%s: a switchover is incomplete, because the former primary is not a standby yet", m.Name)
	case role == switchover.Primary && peer == switchover.Primary:
		d.Fail("mirrors", "run trunkline mirror switchover at the cluster that was promoted last, which fences the other cluster",
			"%s: both clusters are primaries, and accept writes", m.Name)
	default:
		return true
	}
	return false
}

// standbyFaults returns what would prevent a switchover, and the differences of a former primary.
func standbyFaults(m *answer.Mirror, details string) (faults []Fault) {
	s := m.Standby
	if s == nil {
		return nil
	}
	isChecked := m.Error == "" && m.CheckedSeconds >= 0 && len(s.Pending) == 0
	if isChecked && s.Role == string(switchover.Standby) && s.PeerRole == "" && !s.IsPartial {
		faults = append(faults, Fault{
			false, "its source has no mirror of this cluster, so no switchover is possible",
			"add a mirror with the option trunkline to the configuration of the primary",
		})
	}
	for _, obstacle := range s.Obstacles {
		faults = append(faults, Fault{false, "no switchover is possible: " + obstacle, details})
	}
	for _, d := range s.Differences {
		faults = append(faults, differenceFault(m, d.Topic))
	}
	return faults
}

// differenceFault describes a topic that a former primary had at a failover. That cluster may be the primary again.
func differenceFault(m *answer.Mirror, name string) Fault {
	topic := "topic " + words.Name(name)
	save := "save its records with the command that trunkline mirror info " + errcode.Quote(m.Name) + " shows, and delete the topic here"
	if !m.Keeps(name) {
		return Fault{false, topic + " differs from the new primary, and does not follow it", save + " to copy it again"}
	}
	if m.Standby.Role == string(switchover.Primary) {
		save += ", or activate it: trunkline mirror promote " + errcode.Quote(m.Name) + " " + errcode.Quote(name) + " --force"
	}
	return Fault{false, topic + " is inactive and not in backups, because the other cluster did not have it after a failover", save}
}

// keptAdvice returns what an operator can do with a kept copy.
func keptAdvice(m *answer.Mirror, name string) string {
	advice := "delete the copy with trunkline topic rm, or make it a topic of this cluster: trunkline mirror promote " + errcode.Quote(m.Name) +
		" " + errcode.Quote(name) + " --force"
	if m.Standby != nil && switchover.Role(m.Standby.Role).Follows() {
		advice += "; it then accepts writes in this standby, records only its own name, and keeps a topic of that name from being copied"
	}
	return advice
}

func topicFaults(m *answer.Mirror, details string) (faults []Fault) {
	for _, t := range m.Topics {
		topic := "topic " + words.Name(t.Name)
		switch {
		case m.Standby != nil && slices.ContainsFunc(m.Standby.Differences, func(d answer.Difference) bool { return d.Topic == t.Name }):
		case t.IsKept:
			faults = append(faults, Fault{false, topic + " has stopped: " + t.Error, keptAdvice(m, t.Name)})
		case t.State == answer.MirrorStopped && m.Standby != nil: // after a promotion, both clusters would accept its records
			faults = append(faults, Fault{false, topic + " has stopped: " + t.Error,
				"the copy may have records that the source lacks; save them with trunkline sub before you delete the copy"})
		case t.State == answer.MirrorStopped:
			faults = append(faults, Fault{false, topic + " has stopped: " + t.Error,
				"the copy may have records that the source lacks; save them and delete the copy to start again, or keep it: trunkline mirror promote " +
					errcode.Quote(m.Name) + " " + errcode.Quote(t.Name) + " --force"})
		case t.State == answer.MirrorRefused && m.Standby != nil: // the option topics would rule out a switchover
			faults = append(faults, Fault{false, topic + " is not copied: " + t.Error, "remove the cause, such as a local topic with its name or subjects"})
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
