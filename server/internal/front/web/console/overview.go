package console

import (
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// topMax is the length of the overview's lists.
const topMax = 6

// overview shows each part that is available, and the errors of the others.
func (v *visit) overview() *errcode.Error {
	topics, activityErr := v.topicRows()
	var sum answer.TopicActivity
	for _, t := range topics {
		sum.Records, sum.Bytes = sum.Records+t.Records, sum.Bytes+t.Bytes
		sum.IsEstimate = sum.IsEstimate || t.IsEstimate
	}
	sortDown(topics, func(t topicRow) int64 { return t.Bytes })
	sortDown(topics, func(t topicRow) float64 { return t.Rate })
	groups, groupsErr := ask(v, request.ListGroups{})
	sortDown(groups.Groups, func(g answer.Group) int64 { return g.Lag })
	var cluster answer.Cluster
	var drawn charts
	if v.client.May(service.Describe, service.Cluster()) {
		cluster, _ = ask(v, request.ClusterInfo{}) // the findings have the error
		drawn = v.charts(service.Cluster(), recordSeries, byteSeries, lagSeries)
	}
	return v.show(data{
		"Cluster": cluster, "Running": running(cluster), "Charts": drawn,
		"Topics": len(topics), "Sum": sum, "Busiest": topics[:min(topMax, len(topics))], "ActivityErr": activityErr,
		"Groups": len(groups.Groups), "Lagging": groups.Groups[:min(topMax, len(groups.Groups))], "GroupsErr": groupsErr,
	})
}

type finding struct {
	answer.Finding
	Link string // to the page with the details; may be empty
}

// checkPages has the page for the findings of a check.
var checkPages = map[string]string{
	"cluster": "/brokers", "plugins": "/plugins", "bridges": "/bridges",
	"mirrors": "/mirrors", "topics": "/topics", "groups": "/groups",
}

// findings shows the worst first. The parameter problems limits them to those for the overview.
func (v *visit) findings() *errcode.Error {
	var all []finding
	forbidden := 0
	seesCluster := offers{v.client}.SeeCluster()
	for _, f := range v.client.Monitor().Doctor(v.r.Context()) {
		page := checkPages[f.Check]
		if !seesCluster && slices.ContainsFunc(sections, func(s section) bool { return s.Path == page && s.ofCluster }) {
			page = ""
		}
		if f.Check == "groups" || f.Transaction != nil {
			f.What = unescapeNames(f.What)
		}
		switch {
		case f.IsForbidden:
			forbidden++
		case f.State == answer.FindingOK && v.r.Form.Has("problems"):
		case f.State == answer.FindingOK:
			all = append(all, finding{f, ""})
		case f.Transaction != nil:
			all = append(all, finding{f, transactionPath(f.Transaction.ID)})
		case f.Group != "":
			all = append(all, finding{f, groupPath(f.Group)})
		default:
			all = append(all, finding{f, page})
		}
	}
	severity := []string{answer.FindingOK, answer.FindingNote, answer.FindingWarn, answer.FindingFail}
	sortDown(all, func(f finding) int { return slices.Index(severity, f.State) })
	shown := len(all)
	if v.r.Form.Has("problems") {
		shown = min(shown, topMax)
	}
	return v.show(data{"Findings": all[:shown], "More": len(all) - shown, "IsPartial": forbidden > 0})
}
