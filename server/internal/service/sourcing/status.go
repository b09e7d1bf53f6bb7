package sourcing

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// Status describes one source. It travels between brokers as JSON.
type Status struct {
	Stream string         `json:"stream"`
	Source setting.Source `json:"source"`
	Lag    int64          `json:"lag"` // messages of the origin that the source has not read

	Error     string        `json:"error,omitempty"` // why it does not copy
	Waited    time.Duration `json:"waited,omitempty"`
	IsFull    bool          `json:"full,omitempty"`    // the stream has no room, which is the error
	IsRunning bool          `json:"running,omitempty"` // false: it is inactive, or has not started yet

	Missed  int64  `json:"missed,omitempty"` // see bridging.Source
	Rewinds int64  `json:"rewinds,omitempty"`
	Gap     string `json:"gap,omitempty"` // describes the last of these events, for gapShown
}

const (
	// gapShown is how long a gap is reported as a problem. The numbers stay.
	gapShown = 24 * time.Hour
	// stallShown is how long a source waits before that is a problem. A failover usually takes less time.
	stallShown = 3 * time.Second
	// refreshTime limits the wait for the leaders of origins, and is below the time limit of a call.
	refreshTime = 500 * time.Millisecond
)

type statusArgs struct {
	TopicID string `json:"topic_id"`
}

var callStatus = call.New[statusArgs, []Status](call.Service, "sources")

// Status describes the sources of a stream, whichever broker leads it.
func (r *Runner) Status(ctx context.Context, t *broker.Topic) []Status {
	leader, inCluster := t.Leader(0)
	if !inCluster || leader == r.broker.ID() || inactive(t) != nil {
		return r.refreshed(ctx, t)
	}
	all, err := broker.AskBroker(ctx, r.broker.Peers(), callStatus, leader, statusArgs{t.Meta.ID})
	if err == nil {
		return all
	}
	all = r.describe(t)
	for i := range all {
		all[i].Error = "the state of the source is unknown, because the stream's leader does not respond"
	}
	return all
}

func (r *Runner) ownStatus(ctx context.Context, a statusArgs) ([]Status, error) {
	t := r.broker.Topics().ByID(a.TopicID)
	if t == nil {
		return nil, errReplaced
	}
	return r.refreshed(ctx, t), nil
}

// refreshed is describe with a lag that includes all messages that were acknowledged before the call.
func (r *Runner) refreshed(ctx context.Context, t *broker.Topic) []Status {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	failures := make(map[string]error)
	for _, s := range setting.ParseSources(t.Meta.Stream).Config.All {
		if origin := r.broker.Topics().LookupFolded(s.Name); origin != nil && inactive(t) == nil {
			failures[s.Name] = origin.RefreshAll(ctx)
		}
	}
	all := r.describe(t)
	for i := range all {
		if err := failures[all[i].Source.Name]; err != nil && all[i].Error == "" {
			all[i].Error = "the lag may be higher, because a leader of the origin does not respond"
		}
	}
	return all
}

// describe calls no other process.
func (r *Runner) describe(t *broker.Topic) (all []Status) {
	var running []*source
	r.mu.Lock()
	if s := r.streamOfLocked(t); s != nil {
		running = s.sources()
	}
	r.mu.Unlock()
	for _, config := range setting.ParseSources(t.Meta.Stream).Config.All {
		status := Status{Stream: t.Meta.Name, Source: config}
		status.addGaps(t.Meta.Bridging.Flows)
		origin := r.broker.Topics().LookupFolded(config.Name)
		if origin != nil && origin.Set.IsKept { // no source reads it
			origin = nil
		}
		var next []record.Offset
		var worst trouble
		if i := slices.IndexFunc(running, func(s *source) bool { return s.key == config.Key() }); i >= 0 {
			next, worst = running[i].progress(origin)
			status.IsRunning = true
		}
		switch {
		case inactive(t) != nil:
			worst = trouble{inactive(t), time.Now()}
		case origin == nil && worst.err == nil:
			worst = trouble{errNoOrigin(&config), time.Now()}
		case origin != nil:
			status.Lag = lagOf(origin, next)
			if err := SizeRefusal(r.broker.Topics(), []setting.Source{config}); err != nil { // the origin has grown
				worst = trouble{err, time.Now().Add(-stallShown)}
			}
		}
		status.setTrouble(worst)
		all = append(all, status)
	}
	return all
}

