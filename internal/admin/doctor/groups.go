package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// A group is behind if its oldest record has waited for lagSecondsMax. Such groups are looked at again after lagPause.
// Consumers commit every second by default.
const (
	lagSecondsMax = 10
	lagPause      = 3 * time.Second
)

// givenUpWarning is how long a group without dead letters causes a warning after it has given up a record. Nothing can
// be redriven, so only time can end that warning.
const givenUpWarning = 24 * time.Hour

// expires reports whether a group without members is deleted within an hour, such as those of ordered JetStream
// consumers.
func (d *Report) expires(ctx context.Context, group string) bool {
	info, err := ask(ctx, d.source, request.GroupInfo{Name: group})
	if err != nil {
		return false
	}
	after, err := address.ParseDuration(info.Settings["inactive_threshold"])
	return err == nil && after > 0 && after <= time.Hour
}

// groups looks for consumer groups that fall behind or have lost records.
func (d *Report) groups(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 10*Patience)
	defer cancel()
	list, err := ask(ctx, d.source, request.ListGroups{})
	if err != nil {
		d.Fail("groups", fixRetry, "list groups: %v", err)
		return
	}
	lagOf := func(name string) *answer.Lag {
		lag, failure := ask(ctx, d.source, request.GroupLag{Name: name})
		if failure != nil && !d.isForbidden("groups", failure) && !isNotFound(failure) { // else it was deleted meanwhile
			err = fmt.Errorf("lag of group %s: %w", name, failure)
		}
		return lag
	}
	members := 0
	var behind []*answer.Lag
	for _, g := range list.Groups {
		members = members + g.Members
		d.group = g.Name
		name := g.Name
		g.Name = group.Display(name)
		if g.Damage != "" {
			fix := "note its offsets with trunkline group lag " + errcode.Quote(g.Name) + ", delete it with trunkline group rm " + errcode.Quote(g.Name) +
				", and create it again"
			d.Fail("groups", fix+"; on an interest stream, first create a consumer with another name, which keeps the messages, and add --force",
				"%s is not served, because its stored settings cannot be read: %s", g.Name, g.Damage)
			continue
		}
		if g.Members == 0 && len(d.copies) > 0 && d.readsOnlyCopies(lagOf(name)) { // its members are at the source
			continue
		}
		if g.UnknownPartitions > 0 {
			d.unknownLag(ctx, lagOf(name))
		}
		d.losses(ctx, &g)
		if g.Lag == 0 {
			continue
		}
		if g.Members == 0 {
			if strings.HasPrefix(g.Name, BridgeGroupPrefix) || d.expires(ctx, d.group) { // the check of bridges covers theirs
				continue
			}
			d.Note("groups", "start its consumers; or, if nobody needs it, trunkline group rm "+errcode.Quote(g.Name),
				"%s has no members and a lag of %s", g.Name, words.Records(g.Lag))
			continue
		}
		if lag := lagOf(name); lag != nil && lag.LagSeconds > lagSecondsMax {
			behind = append(behind, lag)
		}
	}
	if len(behind) > 0 {
		_ = backoff.Sleep(ctx, lagPause) // the next requests fail if ctx has ended
	}
	for _, before := range behind {
		if lag := lagOf(before.Name); lag != nil {
			info, _ := ask(ctx, d.source, request.GroupInfo{Name: lag.Name}) // without it, members have only ids
			d.group = lag.Name
			lag.Name = group.Display(lag.Name)
			d.compareLag(before, lag, info)
		}
	}
	d.group = ""
	if err != nil {
		d.Fail("groups", fixRetry, "%v", err)
		return
	}
	d.OK("groups", "%d with %d members", len(list.Groups), members)
}

// isUnchecked reports a failed request, unless its subject was deleted meanwhile. It returns false if err is nil.
func (d *Report) isUnchecked(check, what string, err error) bool {
	if err != nil && !isNotFound(err) && !isNotSupported(err) && !d.isForbidden(check, err) {
		d.Warn(check, fixRetry, "not checked: %s: %v", what, err)
	}
	return err != nil
}

