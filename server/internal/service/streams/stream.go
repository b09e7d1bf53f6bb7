package streams

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// streamName returns the name of a topic as a stream, which has no dots.
func streamName(t *broker.Topic) string { return address.Fold(t.Meta.Name) }

// open returns the topic of a stream on which the client may act.
func (s *Service) open(c *service.Client, action service.Action, stream string) (*broker.Topic, *Fault) {
	t, fault := s.topic(stream)
	if t == nil {
		return nil, cmp.Or(faultOf(c.Authorize(action, service.Topic(stream))), fault)
	}
	if err := c.AuthorizeFound(action, stream, t); err != nil {
		return nil, faultOf(err)
	}
	return t, nil
}

// topic returns the topic of a stream. It also accepts the topic's own name.
func (s *Service) topic(stream string) (*broker.Topic, *Fault) {
	if t := s.role.opt.Service.StreamTopic(stream); t != nil {
		return t, nil
	}
	return nil, ErrNoStream
}

// StreamInfo describes a stream.
type StreamInfo struct {
	Config  StreamConfig `json:"config"`
	Created time.Time    `json:"created"`
	State   StreamState  `json:"state"`
	Sources []SourceInfo `json:"sources,omitempty"`
	Cluster *ClusterInfo `json:"cluster,omitempty"`
	Time    time.Time    `json:"ts"`
	Local   LocalState   `json:"-"`
}

// LocalState has the sums of the partitions of which this broker has a replica.
type LocalState struct {
	Partitions      int
	Messages, Bytes int64
}

// extent is the part of a partition that exists.
type extent struct {
	log         *commitlog.Partition
	start, end  record.Offset
	bytes       int64
	isRefreshed bool // the leader has confirmed it
}

// refreshTime limits how long an answer waits for other brokers.
const refreshTime = 3 * time.Second

// extents returns the open partitions of a topic. With a fault, some partitions are missing or their extents may be stale.
func extents(ctx context.Context, t *broker.Topic) (all []extent, _ *Fault) {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	var failure *errcode.Error
	if err := t.RefreshAll(ctx); err != nil {
		failure = errcode.From(err, errcode.StorageUnavailable)
	}
	for id := range partition.ID(t.Meta.Partitions) {
		p, err := t.Partition(id)
		if p != nil {
			stats := p.Log().Stats()
			all = append(all, extent{p, stats.LogStart, p.ReadBound(), stats.Bytes, failure == nil})
			err = p.Down()
		}
		failure = cmp.Or(failure, err)
	}
	if failure != nil {
		return all, offlineFault(failure)
	}
	return all, nil
}

// present returns all partitions of a topic with everything that was acknowledged before, or why one is not available.
func present(ctx context.Context, t *broker.Topic) (all []extent, _ *Fault) {
	for id := range partition.ID(t.Meta.Partitions) {
		p, err := t.Partition(id)
		if err == nil {
			err = p.Refresh(ctx)
		}
		if err != nil {
			return nil, faultOf(err)
		}
		all = append(all, extent{log: p, start: p.Log().LogStart(), end: p.ReadBound()})
	}
	return all, nil
}

// awaitLeader waits through a change of a partition's leader, for requests that must not use a stale high watermark.
func awaitLeader(ctx context.Context, p *commitlog.Partition) *Fault {
	if p.IsReplicated() {
		if err := p.Refresh(ctx); err != nil {
			return faultOf(err)
		}
	}
	return nil
}

// describe fails instead of reporting fewer messages or consumers than the stream has.
func (s *Service) describe(ctx context.Context, t *broker.Topic) (StreamInfo, *Fault) {
	s.applyLimits(ctx, t)
	info, fault := s.describeLogs(ctx, t)
	if fault != nil || !s.mayHaveGroups() {
		return info, fault
	}
	consumers, err := s.groups.CountConsumers(ctx, t.Meta.Name)
	info.State.Consumers = consumers
	return info, faultOf(err)
}

// mayHaveGroups is false in a cluster that has no coordinator yet, because no group was ever created.
func (s *Service) mayHaveGroups() bool {
	return !s.broker.InCluster() || s.broker.Groups().Topic() != nil
}

// checkStream sets the defaults of a configuration and checks it.
func (s *Service) checkStream(c *StreamConfig) *Fault {
	c.setDefaults()
	fault := c.check()
	if fault == nil && c.Replicas > 1 && !s.broker.InCluster() {
		fault = newFault(500, codeReplicas, "replicas > 1 not supported in non-clustered mode")
	}
	return fault
}

