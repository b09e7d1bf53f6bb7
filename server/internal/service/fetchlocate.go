package service

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// This file finds the log and the offset of each part of a fetch.

// locateAtOnce limits the parts that wait for other brokers at the same time.
const locateAtOnce = 64

// locateAll begins the visited parts again, and watches their logs.
func (f *Fetch) locateAll(ctx context.Context) {
	leaders, endLeaders := context.WithTimeout(ctx, leaderWait)
	defer endLeaders()
	searches := tier.WithSharedWait(ctx)
	locate := func(p *Part) {
		if f.led {
			f.locateLed(leaders, p)
		} else {
			p.locate(searches, f.nowMS)
		}
	}
	var waiting errgroup.Group
	waiting.SetLimit(locateAtOnce)
	f.resolveAll()
	for _, p := range f.Parts {
		switch {
		case p.topic == nil:
		case len(f.Parts) > 1 && f.asksOthers(p):
			waiting.Go(func() error { locate(p); return nil })
		default:
			locate(p)
		}
	}
	_ = waiting.Wait()
	for _, p := range f.Parts {
		f.session.watch(p, p.log)
		p.verifyRepeated(ctx)
	}
	f.redirect()
}

// verifyRepeated checks batches that the client has got and requests again, as it does after a wrong checksum.
func (p *Part) verifyRepeated(ctx context.Context) {
	if sent := p.sentBatches; p.Fault == "" && sent.Start <= p.off && p.off < sent.End {
		p.log.VerifyLeader(ctx, p.off, min(sent.End, p.log.HighWatermark()))
	}
}

// resolveAll forgets the earlier results, and finds and authorises the topics.
func (f *Fetch) resolveAll() {
	var before *Part
	var beforeID string
	for _, p := range f.Parts {
		p.result = result{Bounds: unknownBounds}
		p.reading = reading{}
		p.isQuiet = false
		p.hasChanged = false
		var code errcode.Code
		if before != nil && before.key.topic == p.key.topic && beforeID == p.TopicID {
			p.Topic, p.topic, code = before.Topic, before.topic, before.Fault
		} else {
			p.Topic = p.key.topic
			p.topic, code = f.client.fetchFrom(&p.FetchItem)
		}
		before = p
		beforeID = p.TopicID
		if code == "" {
			p.knownEpoch = f.client.truncations.epochOf(p.topic, &p.FetchItem)
		} else {
			p.fail(errcode.New(code, "", ""))
		}
		if p.topic != nil { // the connection has kept these, and a later request may replace them
			p.TopicID = p.key.topicID
			p.TruncationEpoch = nil
		}
	}
}

// fetchFrom returns the topic of an item. It refuses one that was deleted and created again, because the offset belongs
// to the earlier one. An id beside a name also holds for later requests, so that these need not repeat it. An item with
// only an id gets the name.
func (c *Client) fetchFrom(it *request.FetchItem) (*broker.Topic, errcode.Code) {
	isByID := it.Topic == "" && it.TopicID != ""
	if isByID {
		t := c.broker.Topics().LookupID(it.TopicID)
		if t == nil {
			return nil, errcode.UnknownTopic
		}
		it.Topic = t.Meta.Name
	}
	if err := c.authorizeRead(Consume, it.Topic); err != nil {
		return nil, err.Code
	}
	t := c.broker.Topics().Lookup([]byte(it.Topic))
	if t == nil {
		return nil, errcode.UnknownTopic
	}
	if it.TopicID != "" && !isByID {
		if c.topicIDs == nil {
			c.topicIDs = make(map[string]string)
		}
		c.topicIDs[it.Topic] = strings.Clone(errcode.Clip(it.TopicID))
	}
	if want := cmp.Or(it.TopicID, c.topicIDs[it.Topic]); want != "" && want != t.Meta.ID {
		return nil, errcode.TopicDeleted
	}
	return t, ""
}

// asksOthers reports whether locating a part is likely to wait for another broker.
func (f *Fetch) asksOthers(p *Part) bool {
	if p.Partition < 0 || int32(p.Partition) >= p.topic.Meta.Partitions {
		return false
	}
	if f.led {
		return !f.isFollowing(p) && f.follows(p)
	}
	log, fault := p.topic.Open(p.Partition)
	return fault == nil && (log == nil || log.NeedsRefresh())
}

// locate finds the partition and resolves the start position.
func (p *Part) locate(ctx context.Context, nowMS int64) {
	log, err := p.topic.Partition(p.Partition)
	if err == nil {
		p.log = log
		p.truncations = log.Truncations()
		p.off, err = cursor.Seek(ctx, log, p.Position, address.Earliest, nowMS)
	}
	if err != nil {
		p.fail(err)
	}
}

// locateLed is locate for FetchLed.
func (f *Fetch) locateLed(ctx context.Context, p *Part) {
	p.off = record.Offset(p.Position.N)
	p.isFollower = f.follows(p)
	var err *errcode.Error
	if p.isFollower {
		err = f.locateAtFollower(ctx, p)
	} else {
		err = p.locateAtLeader(ctx, f.client)
	}
	if err != nil {
		p.log = nil // the next attempt of a follower asks the leader again
		p.fail(err)
		return
	}
	p.noteBounds() // gather may end before this part
}

