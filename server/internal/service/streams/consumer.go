package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// consumerID is a consumer of a topic.
type consumerID struct{ topic, name string }

// openConsumer returns the topic and the id of a consumer on which the client may act. The consumer need not exist.
func (s *Service) openConsumer(c *service.Client, action service.Action, stream, name string) (*broker.Topic, consumerID, *Fault) {
	t, fault := s.open(c, action, stream)
	if fault != nil {
		return nil, consumerID{}, fault
	}
	id := consumerID{t.Meta.Name, name}
	return t, id, id.authorize(c, action)
}

// consumer returns a consumer that exists.
func (s *Service) consumer(ctx context.Context, id consumerID) (coordinator.StreamConsumer, *Fault) {
	g, err := s.groups.Consumer(ctx, id.topic, id.name)
	if err != nil && err.Code == errcode.UnknownGroup || err == nil && s.isForgotten(&g) {
		return g, ErrNoConsumer
	}
	return g, faultOf(err)
}

// isForgotten reports whether a consumer was created in an earlier term and is not meant to survive its end. As
// in NATS, these are the ordered consumers and others that are kept in memory. Their clients create another one that
// continues after the newest message that has arrived. The old one would continue after the newest message that was
// sent.
func (s *Service) isForgotten(g *coordinator.StreamConsumer) bool {
	stored := storedOf(g)
	return stored.Config.isVolatile() && g.Inherited
}

// CreateConsumer creates or changes a consumer. action is "create", "update", or empty for either.
func (s *Service) CreateConsumer(ctx context.Context, client *service.Client, stream, action string, c ConsumerConfig) (info ConsumerInfo, _ *Fault) {
	c.Name = cmp.Or(c.Name, c.Durable, datadir.RandomID()[:8])
	t, id, fault := s.openConsumer(client, service.Consume, stream, c.Name)
	if fault != nil {
		return info, fault
	}
	if fault := c.checkPedantic(); fault != nil {
		return info, fault
	}
	c.replaceNegatives()
	if fault := c.inheritLimits(t.Set.Stream.Config.ConsumerLimits); fault != nil {
		return info, fault
	}
	asked := c
	c.setDefaults()
	if fault := cmp.Or(checkName(stream, c.Name), c.check()); fault != nil {
		return info, fault
	}
	if configOf(t).Retention == retentionWork { // two consumers must not get the same messages
		s.making.Lock()
		defer s.making.Unlock()
	}
	old, err := s.groups.Consumer(ctx, id.topic, id.name)
	if err == nil {
		err = old.CheckIntact()
	}
	if err != nil && err.Code != errcode.UnknownGroup {
		return info, faultOf(err)
	}
	exists := err == nil
	var before storedConsumer
	if exists {
		before = storedOf(&old)
		c.PauseUntil = before.Config.PauseUntil // only Pause changes it
	}
	isSame := exists && sameConsumer(before.Config, c)
	if exists && keepsLimits(&old, &before) {
		c.keepLimits(&asked, &old.Settings.Records)
		isSame = isSame || sameConsumer(before.Config, c)
	}
	switch {
	case exists && old.Config == nil && before.Config.DeliverPolicy != c.DeliverPolicy:
		return info, otherStart(&old, action, before.Config.DeliverPolicy)
	case exists && action == "create" && !isSame:
		return info, badConsumer(10148, "consumer already exists")
	case !exists && action == "update":
		return info, badConsumer(10149, "consumer does not exist")
	case exists:
		fault = checkChange(before.Config, c)
	}
	if fault := cmp.Or(fault, s.checkAmongOthers(ctx, t, &c, exists)); fault != nil {
		return info, fault
	}
	if !exists {
		fault = s.makeConsumer(ctx, client, t, c)
	} else if !isSame || s.takesOver(client, id, &before) || s.wasCut(&old, &c) {
		fault = s.changeConsumer(ctx, client, id, c)
	}
	if fault != nil {
		return info, fault
	}
	if c.DeliverSubject != "" {
		s.startPush(id, c.pushConfig)
	}
	info, fault = s.consumerInfo(ctx, client, t, id)
	if fault.IsOffline() {
		return info, newFault(fault.Code, fault.ErrCode, "the consumer is stored, but its state is unknown: "+fault.Description)
	}
	return info, fault
}

// wasCut reports whether a release before 0.8.0 has given the group smaller values than its configuration has, and the
// cluster can store the exact values now.
func (s *Service) wasCut(g *coordinator.StreamConsumer, c *ConsumerConfig) bool {
	exact := c.settings()
	return exact.Level11Setting() != "" && g.Settings.Level11Setting() == "" && s.broker.Levels().Check("") == nil
}

// otherStart refuses a deliver policy that contradicts the start of a group that this API has not created.
func otherStart(g *coordinator.StreamConsumer, action, policy string) *Fault {
	why := fmt.Sprintf("group %s has deliver_policy %s; ask for that policy, and move the group with trunkline group seek",
		group.QueueName(g.Topic, g.Name), policy)
	if action == "create" {
		return badConsumer(10148, "consumer already exists: "+why)
	}
	return newFault(500, codeInvalidConsumer, "deliver policy can not be updated: "+why)
}