// CreateStream creates a stream. As in JetStream, a second request with the same configuration succeeds.
func (s *Service) CreateStream(ctx context.Context, client *service.Client, c StreamConfig) (info StreamInfo, created bool, fault *Fault) {
	t, fault := s.open(client, service.Create, c.Name)
	if t != nil {
		if err := s.broker.DropIfDeleted(ctx, t.Meta.Name); err != nil {
			return info, false, faultOf(err)
		}
		t, fault = s.open(client, service.Create, c.Name)
	}
	if s.broker.Mirrors().YieldsName(t) {
		t = nil
	}
	if fault == nil || fault == ErrNoStream {
		fault = s.checkStream(&c)
	}
	switch {
	case fault != nil:
		return info, false, fault
	case t == nil && c.MirrorDirect: // earlier versions have stored it, so other requests accept it
		return info, false, newFault(500, codeInvalidConfig, "stream has no mirror but does have mirror direct")
	case t != nil && !c.describes(t):
		return info, false, newFault(400, codeStreamExists, "stream name already in use with a different configuration")
	case t != nil:
		if fault := s.adoptFlows(ctx, client, t); fault != nil {
			return info, false, fault
		}
		lacksExact := c.removes() && t.Set.Stream.Exact != setting.Exact && !t.UsesTransactions()
		if lacksExact && client.May(service.Alter, service.Topic(t.Meta.Name)) {
			_ = s.makeExact(ctx, t) // an earlier version has created it; it works as before meanwhile
		}
		info, fault = s.describe(ctx, t.Current())
		return info, false, fault
	case c.Sealed:
		return info, false, newFault(500, codeInvalidConfig, "stream configuration for create can not be sealed")
	}
	stream := storedStream{Created: time.Now().UTC(), Config: c}
	if c.removes() {
		stream.Exact = setting.Exact
	}
	if fault := s.admitFlows(client, &stream, new(StreamConfig)); fault != nil {
		return info, false, fault
	}
	r, err := request.ParseCreateTopic(c.Name, append(c.settings(), fmt.Sprintf("partitions=%d", c.partitions())))
	if err == nil {
		err = s.coordPartition.Claim(ctx, catalog.StreamGroups(c.Name))
	}
	if err == nil {
		r.Stream = stream.encode()
		_, err = service.DoStep(ctx, client, r)
	}
	t, fault = s.topic(c.Name)
	switch {
	case err != nil && (t == nil || t.Set.IsKept || !c.describes(t)): // otherwise another client was faster
		return info, false, streamFault(err)
	case fault != nil:
		return info, false, fault
	}
	created = err == nil
	if fault := s.undoCycle(ctx, t, &stream, new(storedStream)); fault != nil {
		return info, false, fault
	}
	info, fault = s.describe(ctx, t)
	if fault != nil && created { // the stream was empty when it was created
		return describeConfig(t), true, nil
	}
	return info, created, fault
}