// losses reports the records that a group has not processed and does not deliver again.
func (d *Report) losses(ctx context.Context, g *answer.Group) {
	if g.Skipped > 0 && (g.Members > 0 || !d.expires(ctx, d.group)) {
		d.Warn("groups", "trunkline group lag "+errcode.Quote(g.Name)+
			" shows where; raise the retention of that topic, or start more members. A seek resets the count",
			"%s has skipped %s, deleted before it read them", g.Name, words.Records(g.Skipped))
	}
	if g.LettersExpireEarly {
		d.Warn("groups", "raise retention.time of the topic that trunkline group info "+errcode.Quote(g.Name)+" shows as dead_letter",
			"the dead letters of %s have a shorter retention than their source, and its owner may not alter their topic", g.Name)
	}
	if g.GivenUp == 0 && (g.Lag == 0 || !strings.Contains(g.Name, ":")) {
		return
	}
	info, err := ask(ctx, d.source, request.GroupInfo{Name: d.group})
	if d.isUnchecked("groups", "describe group "+g.Name, err) || info.Records == nil {
		return
	}
	if until := info.Records.PausedUntil; !until.IsZero() {
		d.Note("groups", "resume it with a NATS client: nats consumer resume", "%s is paused until %s", g.Name, until.Format(time.RFC3339))
	}
	switch topic := info.Settings["dead_letter"]; {
	case strings.Contains(info.Records.DeadLetterError, "lacks the permission"):
		d.Warn("groups", "give its owner the permission, or become the owner: trunkline group alter "+errcode.Quote(g.Name)+
			" --set "+errcode.Quote("dead_letter="+topic),
			"%s cannot store dead letters: %s", g.Name, info.Records.DeadLetterError)
	case info.Records.DeadLetterError != "":
		d.Warn("groups", "see trunkline topic info "+errcode.Quote(topic)+"; the failed records wait meanwhile",
			"%s cannot store dead letters: %s", g.Name, info.Records.DeadLetterError)
	case g.GivenUp == 0:
	case topic == "":
		report := d.Warn
		if time.Since(info.Records.LastGivenUp) > givenUpWarning {
			report = d.Note
		}
		report("groups", "the server's log has their offsets; to keep future failed records: trunkline group alter "+errcode.Quote(g.Name)+
			" --set dead_letter=TOPIC",
			"%s has given up on %s, and stores no dead letters", g.Name, words.Records(g.GivenUp))
	default:
		left, err := ask(ctx, d.source, request.Redrive{Name: d.group, DryRun: true})
		if !d.isForbidden("groups", err) && (err != nil || left.Records+left.Deleted > 0) {
			d.Warn("groups", "read them with trunkline sub "+errcode.Quote(topic)+
				"@earliest --exit; correct the cause; then trunkline group redrive "+errcode.Quote(g.Name),
				"%s has given up on %s; dead letters wait in %s", g.Name, words.Records(g.GivenUp), topic)
		}
	}
}

// describeMember returns the id of a member with its address and name, and its idleClause.
func describeMember(id string, info *answer.GroupInfo) (who, idle string) {
	if info != nil {
		for _, m := range info.MemberList {
			if m.ID == id && m.Address != "" {
				return fmt.Sprintf("%s (address %s, client %s)", id, m.Address, words.Name(m.ClientName)), idleClause(m.IdleSeconds)
			}
		}
	}
	return id, idleClause(lagPause.Seconds())
}

// idleClause returns for how long a member has committed nothing, or "" if that is unknown.
func idleClause(seconds float64) string {
	if seconds == 0 {
		return ""
	}
	return " for " + words.Age(seconds)
}

