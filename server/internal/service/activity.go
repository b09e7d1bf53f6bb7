package service

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/service/history"
)

// The calls that one broker makes at all others for a client.
var (
	callActivity    = call.New[call.NoArgs, answer.Activity](call.Service, "activity")
	callHistory     = call.New[historyArgs, history.Excerpt](call.Service, "history")
	callConnections = call.New[call.NoArgs, []answer.Connection](call.Service, "connections")
)

type historyArgs struct {
	Series string `json:"series,omitempty"`
}

func (s *Service) registerCalls() {
	s.opt.Broker.Peers().Calls().Register(
		callActivity.Handler(func(context.Context, call.NoArgs) (answer.Activity, error) { return s.activity(), nil }),
		callHistory.Handler(func(_ context.Context, a historyArgs) (history.Excerpt, error) { return s.history.Get(a.Series), nil }),
		callMirrors.Handler(func(ctx context.Context, a mirrorArgs) ([]mirrorProcess, error) { return s.ownMirrors(ctx, a), nil }),
		callProviders.Handler(func(ctx context.Context, _ call.NoArgs) (answer.BrokerProviders, error) {
			return s.probeProviders(ctx), nil
		}),
		callMonitoring.Handler(s.serveMonitoring),
		callApplyUsers.Handler(s.refreshUsers),
		callConnections.Handler(func(context.Context, call.NoArgs) ([]answer.Connection, error) { return s.opt.Connections(), nil }),
	)
}

// activity describes this broker.
func (s *Service) activity() answer.Activity {
	a := s.opt.Broker.Meter().Activity()
	if rates := s.rates.Load(); rates != nil {
		for name, t := range a.Topics {
			t.Rate = float64((*rates)[seriesOf(Topic(name))].Records)
			a.Topics[name] = t
		}
	}
	return a
}

// OwnActivity works like Activity for this broker alone. It waits for no other process.
func (m Monitor) OwnActivity() answer.Activity { return m.describableActivity(m.svc.activity()) }