// UpdateStream changes the configuration of a stream.
func (s *Service) UpdateStream(ctx context.Context, client *service.Client, c StreamConfig) (info StreamInfo, _ *Fault) {
	namesWindow := c.Duplicates != 0
	t, fault := s.open(client, service.Alter, c.Name)
	if s.broker.Mirrors().YieldsName(t) { // libraries then create the stream
		fault = ErrNoStream
	}
	if fault == nil {
		fault = s.checkStream(&c)
	}
	if fault != nil {
		return info, fault
	}
	s.altering.Lock()
	defer s.altering.Unlock()
	t = t.Current()
	before := stored(t)
	next := before
	next.Config = c
	next.ByDeletion = next.ByDeletion && addsNoLimit(t, c)
	staysInexact := (t.UsesTransactions() || t.Set.Tier.IsOn) && addsNoLimit(t, c)
	if next.Exact == "" && c.removes() && !staysInexact {
		next.Exact = setting.ExactStarting
	}
	switch now := configOf(t); {
	case !t.IsRecording():
		return info, Refused("a change of a topic that does not record subjects is", "use trunkline topic alter")
	case c.Retention != now.Retention:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not change retention policy")
	case c.Storage != now.Storage:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not change storage type")
	case c.PersistMode != now.PersistMode:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not change persist mode")
	case now.Sealed && !c.Sealed:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not unseal a sealed stream")
	case now.AllowTTL && !c.AllowTTL:
		return info, newFault(500, codeInvalidConfig, "message TTL status can not be disabled")
	case now.AllowSchedules && !c.AllowSchedules:
		return info, newFault(500, codeInvalidConfig, "message schedules can not be disabled")
	case now.DenyDelete && !c.DenyDelete:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not cancel deny message deletes")
	case now.DenyPurge && !c.DenyPurge:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not cancel deny purge")
	case c.partitions() != int64(t.Meta.Partitions):
		return info, newFault(500, codeInvalidConfig, "the number of partitions is changed with trunkline topic alter")
	}
	if fault := checkScheduleRetention(t, &c, client.TopicDefaults()); fault != nil {
		return info, fault
	}
	if fault := s.checkNewLimits(ctx, client, t, c.Limits); fault != nil {
		return info, fault
	}
	if fault := s.admitFlows(client, &next, &before.Config); fault != nil {
		return info, fault
	}
	if !namesWindow && t.Set.DuplicateWindow == 0 && len(before.Config.Sources) == 0 { // the client has sent back what it has read
		c.Duplicates = 0
	}
	if c.MaxMsgSize <= 0 {
		c.MaxMsgSize = next.SourceMsgSize
	}
	r, err := request.ParseAlterTopic(t.Meta.Name, c.changedSettings())
	if now := configOf(t); err == nil && (service.IsLower(c.MaxMsgs, now.MaxMsgs) || service.IsLower(c.MaxMsgsPer, now.MaxMsgsPer) ||
		service.IsLower(c.MaxAge, now.MaxAge) || c.AllowRollup && !now.AllowRollup) { // AlterTopic checks the other limits
		err = client.Authorize(service.Delete, service.Topic(t.Meta.Name))
	}
	if err == nil {
		err = s.coordPartition.Claim(ctx, catalog.StreamGroups(c.Name))
	}
	if err == nil {
		r.Stream = next.encode()
		_, err = service.DoStep(ctx, client, r)
	}
	if err != nil {
		return info, streamFault(err)
	}
	if fault := s.undoCycle(ctx, t, &next, &before); fault != nil {
		return info, fault
	}
	if next.Exact != "" {
		fault = s.settleLocked(ctx, t)
		if fault != nil && t.Set.Replicas > 1 { // a failover could bring removed messages back, if the limits are raised again
			return info, faultOf(errcode.New(errcode.StorageUnknown,
				"the stream is updated, but its replicas have not confirmed the limits: "+fault.Description, "try again"))
		}
		if fault != nil {
			s.log.Warn("the replicas of a stream have not confirmed its new limits yet", "stream", t.Meta.Name, "err", fault.Description)
		}
	}
	info, fault = s.describe(ctx, t.Current())
	if fault != nil {
		return info, newFault(fault.Code, fault.ErrCode, "the stream is updated, but its state is unknown: "+fault.Description)
	}
	return info, nil
}

// openWithConfig is open for a request whose answer has the stream's configuration.
func (s *Service) openWithConfig(c *service.Client, action service.Action, stream string) (*broker.Topic, *Fault) {
	t, fault := s.open(c, action, stream)
	if fault == nil && c.HidesSettings(t.Meta.Name) {
		fault = faultOf(c.Authorize(service.DescribeSettings, service.Topic(t.Meta.Name)))
	}
	return t, fault
}

// Stream describes a stream without its subjects, whichever broker runs it.
func (s *Service) Stream(ctx context.Context, c *service.Client, stream string, ask AskCoordinator) (StreamInfo, *Fault) {
	t, fault := s.openWithConfig(c, service.Describe, stream)
	switch {
	case fault != nil:
		return StreamInfo{}, fault
	case s.groups.Runs() || !s.broker.InCluster():
		return s.describe(ctx, t)
	}
	info, _, fault := s.StreamWithConsumers(ctx, c, stream, ask)
	return info, fault
}

// StreamWithSubjects also counts the subjects. With a filter, it lists those that match.
func (s *Service) StreamWithSubjects(ctx context.Context, c *service.Client, stream, filter string) (info StreamInfo, _ *Fault) {
	action := service.Describe
	if filter != "" { // subjects are part of the records
		action = service.Consume
	}
	t, fault := s.openWithConfig(c, action, stream)
	if fault != nil {
		return info, fault
	}
	info, fault = s.describe(ctx, t)
	if fault != nil {
		return info, fault
	}
	if filter != "" {
		info.State.Subjects, fault = s.subjects(ctx, t, filter)
		info.State.NumSubjects = len(info.State.Subjects)
		return info, fault
	}
	return info, s.countSubjects(ctx, t, &info.State, subjectsCounted)
}

