package console

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

const (
	// behindSeconds is the age of a waiting record from which its group counts as behind, as in doctor.
	behindSeconds = 10
	// agesTime bounds the requests for the age of the lag on one page of groups.
	agesTime = 2 * time.Second
)

func groupState(members, unknownPartitions int, lagSeconds float64) string {
	switch {
	case members == 0:
		return "no members"
	case lagSeconds > behindSeconds:
		return "behind"
	case lagSeconds < 0 || unknownPartitions > 0:
		return "lag unknown"
	}
	return "active"
}

// lagCount formats a lag that lacks some partitions.
func lagCount(lag int64, unknownPartitions int) string {
	switch {
	case unknownPartitions == 0:
		return count(lag)
	case lag == 0:
		return "unknown"
	}
	return "at least " + count(lag)
}

type groupRow struct {
	answer.Group
	State   string
	Seconds float64 // age of the oldest waiting record; negative: unknown
}

func (v *visit) groups() *errcode.Error {
	all, err := ask(v, request.ListGroups{})
	if err != nil {
		return err
	}
	l := paginate(v.r.Form, all.Groups, func(g answer.Group) string { return groupName(g.Name) + " " + group.ToKafka(g.Name) + " " + g.Name },
		orders[answer.Group]{"lag": func(g answer.Group) float64 { return float64(g.Lag) }})
	ctx, cancel := context.WithTimeout(v.r.Context(), agesTime)
	defer cancel()
	var rows []groupRow
	for _, g := range l.Rows {
		age := 0.0
		if g.Lag > 0 || g.UnknownPartitions > 0 {
			age = -1
			if lag, err := service.Do(ctx, v.client, request.GroupLag{Name: g.Name}); err == nil {
				age = lag.LagSeconds
			}
		}
		rows = append(rows, groupRow{g, groupState(g.Members, g.UnknownPartitions, age), age})
	}
	return v.show(data{"List": l, "Rows": rows})
}

// ofGroup returns a page about the group in the URL. It refuses a user without the needed permissions.
func ofGroup(page func(*visit, answer.GroupInfo) *errcode.Error, needs ...service.Action) handler {
	return func(v *visit) *errcode.Error {
		g, err := ask(v, request.GroupInfo{Name: request.GroupName(v.r.PathValue("name"), false)})
		if err == nil {
			err = v.authorize(service.Group(g.Name), needs)
		}
		if err != nil {
			return err
		}
		v.set(data{"Title": groupName(g.Name), "Group": g, "Letters": g.Settings["dead_letter"]})
		return page(v, g)
	}
}

type member struct {
	answer.MemberInfo
	State             string
	Lag               int64 // of its partitions
	UnknownPartitions int
}

// members returns the members of a group, those with the most lag first. A member is stuck if records wait for it, and
// it has not committed or acknowledged any for a while.
func members(g answer.GroupInfo, lag answer.Lag) (all []member) {
	for _, info := range g.MemberList {
		m, waited := member{MemberInfo: info, State: "active"}, 0.0
		for _, p := range lag.Partitions {
			if p.Member == m.ID && p.Lag < 0 {
				m.UnknownPartitions++
			} else if p.Member == m.ID {
				m.Lag, waited = m.Lag+max(0, p.Lag), max(waited, p.LagSeconds)
			} else if p.Member == "" && m.InFlight > 0 {
				waited = max(waited, p.LagSeconds)
			}
		}
		switch {
		case !m.Connected:
			m.State = "absent"
		case waited > behindSeconds && m.IdleSeconds > behindSeconds:
			m.State = "stuck"
		case waited > behindSeconds && m.IdleSeconds == 0: // unknown after a failover
			m.State = "behind"
		case m.UnknownPartitions > 0:
			m.State = "lag unknown"
		}
		all = append(all, m)
	}
	sortDown(all, func(m member) int64 { return cmp.Or(m.Lag, int64(m.InFlight)) })
	return all
}

func (v *visit) group(g answer.GroupInfo) *errcode.Error {
	lag, err := ask(v, request.GroupLag{Name: g.Name})
	if err != nil {
		return err
	}
	sortDown(lag.Partitions, func(p answer.PartitionLag) int64 { return p.Lag })
	delays, offsets := words.GroupDelays(lag.Partitions)
	v.warnOfDelays(delays)
	v.set(data{"DelayedOffsets": offsets})
	drawn := v.charts(service.Group(g.Name), lagSeries)
	return v.show(data{
		"State": groupState(g.Members, g.UnknownPartitions, lag.LagSeconds), "Lag": lag,
		"Members": members(g, lag), "Charts": drawn, "Trend": trend(drawn.points),
		"List": paginate(v.r.Form, lag.Partitions, nil, nil),
	})
}

func (v *visit) groupSettings(answer.GroupInfo) *errcode.Error { return v.show(nil) }

// queuePattern returns the topics that a queue group or a JetStream consumer reads.
func queuePattern(g answer.GroupInfo) (_ string, isQueue bool) {
	pattern, _, isScoped := strings.Cut(g.Name, ":")
	return pattern, isScoped && g.Records != nil
}

func (v *visit) deleteGroup(g answer.GroupInfo) *errcode.Error {
	var err *errcode.Error
	if v.isPost() {
		err = v.checkConfirmed("group", groupName(g.Name), g.ID)
		if err == nil {
			_, err = ask(v, request.DeleteGroup{Name: g.Name, Force: v.r.PostForm.Has("force")})
		}
		if err == nil {
			return v.finish(nil, "/groups?done=delete-group")
		}
	}
	isInUse := g.Members > 0 || g.HoldsRecords() || err != nil && err.Code == errcode.GroupActive
	return v.show(data{"Err": err, "IsInUse": isInUse, "Bridge": v.bridgeOf(g.Name)})
}

// bridgeOf returns the bridge that exports with a group, or "" if the user can see no such bridge.
func (v *visit) bridgeOf(group string) string {
	if !v.client.May(service.Describe, service.Cluster()) {
		return ""
	}
	all, _ := ask(v, request.ListBridges{}) // the page is useful without the warning
	for _, b := range all.Bridges {
		for _, flow := range b.Flows {
			if flow.Group == group {
				return b.Name
			}
		}
	}
	return ""
}