// unknownLag reports the partitions whose lag is unknown, one for each cause and member. lag may be nil.
func (d *Report) unknownLag(ctx context.Context, lag *answer.Lag) {
	if lag == nil {
		return
	}
	name := group.Display(lag.Name)
	if i := slices.IndexFunc(lag.Partitions, func(p answer.PartitionLag) bool { return p.Lag < 0 && p.Error != "" }); i >= 0 {
		p := lag.Partitions[i]
		d.Warn("groups", "trunkline topic info "+errcode.Quote(p.Topic)+" shows why", "the lag of %s is unknown, because %s/%d is not available",
			name, p.Topic, p.Partition)
	}
	info, err := ask(ctx, d.source, request.GroupInfo{Name: lag.Name})
	if d.isUnchecked("groups", "describe group "+name, err) {
		return
	}
	for _, m := range info.MemberList {
		i := slices.IndexFunc(lag.Partitions, func(p answer.PartitionLag) bool { return p.Member == m.ID && p.Lag < 0 && p.Error == "" })
		if i < 0 {
			continue
		}
		report := d.Note
		if m.IdleSeconds == 0 || m.IdleSeconds > lagSecondsMax {
			report = d.Warn
		}
		who, _ := describeMember(m.ID, info)
		report("groups", "see whether that program is stuck; it may also have begun at the end, or keep its offsets elsewhere",
			"member %s of %s has no commit yet in %s/%d, which has records; its lag is unknown",
			who, name, lag.Partitions[i].Topic, lag.Partitions[i].Partition)
	}
}

// unread reports the topics that add to the lag of a group although no member reads them.
func (d *Report) unread(now *answer.Lag, info *answer.GroupInfo) {
	checked := make(map[string]bool)
	for _, p := range now.Partitions {
		if p.Lag == 0 || checked[p.Topic] {
			continue
		}
		checked[p.Topic] = true
		reads := func(m answer.MemberInfo) bool {
			return slices.ContainsFunc(m.Topics, func(pattern string) bool { return address.Match(pattern, p.Topic) })
		}
		if !slices.ContainsFunc(info.MemberList, reads) {
			d.Warn("groups", "start a member for it; or, if the group is done with it, trunkline group rm "+errcode.Quote(now.Name)+
				" --topic "+errcode.Quote(p.Topic),
				"%s has a lag in %s, which no member reads", now.Name, p.Topic)
		}
	}
}

// compareLag reports members that did not read between two looks at their group, or else that the lag has grown. info
// may be nil.
func (d *Report) compareLag(before, now *answer.Lag, info *answer.GroupInfo) {
	found := len(d.findings)
	if info != nil && info.Kafka != nil && info.Kafka.RebalanceSeconds > lagSecondsMax {
		d.Warn("groups", "trunkline group info "+errcode.Quote(now.Name)+
			" shows the members; one that does not poll holds up the others for its max.poll.interval.ms",
			"%s has been rebalancing for %s", now.Name, words.Age(info.Kafka.RebalanceSeconds))
		return
	}
	if info != nil {
		d.unread(now, info)
	}
	for _, m := range now.MemberList {
		if who, idle := describeMember(m.ID, info); m.Address != "" && m.InFlight > 0 && m.IdleSeconds > lagSecondsMax {
			d.Warn("groups", "see whether that program is stuck; if it exits, other members get its records",
				"member %s of %s has acknowledged nothing%s, and has %s in flight", who, now.Name, idle, words.Records(int64(m.InFlight)))
		}
	}
	type place struct {
		topic     string
		partition partition.ID
	}
	old := make(map[place]answer.PartitionLag)
	for _, p := range before.Partitions {
		old[place{p.Topic, p.Partition}] = p
	}
	idle := make(map[string][]string) // partitions by member
	for _, p := range now.Partitions {
		was := old[place{p.Topic, p.Partition}]
		if p.Member != "" && p.Member == was.Member && p.Offset == was.Offset && p.Lag > 0 && p.LagSeconds > lagSecondsMax {
			idle[p.Member] = append(idle[p.Member], fmt.Sprintf("%s/%d", p.Topic, p.Partition))
		}
	}
	for _, member := range slices.Sorted(maps.Keys(idle)) {
		where := idle[member][0]
		if n := len(idle[member]); n > 1 {
			where += fmt.Sprintf(" and %d more", n-1)
		}
		who, since := describeMember(member, info)
		d.Warn("groups", "see whether that program is stuck; if it exits, other members get its partitions",
			"member %s of %s has committed nothing%s, although records wait in %s", who, now.Name, since, where)
	}
	if len(d.findings) == found && now.Lag > before.Lag {
		d.Warn("groups", "start more members, up to one per partition; trunkline group lag "+errcode.Quote(now.Name)+" --watch shows the lag",
			"%s falls behind: its lag has grown from %s to %s in %v", now.Name, humanize.Comma(before.Lag), words.Records(now.Lag), lagPause)
	}
}
