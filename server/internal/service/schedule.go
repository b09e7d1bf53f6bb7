package service

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
)

// concernsSchedules reports whether a record has headers that would begin or end a schedule in a topic.
func concernsSchedules(t *broker.Topic, r *record.Record) bool {
	return t.Set.Stream.Config.Schedules && slices.ContainsFunc(r.Headers, schedule.IsHeader)
}

// checkSchedule checks such a record, whose subject must be set. A client may cancel a schedule if it could replace it.
func (c *Caller) checkSchedule(t *broker.Topic, r *record.Record, nowMS int64) *errcode.Error {
	h := schedule.Read(r)
	own := jetstream.Subject(r, t.Meta.Name)
	records := func(subject []byte) bool {
		return recordsSubject(t, subject) || bytes.Equal(subject, own) && isRenamed(t, own)
	}
	stream := schedule.Stream{AllowsTTLs: t.Set.Stream.Config.TTLs, Records: records}
	if jetstream.ReadStored(r, nil, jetstream.Allowed{TTLs: stream.AllowsTTLs}).TTL != jetstream.Never {
		stream.MaxAge = t.Set.MaxAge()
	}
	if err := h.Check(own, stream, time.UnixMilli(nowMS)); err != nil {
		return err
	}
	if h.IsSchedule() {
		if err := broker.ScheduleRefusal(c.svc.users.Load(), c.User(), t.Meta.Name, &h); err != nil {
			return c.refuse(err)
		}
	}
	if h.Ends() {
		return c.Authorize(Produce, Topic(string(h.Scheduler)))
	}
	return nil
}

// stampSchedule makes the client the author of a checked record, if that is a schedule.
func (c *Client) stampSchedule(t *broker.Topic, r *record.Record, nowMS int64) {
	if !t.Set.Stream.Config.Schedules {
		return
	}
	if h := schedule.Read(r); h.IsSchedule() {
		schedule.Stamp(r, cmp.Or(c.Reference(), access.Local), time.UnixMilli(nowMS))
	}
}

// markSchedulesChecked returns the conditions of a record for a stream with schedules. c may be nil. Ordinary records
// get the mark too, so that they share write groups with schedules.
func (p *placement) markSchedulesChecked(c *commitlog.Conditions) *commitlog.Conditions {
	if c == nil {
		p.conditions = commitlog.Conditions{Next: -1}
		c = &p.conditions
	}
	c.SchedulesChecked = true
	return c
}

// shieldImported renames such headers in a record from a bridge. The source stores the due messages itself, and its
// clients must not act with the rights of the bridge.
func shieldImported(t *broker.Topic, r *record.Record) {
	if !concernsSchedules(t, r) || !isOfBridge(r.Headers[len(r.Headers)-1].Key) {
		return
	}
	for i, h := range r.Headers {
		if schedule.IsHeader(h) {
			r.Headers[i].Key = append([]byte("Imported-"), h.Key...)
		}
	}
}

// isOfBridge reports whether a bridge ends its records or its dead letters with a header.
func isOfBridge(header []byte) bool {
	return string(header) == bridging.PathHeader || bytes.HasPrefix(header, []byte("Dead-Letter-"))
}

// exportAuthors prepares the authors of schedules for a backup.
func (s *Service) exportAuthors(state *backup.Schedules) {
	state.Cluster = s.ClusterID()
	for i, a := range state.Authors {
		state.Authors[i].Acting = s.users.Load().Export(a.Acting)
	}
}

// adoptAuthors passes the schedules of another cluster to the users that a restore keeps in place of their authors.
func (s *Service) adoptAuthors(state *backup.Schedules) {
	if state.Cluster == s.ClusterID() {
		return
	}
	for i, a := range state.Authors {
		state.Authors[i].Acting = s.users.Load().Adopt(a.Acting)
	}
}

func (a topicAdmin) listSchedules(ctx context.Context, r request.ListSchedules) (none answer.Schedules, _ *errcode.Error) {
	t := a.svc.StreamTopic(r.Stream)
	if t == nil {
		return none, cmp.Or(a.Authorize(Consume, Topic(r.Stream)), request.UnknownTopic(r.Stream))
	}
	if err := a.AuthorizeFound(Consume, r.Stream, t); err != nil {
		return none, err
	}
	reply, err := askSchedules(ctx, t, commitlog.Question{Action: commitlog.AskSchedules, Offsets: []record.Offset{r.From}})
	if err != nil || reply.Schedules == nil {
		return none, cmp.Or(err, errcode.New(errcode.NotSupported, "the leader has sent no schedules", "run the same version on all brokers"))
	}
	users := a.svc.users.Load()
	for i, s := range reply.Schedules.Schedules {
		reply.Schedules.Schedules[i].Author = users.Resolve(s.Author)
	}
	return *reply.Schedules, nil
}

func (a topicAdmin) cancelSchedule(ctx context.Context, r request.CancelSchedule) (none answer.Cancellation, _ *errcode.Error) {
	if !a.MayCancel(r.Stream, r.Subject) {
		if err := a.Authorize(Produce, Topic(r.Subject)); err != nil {
			return none, err
		}
	}
	t := a.svc.StreamTopic(r.Stream)
	switch {
	case address.HasWildcard(r.Subject):
		return none, errcode.New(errcode.BadArgs, "a schedule has a subject without wildcards", "cancel each by itself, or purge the pattern from the stream")
	case t == nil, !recordsSubject(t, []byte(r.Subject)) && !a.May(Describe, Topic(t.Meta.Name)):
		return none, request.UnknownTopic(r.Stream)
	case t.Set.Mirror != "":
		return none, t.Set.CheckWritable(t.Meta.Name)
	}
	reply, err := askSchedules(ctx, t, commitlog.Question{Action: commitlog.AskCancel, Subject: []byte(r.Subject)})
	return answer.Cancellation{Subject: r.Subject, Cancelled: reply.Cancelled}, err
}

// askSchedules passes a question to the leader of a stream with schedules, which has one partition.
func askSchedules(ctx context.Context, t *broker.Topic, q commitlog.Question) (commitlog.Reply, *errcode.Error) {
	if !t.Set.Stream.Config.Schedules {
		return commitlog.Reply{}, errcode.New(errcode.NotSupported,
			fmt.Sprintf("%s is not a stream with allow_msg_schedules", t.Meta.Name), jetstream.EnableSchedules)
	}
	p, err := t.Partition(0)
	if err != nil {
		return commitlog.Reply{}, err
	}
	return p.Ask(ctx, q)
}