// Activity describes the topics that the client may describe, and the brokers if it may describe the cluster. Topics
// that are not open may be missing. With an error it returns what the other brokers have answered.
func (m Monitor) Activity(ctx context.Context) (answer.Activity, *errcode.Error) {
	others, unanswered := broker.Survey(ctx, m.broker.Peers(), callActivity, call.NoArgs{})
	all := m.svc.activity()
	for _, a := range others {
		all.Brokers = append(all.Brokers, a.Brokers...)
		all.Replicas = append(all.Replicas, a.Replicas...)
		for name, t := range a.Topics {
			sum := all.Topics[name]
			all.Topics[name] = answer.TopicActivity{Records: sum.Records + t.Records, Bytes: sum.Bytes + t.Bytes, Rate: sum.Rate + t.Rate,
				WrittenRecords: sum.WrittenRecords + t.WrittenRecords, WrittenBytes: sum.WrittenBytes + t.WrittenBytes, IsEstimate: t.IsEstimate}
		}
	}
	slices.SortFunc(all.Brokers, func(a, b answer.BrokerActivity) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(all.Replicas, func(a, b answer.ReplicaLag) int { return cmp.Compare(b.Lag, a.Lag) })
	var err *errcode.Error
	if len(unanswered) > 0 {
		err = m.svc.errUnanswered(unanswered)
	}
	return m.describableActivity(all), err
}

func (m Monitor) describableActivity(a answer.Activity) answer.Activity {
	seesCluster := m.May(Describe, Cluster())
	maps.DeleteFunc(a.Topics, func(name string, _ answer.TopicActivity) bool { return m.isHidden(name) })
	a.Replicas = slices.DeleteFunc(a.Replicas, func(r answer.ReplicaLag) bool { return !seesCluster && m.isHidden(r.Topic) })
	if !seesCluster {
		a.Brokers = nil
	}
	return a
}

// listClients lists the clients of all brokers.
func (a clusterAdmin) listClients(ctx context.Context, _ request.ListClients) (answer.Connections, *errcode.Error) {
	lists, unanswered := broker.Survey(ctx, a.broker.Peers(), callConnections, call.NoArgs{})
	all := append(a.svc.opt.Connections(), slices.Concat(lists...)...)
	slices.SortFunc(all, func(x, y answer.Connection) int {
		return cmp.Or(cmp.Compare(x.Broker, y.Broker), cmp.Compare(x.ID, y.ID))
	})
	return answer.Connections{Connections: all, Unanswered: unanswered}, nil
}

// History returns the last hour of the cluster, a topic or a group, summed over all brokers.
func (m Monitor) History(ctx context.Context, on Resource) (answer.History, *errcode.Error) {
	if err := m.Authorize(Describe, on); err != nil {
		return answer.History{}, err
	}
	others, unanswered := broker.Survey(ctx, m.broker.Peers(), callHistory, historyArgs{Series: seriesOf(on)})
	h := history.Sum(m.svc.history.Get(seriesOf(on)), others)
	h.Incomplete = h.Incomplete || len(unanswered) > 0
	return h, nil
}

func seriesOf(on Resource) string {
	if on == Cluster() {
		return ""
	}
	return on.String()
}

// recordHistory adds a point at the end of each step, until ctx ends.
func (s *Service) recordHistory(ctx context.Context) {
	var before map[string]answer.TopicActivity
	var groups []answer.Group
	for last := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Until(time.Now().Add(time.Second).Truncate(history.Step).Add(history.Step))):
		}
		now := time.Now()
		topics := s.opt.Broker.Meter().Written()
		values := make(map[string]history.Value)
		total := history.Value{}
		for name, t := range topics {
			was := before[name]
			seconds := float32(now.Sub(last).Seconds())
			if t.WrittenRecords < was.WrittenRecords { // the topic was created again
				was = answer.TopicActivity{}
			}
			if t.WrittenRecords > was.WrittenRecords {
				v := history.Value{
					Records: float32(t.WrittenRecords-was.WrittenRecords) / seconds,
					Bytes:   float32(max(0, t.WrittenBytes-was.WrittenBytes)) / seconds,
				}
				values[seriesOf(Topic(name))], total.Records, total.Bytes = v, total.Records+v.Records, total.Bytes+v.Bytes
			}
		}
		groups = s.ownGroups(ctx, groups)
		for _, g := range groups {
			values[seriesOf(Group(g.Name))] = history.Value{Lag: g.Lag, LagUnknown: g.UnknownPartitions > 0}
			total.Lag += g.Lag
			total.LagUnknown = total.LagUnknown || g.UnknownPartitions > 0
		}
		values[seriesOf(Cluster())] = total
		s.history.Add(now, values)
		s.rates.Store(&values)
		before = topics
		last = now
	}
}

// ownGroups returns the groups that this broker runs, or the earlier list if they do not answer in time.
func (s *Service) ownGroups(ctx context.Context, earlier []answer.Group) []answer.Group {
	if s.opt.Groups == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, history.Step/2)
	defer cancel()
	if all, err := s.opt.Groups.ListOwn(ctx); err == nil {
		return all
	}
	return earlier
}

// errUnanswered explains why the numbers of some brokers are missing.
func (s *Service) errUnanswered(ids []int32) *errcode.Error {
	state, _ := s.opt.Broker.Peers().State()
	var reasons []string
	for _, id := range ids {
		reason := "is down"
		if slices.ContainsFunc(state.Members, func(m broker.Member) bool { return m.ID == id && m.Runs() }) {
			reason = "does not answer"
		}
		reasons = append(reasons, fmt.Sprint("broker ", id, " ", reason))
	}
	return errcode.New(errcode.StorageUnavailable, strings.Join(reasons, " and ")+", so the numbers are too low", "trunkline cluster info shows the brokers")
}