// otherConsumers describes the consumers of a stream apart from the one that is created or changed.
type otherConsumers struct {
	count   int
	overlap bool // only in a work queue: one of them selects subjects of the filter
}

// checkAmongOthers refuses a consumer that does not fit its stream, or the stream's other consumers.
func (s *Service) checkAmongOthers(ctx context.Context, t *broker.Topic, c *ConsumerConfig, exists bool) *Fault {
	count, err := s.groups.CountConsumers(ctx, t.Meta.Name)
	if exists {
		count--
	}
	var overlapping []coordinator.StreamConsumer
	if err == nil && t.Set.Stream.Config.Retention == retentionWork {
		overlapping, err = s.groups.Consumers(ctx, t.Meta.Name, c.filters()...)
	}
	if err != nil {
		return faultOf(err)
	}
	if limit := configOf(t).MaxConsumers; !exists && limit > 0 && count >= limit {
		return badConsumer(10026, "maximum consumers limit reached")
	}
	isOther := func(g coordinator.StreamConsumer) bool { return g.Name != c.Name }
	return c.checkStream(t, otherConsumers{count, slices.ContainsFunc(overlapping, isOther)})
}

// nameBytesMax is JetStream's limit for the name of a consumer.
const nameBytesMax = 255

func checkName(stream, name string) *Fault {
	switch {
	case strings.ContainsAny(name, ".*> /\\\t\r\n"):
		return badConsumer(10103, "durable name can not contain '.', '*', '>', slashes or blanks")
	case len(name) > nameBytesMax:
		return badConsumer(10102, fmt.Sprintf("consumer name is too long, maximum allowed is %d", nameBytesMax))
	case group.CheckName(group.QueueName(stream, name)) != nil:
		return badConsumer(10102, "consumer name is too long for a stream with this name")
	}
	return nil
}

// sameConsumer reports whether two configurations mean the same.
func sameConsumer(a, b ConsumerConfig) bool {
	a.replaceNegatives() // earlier versions have stored them
	b.replaceNegatives()
	return string(storedConsumer{Config: a}.encode()) == string(storedConsumer{Config: b}.encode())
}

func (s *Service) makeConsumer(ctx context.Context, client *service.Client, t *broker.Topic, c ConsumerConfig) *Fault {
	if fault := s.authorizeOutput(client, consumerID{t.Meta.Name, c.Name}, &c, ""); fault != nil {
		return fault
	}
	start, fault := s.startOf(ctx, t, &c)
	if fault != nil {
		return fault
	}
	stored := storedConsumer{Created: time.Now().UTC(), Config: c, Owner: client.Reference()}
	if first := start[0].Position.N; c.DeliverPolicy == deliverSequence && first < c.start().N {
		stored.Skip = group.Range{From: record.Offset(first), To: record.Offset(c.start().N)}
	}
	if c.DeliverPolicy == deliverSubjects && configOf(t).MaxMsgsPer != 1 { // otherwise each message is the last one
		for _, at := range start {
			p, err := t.Partition(at.Partition)
			if err != nil {
				return faultOf(err)
			}
			stored.Ends = append(stored.Ends, p.ReadBound())
		}
	}
	g := coordinator.StreamConsumer{Topic: t.Meta.Name, Name: c.Name, Settings: c.settings(), Config: stored.encode(), Owner: stored.Owner}
	err := s.groups.CreateConsumer(ctx, g, start)
	switch {
	case err == nil:
		return nil
	case err.Code == errcode.GroupExists:
		if now, err := s.groups.Consumer(ctx, t.Meta.Name, c.Name); err == nil && sameConsumer(storedOf(&now).Config, c) {
			return nil // another client was faster
		}
		return badConsumer(10013, "consumer name already in use")
	case errors.Is(err, coordinator.ErrNoRoom):
		return badConsumer(10026, "maximum consumers limit reached: "+err.Text())
	}
	return faultOf(err)
}

// startOf returns where a consumer begins in each partition.
func (s *Service) startOf(ctx context.Context, t *broker.Topic, c *ConsumerConfig) ([]address.Address, *Fault) {
	var all []address.Address
	isRefreshed := t.RefreshAll(ctx) == nil
	for id := range partition.ID(t.Meta.Partitions) {
		p, err := t.Partition(id)
		if err != nil {
			return nil, faultOf(err)
		}
		if !isRefreshed {
			if err := awaitLeader(ctx, p); err != nil {
				return nil, err
			}
		}
		at := c.start()
		switch {
		case at.Kind == address.Offset:
			at.N = min(max(at.N, int64(groupreader.First(p))), int64(p.ReadBound()))
		case at.Kind == address.LastN && len(c.filters()) > 0:
			selected := s.index.Of(p).Borrow(c.filters(), nil)
			off, err := selected.Newest(ctx, 1)
			selected.Release()
			if err != nil {
				return nil, faultOf(cursor.ReadFailed(p, err))
			}
			at = address.Position{Kind: address.Offset, N: int64(off)}
		}
		all = append(all, address.Address{Topic: []byte(t.Meta.Name), Partition: id, Position: at})
	}
	return all, nil
}