// countSubjects sets the number of subjects, unless the state has it or the stream has more than messagesMax messages.
func (s *Service) countSubjects(ctx context.Context, t *broker.Topic, state *StreamState, messagesMax int64) *Fault {
	if !t.IsRecording() || state.NumSubjects > 0 || state.Messages == 0 || state.Messages > messagesMax || hasEvicted(t) {
		return nil
	}
	logs := make([]*commitlog.Partition, t.Meta.Partitions) // reading the state has refreshed them
	for id := range logs {
		p, err := t.Partition(partition.ID(id))
		if err != nil {
			return offlineFault(err)
		}
		logs[id] = p
	}
	n, failed, err := s.index.CountSubjects(ctx, logs)
	if err != nil {
		return faultOf(cursor.ReadFailed(failed, err))
	}
	state.NumSubjects = n
	return nil
}

// hasEvicted reports whether some messages of a stream are only in the bucket.
func hasEvicted(t *broker.Topic) bool {
	for id := range partition.ID(t.Meta.Partitions) {
		if p, _ := t.Open(id); p != nil && p.Tiering().EvictedBelow() > p.Log().LogStart() {
			return true
		}
	}
	return false
}

// AskCoordinator returns the consumers of a stream from the broker that runs them.
type AskCoordinator func(ctx context.Context, broker int32, stream string) ([]ConsumerInfo, *Fault)

// StreamWithConsumers describes a stream and its consumers, whichever broker runs them.
func (s *Service) StreamWithConsumers(ctx context.Context, c *service.Client,
	stream string, ask AskCoordinator) (info StreamInfo, all []ConsumerInfo, _ *Fault) {
	t, fault := s.openWithConfig(c, service.Describe, stream)
	switch leader, _ := s.coordPartition.Leader(); {
	case fault != nil || !s.mayHaveGroups():
	case !s.broker.InCluster() || s.groups.Runs() || leader == s.broker.ID():
		all, fault = s.Consumers(ctx, c, t.Meta.Name)
	default:
		all, fault = ask(ctx, leader, streamName(t))
	}
	if fault != nil {
		return info, nil, fault
	}
	if s.groups.Runs() {
		s.applyLimits(ctx, t)
	}
	info, fault = s.describeLogs(ctx, t)
	info.State.Consumers = len(all)
	return info, all, fault
}

// subjectsCounted is the size of the largest stream whose subjects are counted without being asked for. It limits
// the time of the first count, and the memory for later counts.
const subjectsCounted = 1_000_000

// Topics returns the sorted names of the topics that store a subject or pattern, or of all if it is empty. It leaves out
// those that the client may not describe. address.Fold gives their names as streams. The result must not be modified.
func (s *Service) Topics(c *service.Client, subject string) (names []string) {
	topics := s.broker.Topics()
	query := listQuery{topics.Version(), c.View(), subject} // the version is read before the topics
	if subject == "" && query.view.ShowsAll() {
		return topics.Names()
	}
	if last := s.role.lastList.Load(); last != nil && last.query == query {
		return last.names
	}
	if subject == "" {
		names = slices.Clone(topics.Names())
	} else {
		for _, t := range topics.Storing(subject) {
			names = append(names, t.Meta.Name)
		}
	}
	isLookup := len(names) <= 1
	names = slices.DeleteFunc(names, func(name string) bool { return !query.view.ShowsStream(name) })
	if !isLookup {
		s.role.lastList.Store(&topicList{query, names})
	}
	return names
}

// listQuery has everything on which a result of Topics depends.
type listQuery struct {
	version uint64 // see broker.Table.Version
	view    access.View
	subject string
}

// topicList is a result of Topics. It is kept, because a client requests each of its pages separately.
type topicList struct {
	query listQuery
	names []string
}

// DeleteStream deletes a stream and its consumers.
func (s *Service) DeleteStream(ctx context.Context, client *service.Client, stream string) *Fault {
	t, fault := s.open(client, service.Delete, stream)
	if fault != nil {
		return fault
	}
	if _, err := service.DoStep(ctx, client, request.DeleteTopic{Name: t.Meta.Name}); err != nil {
		return faultOf(err)
	}
	_ = s.groups.DeleteOrphans(ctx, t.Meta.Name) // the coordinator retries, and hides them meanwhile
	return nil
}
