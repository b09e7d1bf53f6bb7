package text

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// showWidth is the width of a terminal, in characters.
const showWidth = 80

// handleShow answers SHOW with tables, after this connection's earlier requests have their outcome.
func (c *conn) handleShow(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	var text bytes.Buffer
	r, err := command.ParseShow(cmd)
	if err == nil {
		v := view{request: r, client: c.client, version: c.srv.opt.Identity.Version, out: table.Printer{Out: &text, Width: showWidth}}
		err = v.show(c.ctx)
	}
	if err != nil {
		c.fail(cmd, errcode.Wrap(err.Code, err.Err, words.Visible(err.What), words.Visible(err.Hint)))
		return
	}
	c.box.Answer(func(dst []byte) []byte { return line.AppendData(dst, text.Bytes()) })
}

// view collects and prints the data for one SHOW. It sends requests with service.Do, which returns the response of
// another broker as a value, whereas the connection's relay would pass its JSON on to the client.
type view struct {
	request command.Show
	client  *service.Client
	version string // the version of this server
	out     table.Printer
}

func (v view) show(ctx context.Context) *errcode.Error {
	switch v.request.View {
	case "topics":
		return v.topics(ctx)
	case "topic":
		return v.topic(ctx)
	case "groups":
		all, err := service.Do(ctx, v.client, request.ListGroups{})
		showList(v, all.Groups, func(g answer.Group) []string { return []string{g.Name, group.Display(g.Name)} }, v.out.Groups)
		return err
	case "group":
		return v.group(ctx)
	case "cluster":
		return v.cluster(ctx)
	case "plugins":
		all, err := service.Do(ctx, v.client, request.ListPlugins{Broker: request.AnyBroker})
		showList(v, all.Plugins, func(p answer.Plugin) []string { return []string{p.Kind + "/" + p.Name} }, v.out.Plugins)
		return err
	case "bridges":
		all, err := service.Do(ctx, v.client, request.ListBridges{})
		showList(v, all.Bridges, func(b answer.Bridge) []string { return []string{b.Name} }, v.out.Bridges)
		return err
	case "clients":
		return v.clients(ctx)
	}
	v.problems(ctx)
	return nil
}

// showList renders the requested page of the rows whose texts match the filter.
func showList[R any](v view, all []R, texts func(R) []string, render func([]R)) {
	all = slices.DeleteFunc(slices.Clone(all), func(row R) bool { return !v.request.Matches(texts(row)...) })
	rows, note := command.ShowPage(v.request, v.request.View, all)
	if len(rows) > 0 {
		render(rows)
	}
	v.note(note)
}

// note prints a line, unless it is empty.
func (v view) note(text string) {
	if text != "" {
		v.out.Linef("%s", text)
	}
}

// topics describes only the topics on the page, because a description opens partitions and asks their leaders.
func (v view) topics(ctx context.Context) (err *errcode.Error) {
	showList(v, v.client.TopicNames(), func(name string) []string { return []string{name} }, func(names []string) {
		var page answer.Topics
		page, err = service.Do(ctx, v.client, request.ListTopics{Names: names})
		v.out.Topics(page.Topics)
		if slices.ContainsFunc(page.Topics, func(t answer.Topic) bool { return table.CountOffline(&t) > 0 }) {
			v.note("the records and sizes of offline partitions are missing or old")
		}
	})
	return err
}

func (v view) topic(ctx context.Context) *errcode.Error {
	t, err := service.Do(ctx, v.client, request.TopicInfo{Name: v.request.Word})
	if err != nil && err.Code == errcode.UnknownTopic {
		return v.request.Missing(err, v.client.TopicNames())
	}
	if err != nil {
		return err
	}
	notes := table.TierNotes(&t)
	if at := slices.IndexFunc(t.Partitions, func(p answer.Partition) bool { return p.Error != "" }); at >= 0 {
		notes = append(notes, fmt.Sprintf("%s/%d is unavailable: %s", t.Name, at, t.Partitions[at].Reason))
	}
	var more string
	t.Partitions, more = command.ShowPage(v.request, "partitions", t.Partitions)
	if v.request.Page > 1 {
		t.Settings = nil
	}
	if len(t.Partitions) > 0 {
		v.out.Topic(&t)
	}
	for _, note := range notes {
		v.note(command.TypedAdvice(note))
	}
	v.note(more)
	return nil
}

func (v view) group(ctx context.Context) *errcode.Error {
	name := request.GroupName(v.request.Word, false)
	info, err := service.Do(ctx, v.client, request.GroupInfo{Name: name})
	if err != nil && err.Code == errcode.UnknownGroup {
		all, _ := service.Do(ctx, v.client, request.ListGroups{}) // the error is useful without a suggestion
		var names []string
		for _, g := range all.Groups {
			names = append(names, group.Display(g.Name))
		}
		return v.request.Missing(err, names)
	}
	if err != nil {
		return err
	}
	var moreMembers string
	info.MemberList, moreMembers = command.ShowPage(v.request, "members", info.MemberList)
	if len(info.MemberList) == 0 { // the totals count the members, and the partitions may have more pages
		moreMembers = ""
	}
	if v.request.Page > 1 {
		info.Settings = nil
	}
	lag, err := service.Do(ctx, v.client, request.GroupLag{Name: name})
	if err != nil {
		v.out.Group(&info, nil)
		v.note(moreMembers)
		v.note("the partitions are unavailable: " + err.Text())
		return nil
	}
	v.out.Group(&info, &lag)
	v.note(moreMembers)
	var more string
	lag.Partitions, more = command.ShowPage(v.request, "partitions", lag.Partitions)
	v.out.PartitionLags(&lag)
	v.note(more)
	return nil
}

func (v view) cluster(ctx context.Context) *errcode.Error {
	info, err := service.Do(ctx, v.client, request.ClusterInfo{})
	if err != nil {
		return err
	}
	if info.Level == 0 && len(info.Brokers) == 1 { // a standalone server reports its version only in INFO
		info.Brokers[0].Version = v.version
	}
	var text strings.Builder
	table.Printer{Out: &text, Width: showWidth}.Cluster(&info, "CLUSTER INFO")
	fmt.Fprint(v.out.Out, command.TypedAdvice(text.String()))
	return nil
}

func (v view) clients(ctx context.Context) *errcode.Error {
	all, err := service.Do(ctx, v.client, request.ListClients{})
	if len(all.Unanswered) > 0 {
		v.note("the clients of these brokers are missing, because they are down or slow: " + words.Brokers(all.Unanswered))
	}
	texts := func(c answer.Connection) []string { return []string{c.Address, c.User, c.Identity, c.Name} }
	showList(v, all.Connections, texts, func(rows []answer.Connection) { v.out.Clients(rows, time.Now()) })
	return err
}

// problems prints the findings of doctor that need attention, the errors first.
func (v view) problems(ctx context.Context) {
	findings := v.client.Monitor().Doctor(ctx)
	var all []answer.Finding
	for _, state := range []string{answer.FindingFail, answer.FindingWarn, answer.FindingNote} {
		for _, f := range findings {
			if f.State == state {
				f.Fix = command.TypedAdvice(f.Fix)
				all = append(all, f)
			}
		}
	}
	texts := func(f answer.Finding) []string { return []string{f.State, f.Check, f.What} }
	showList(v, all, texts, func(rows []answer.Finding) { v.out.Findings(rows, func(_, label string) string { return label }) })
}