// checkChange refuses a change of where a consumer has begun, or of how it delivers.
func checkChange(before, c ConsumerConfig) *Fault {
	for _, fixed := range []struct {
		same bool
		what string
	}{
		{before.DeliverPolicy == c.DeliverPolicy, "deliver policy"}, {before.StartSeq == c.StartSeq, "start sequence"},
		{sameTime(before.StartTime, c.StartTime), "start time"}, {before.AckPolicy == c.AckPolicy, "ack policy"},
		{(before.DeliverSubject == "") == (c.DeliverSubject == ""), "deliver subject"}, {before.FlowControl == c.FlowControl, "flow control"},
		{before.MaxWaiting == c.MaxWaiting, "max waiting"}, {before.MemoryStorage == c.MemoryStorage, "storage type"},
		{before.isVolatile() == c.isVolatile(), "durable name"},
	} {
		if !fixed.same {
			return newFault(500, codeInvalidConsumer, fixed.what+" can not be updated")
		}
	}
	return nil
}

// changeConsumer applies another configuration.
func (s *Service) changeConsumer(ctx context.Context, client *service.Client, id consumerID, c ConsumerConfig) *Fault {
	s.changing.Lock()
	defer s.changing.Unlock()
	old, fault := s.consumer(ctx, id)
	if fault != nil {
		return fault
	}
	stored := storedOf(&old)
	c.PauseUntil = stored.Config.PauseUntil
	if fault := s.authorizeChange(client, service.Alter, id, &stored); fault != nil {
		return fault
	}
	if fault := s.authorizeOutput(client, id, &c, old.Settings.Records.DeadLetter); fault != nil {
		return fault
	}
	stored.KeepsLimits = keepsLimits(&old, &stored)
	stored.Config, stored.Owner = c, client.Reference()
	g := coordinator.StreamConsumer{Topic: id.topic, Name: c.Name, Settings: c.settings(), Config: stored.encode(), Owner: stored.Owner}
	if err := s.groups.AlterConsumer(ctx, g); err != nil {
		return faultOf(err)
	}
	if d := s.courier(id); d != nil {
		d.configure(stored)
	}
	return nil
}

// Pause is the state of a consumer's pause.
type Pause struct {
	Paused bool          `json:"paused"`
	Until  time.Time     `json:"pause_until"`
	Left   time.Duration `json:"pause_remaining,omitempty"`
}

// PauseConsumer makes a consumer send no messages before a time. A time in the past ends the pause.
func (s *Service) PauseConsumer(ctx context.Context, client *service.Client, stream, name string, until time.Time) (Pause, *Fault) {
	id, fault := s.openForChange(ctx, client, service.Alter, stream, name)
	if fault != nil {
		return Pause{}, fault
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	g, fault := s.consumer(ctx, id)
	if fault != nil {
		return Pause{}, fault
	}
	if g.Config == nil {
		return Pause{}, Refused("pausing a group that this API has not created is", "stop its members")
	}
	stored := storedOf(&g)
	stored.Config.PauseUntil = until.UTC()
	g.Config = stored.encode()
	err := s.groups.AlterConsumer(ctx, g)
	left := max(time.Until(until), 0)
	return Pause{left > 0, until.UTC(), left}, faultOf(err)
}

func sameTime(a, b *time.Time) bool { return a == b || a != nil && b != nil && a.Equal(*b) }

// DeleteConsumer deletes a consumer, also one with clients.
func (s *Service) DeleteConsumer(ctx context.Context, c *service.Client, stream, name string) *Fault {
	id, fault := s.openForChange(ctx, c, service.Delete, stream, name)
	if fault != nil {
		return fault
	}
	return s.removeConsumer(ctx, id)
}

// openForChange returns the id of a consumer that the client may alter or delete.
func (s *Service) openForChange(ctx context.Context, c *service.Client, action service.Action, stream, name string) (id consumerID, _ *Fault) {
	t, fault := s.open(c, service.Describe, stream)
	if fault != nil {
		return id, fault
	}
	if id = (consumerID{t.Meta.Name, name}); c.May(action, id.group()) {
		return id, nil
	}
	var stored storedConsumer
	if c.May(service.Consume, id.group()) {
		g, fault := s.consumer(ctx, id)
		if fault != nil {
			return id, fault
		}
		stored = storedOf(&g)
	}
	return id, s.authorizeChange(c, action, id, &stored)
}

func (s *Service) removeConsumer(ctx context.Context, id consumerID) *Fault {
	err := s.groups.Delete(ctx, group.QueueName(id.topic, id.name), true)
	switch {
	case err == nil:
	case err.Code == errcode.UnknownGroup:
		return ErrNoConsumer
	default:
		return faultOf(err)
	}
	s.removePush(id)
	if c := s.courier(id); c != nil {
		c.finish("409 Consumer Deleted")
	}
	return nil
}