func (s *Status) setTrouble(t trouble) {
	if t.err != nil {
		s.Error = t.err.Text()
		s.Waited = time.Since(t.since)
		s.IsFull = isFull(t.err)
	}
}

func (s *Status) addGaps(flows []bridging.Flow) {
	prefix := bridging.SourcePrefix(s.Source.Key())
	newest := time.Now().Add(-gapShown).UnixMilli()
	for _, f := range flows {
		id, isOwn := strings.CutPrefix(f.Name, prefix)
		if !isOwn || f.Source == nil {
			continue
		}
		s.Missed += f.Source.Missed
		s.Rewinds += f.Source.Rewinds
		if gap := f.Source.Gap; gap.Milli > newest {
			newest = gap.Milli
			s.Gap = describeGap(s.Source.Name+"/"+id, gap)
		}
	}
	if s.Gap != "" && s.Missed > 0 {
		s.Gap += fmt.Sprintf("; it has missed %d offsets in total", s.Missed)
	}
}

func describeGap(origin string, gap bridging.Gap) string {
	what := "were deleted before the source copied them"
	if gap.IsRewind {
		what = "were lost in a restore or a failure after the source had read them, and it copies the messages that take their place"
	}
	return fmt.Sprintf("gap at %s: the offsets %d to %d of %s %s", time.UnixMilli(gap.Milli).UTC().Format(time.RFC3339), gap.From, gap.To-1, origin, what)
}

// progress returns the next offsets by partition, and the oldest failure.
func (s *source) progress(origin *broker.Topic) (next []record.Offset, worst trouble) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case origin == nil:
		return nil, s.trouble
	case s.origin == nil || s.origin.Meta.ID != origin.Meta.ID: // the source is about to notice the topic
		return nil, trouble{}
	}
	for _, c := range s.copiers {
		next = append(next, record.Offset(c.next.Load()))
		isWorse := c.trouble.err != nil && c.trouble.err != errReplaced && (worst.err == nil || c.trouble.since.Before(worst.since))
		if isWorse {
			worst = c.trouble
		}
	}
	return next, worst
}

// lagOf counts all messages of the partitions whose position is not known yet.
func lagOf(origin *broker.Topic, next []record.Offset) (lag int64) {
	for id := range partition.ID(origin.Meta.Partitions) {
		p, _ := origin.Open(id)
		if p == nil {
			continue
		}
		from := p.Log().LogStart()
		if int(id) < len(next) {
			from = max(from, next[id])
		}
		bound := p.ReadBound()
		if from < bound {
			lag += p.Removed().Live(from, bound)
		}
		lag += int64(max(p.HighWatermark()-max(from, bound), 0)) // an open transaction delays these records
	}
	return lag
}

// Own describes the sources that this broker runs. It calls no other process.
func (r *Runner) Own() (all []Status) {
	r.mu.Lock()
	streams := slices.Collect(maps.Values(r.streams))
	r.mu.Unlock()
	for _, s := range streams {
		if s.sources() != nil {
			all = append(all, r.describe(s.topic.Current())...)
		}
	}
	slices.SortStableFunc(all, func(a, b Status) int { return cmp.Compare(a.Stream, b.Stream) })
	return all
}

// Report adds the problems of these sources.
func (r *Runner) Report(to *broker.Reported) {
	for _, s := range r.Own() {
		name := fmt.Sprintf("the source %s of stream %s", s.Source.Name, s.Stream)
		if s.Gap != "" {
			to.Sources.Gaps = append(to.Sources.Gaps, name+" has a "+s.Gap)
		}
		switch {
		case s.Waited < stallShown:
		case s.IsFull:
			to.Sources.Full = append(to.Sources.Full, name+" waits for room in the stream")
		default:
			to.Sources.Stalled = append(to.Sources.Stalled, name+" waits: "+errcode.Clean(s.Error))
		}
	}
}