// recheckEpoch refuses the batches of a FetchLed if a new leader epoch has begun during its wait. librdkafka would deliver
// them twice, because it returns to the offset that it was validating meanwhile.
func (f *Fetch) recheckEpoch(p *Part) *errcode.Error {
	if !f.led || p.Epoch < 0 {
		return nil
	}
	return checkEpoch(p.Epoch, f.client.svc.placementOf(p.topic, p.Partition).Epoch)
}

func (p *Part) at() At { return At{p.Topic, p.Partition, p.Epoch} }

// isCommitted reports whether the offset is within the committed records, or at their end.
func (p *Part) isCommitted() bool {
	return p.off >= p.log.Log().LogStart() && p.off <= p.log.HighWatermark()
}

// locateAtLeader needs the followers' confirmation only for a refusal, because that makes clients jump.
func (p *Part) locateAtLeader(ctx context.Context, c *Client) *errcode.Error {
	l, err := c.lead(ctx, p.topic, p.at())
	if err != nil {
		return err
	}
	p.log = l.log
	p.truncations = l.log.Truncations()
	if l.log.AwaitReadable(ctx, -1) != nil {
		return errNotLeader(p.at())
	}
	if p.isCommitted() {
		return nil
	}
	err = l.Refresh(ctx)
	if err == nil && (p.off > l.log.Log().End() || p.off < l.log.Log().LogStart()) {
		return errcode.New(errcode.OffsetOutOfRange, "", "")
	}
	return err
}

// follows reports whether this broker serves a part of a FetchLed as a follower.
func (f *Fetch) follows(p *Part) bool {
	if !f.MayFollow || !f.client.svc.opt.FollowerFetch || p.Partition < 0 {
		return false
	}
	a, ok := p.topic.Assignment(int(p.Partition))
	self := f.client.svc.BrokerID()
	return ok && a.Leader != self && a.Keeps(self)
}

// isFollowing reports whether a part can rely on the leader's reports, which its watch brings. They may be under way.
func (f *Fetch) isFollowing(p *Part) bool { return p.watched != nil && f.Wait > 0 }

func (f *Fetch) locateAtFollower(ctx context.Context, p *Part) (err *errcode.Error) {
	err = checkEpoch(p.Epoch, f.client.svc.placementOf(p.topic, p.Partition).Epoch)
	if err != nil {
		return err
	}
	p.log, err = p.topic.Partition(p.Partition)
	if err != nil {
		return errNotLeader(p.at())
	}
	p.truncations = p.log.Truncations()
	if f.isFollowing(p) && p.watched == p.log && p.isCommitted() {
		return nil
	}
	if p.log.Refresh(ctx) != nil || !p.isCommitted() { // only the leader may make a client jump
		return errNotLeader(p.at())
	}
	return nil
}

// redirect sends the client to a follower in its rack for each part that such a follower can serve.
func (f *Fetch) redirect() {
	if f.Rack == "" || !f.client.svc.opt.FollowerFetch || len(f.Parts) == 0 {
		return
	}
	state, _ := f.client.broker.Peers().State()
	near := servingInRack(state.Members, f.Rack, f.Port)
	if len(near) == 0 || slices.Contains(near, f.client.svc.BrokerID()) {
		return
	}
	for _, p := range f.Parts {
		if p.Fault != "" || p.isFollower || !p.isCommitted() || p.needsBucket() {
			continue
		}
		a, _ := p.topic.Assignment(int(p.Partition))
		able := slices.DeleteFunc(a.InSyncBrokers(), func(id int32) bool { return !slices.Contains(near, id) || !a.Keeps(id) })
		if len(able) > 0 {
			p.IsRedirected = true
			p.Follower = able[int(p.Partition)%len(able)]
		}
	}
}

// returnToLeaders adds a redirect to the leader to each refusal of a client with a rack. After the error alone, franz-go
// and librdkafka 2.0 stay with their follower for many minutes, unless the metadata has another leader.
func (f *Fetch) returnToLeaders() {
	if f.Rack == "" || !f.client.svc.opt.FollowerFetch {
		return
	}
	for _, p := range f.Parts {
		if p.Err == nil || !errors.Is(p.Err, commitlog.ErrNotLeader) {
			continue
		}
		placed := f.client.svc.placementOf(p.topic, p.Partition)
		isCurrent := checkEpoch(p.Epoch, placed.Epoch) == nil // otherwise the client or this broker is about to learn of another leader
		if isCurrent && placed.Leader >= 0 && placed.Leader != f.client.svc.BrokerID() {
			p.IsRedirected = true
			p.Follower = placed.Leader
		}
	}
}

// servingInRack returns the brokers of a rack that serve the clients of a Kafka port as followers.
func servingInRack(members []broker.Member, rack string, port int) (ids []int32) {
	for _, m := range members {
		if m.Rack == rack && m.FollowerFetch && m.Runs() && port < len(m.KafkaAddresses()) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// needsBucket reports whether the replicas may lack the next record, which the leader then reads from the bucket.
func (p *Part) needsBucket() bool {
	tiering := p.log.Tiering()
	return p.log.IsTiered() && (p.off < tiering.EvictedBelow() || tiering.IsCold(p.off))
}
