package service

import (
	"cmp"
	"context"
	"maps"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

type (
	// ShareAck is a batch of acknowledgements in a ShareRequest.
	ShareAck = share.AckBatch
	// ShareLimits bound the fetch of a ShareRequest.
	ShareLimits = share.Limits
)

// ShareSession relays the requests of a share consumer at this broker to the coordinator of its group. It authorises each
// request. One goroutine at a time may use it.
type ShareSession struct {
	client *Client
	next   share.Request // has the fields that outlast a request
	parts  map[group.PartitionByID]*sharedPart

	hasCalled bool // the coordinator may have records of the session
	hasUnseen bool // it may have delivered records that the client has not got
	lockTime  time.Duration
}

// sharedPart is a partition that a session fetches, or of which it holds records.
type sharedPart struct {
	isFetched bool
	held      share.Held
	acks      []share.Ack // of the running request, until they have an outcome
}

// ShareRequest is a ShareFetch or a ShareAcknowledge.
type ShareRequest struct {
	Named       map[group.PartitionByID][]ShareAck
	IsFetch     bool // the named partitions are added to the session
	Forgotten   []group.PartitionByID
	AllowsRenew bool
	Closes      bool
	ShareLimits
}

// ShareResult is the response for one partition.
type ShareResult struct {
	Err, AckErr *errcode.Error
	share.Fetched
}

// ShareResults has the partitions that a request names, and those with records or errors.
type ShareResults map[group.PartitionByID]*ShareResult

func (all ShareResults) of(at group.PartitionByID) *ShareResult {
	if all[at] == nil {
		all[at] = new(ShareResult)
	}
	return all[at]
}

// NewShareSession returns an empty session. The caller must end it with a request that closes it, or with End.
func (c *Client) NewShareSession(name, member string) *ShareSession {
	return &ShareSession{
		client: c, parts: make(map[group.PartitionByID]*sharedPart), lockTime: group.ShareSettings().Records.AckWait,
		next: share.Request{Group: name, Session: datadir.RandomID(), Member: printable(member), Broker: c.svc.BrokerID()},
	}
}

// AuthorizeShare checks the group of a share consumer, and the topic in the name of a queue. The refusal of that topic has
// the cause ErrTopicDenied.
func (c *Caller) AuthorizeShare(name string) *errcode.Error {
	if err := cmp.Or(c.Authorize(Consume, Group(name)), group.CheckName(name)); err != nil {
		return err
	}
	if err := (groupAdmin{c}).authorizeReading(name); err != nil {
		return errcode.Wrap(err.Code, ErrTopicDenied, err.What, err.Hint)
	}
	return nil
}

// LockMillis returns the time for the acknowledgement of a record, within the range of Kafka's field.
func (s *ShareSession) LockMillis() int32 {
	return int32(min(s.lockTime.Milliseconds(), math.MaxInt32))
}

// Bytes estimates the memory of the session.
func (s *ShareSession) Bytes() int {
	const perPartition = 192
	n := perPartition + len(s.next.Group) + len(s.next.Member)
	for _, p := range s.parts {
		n += perPartition + p.held.Bytes()
	}
	return n
}

const (
	// shareWaitMax limits the wait of one call to the coordinator. Between two calls, a fetch notices changed permissions,
	// a new leader and the end of its connection.
	shareWaitMax = 500 * time.Millisecond
	// shareRetryTime is how long a request waits for a new coordinator, with pauses of shareRetryPause.
	shareRetryTime  = 2 * time.Second
	shareRetryPause = 50 * time.Millisecond
	// shareEndTime limits End. Afterwards the records return when their locks expire.
	shareEndTime = 3 * time.Second
)

// Run applies the acknowledgements of a request, and then acquires records. Call AuthorizeShare first. When connected
// ends, it waits no longer, and returns no records.
func (s *ShareSession) Run(ctx, connected context.Context, r *ShareRequest) ShareResults {
	results := s.apply(r)
	defer maps.DeleteFunc(s.parts, func(_ group.PartitionByID, p *sharedPart) bool { return !p.isFetched && p.held.IsEmpty() })
	s.next.Limits = r.ShareLimits
	if r.Closes {
		s.next.Ending = share.Closed
	}
	for begin := time.Now(); ; {
		s.next.Wait = min(max(r.Wait-time.Since(begin), 0), shareWaitMax)
		ids, hasErrors := s.prepare(ctx, results)
		if len(ids) == 0 && !s.hasUnseen && !(r.Closes && s.hasCalled) {
			return results
		}
		reply, err := s.call(ctx)
		if err != nil {
			mayRetry := (err.Code.Retriable() || err.Code.Outcome() == errcode.Unknown) && time.Since(begin) < shareRetryTime
			mayRetry = backoff.Sleep(connected, shareRetryPause) == nil && mayRetry // the pause also slows the client's retries
			s.noteFailure(ids, err, results, mayRetry)
			if mayRetry {
				continue
			}
			return results
		}
		s.finishAcks(ids, &reply, results)
		if connected.Err() != nil {
			return results
		}
		if !s.mayDeliver(&reply) {
			s.next.RecordsMax = 0 // the next call takes the records back
			continue
		}
		s.deliver(ids, &reply, results)
		if !reply.TimedOut || hasErrors || time.Since(begin) >= r.Wait {
			return results
		}
	}
}

// apply changes the partitions of the session, and gives them their acknowledgements.
func (s *ShareSession) apply(r *ShareRequest) ShareResults {
	results := make(ShareResults, len(r.Named))
	for at, batches := range r.Named {
		p := cmp.Or(s.parts[at], new(sharedPart))
		s.parts[at] = p
		p.isFetched = p.isFetched || r.IsFetch
		p.acks, results.of(at).AckErr = share.ParseAcks(batches, r.AllowsRenew)
	}
	for _, at := range r.Forgotten {
		if p := s.parts[at]; p != nil {
			p.isFetched = false
		}
	}
	return results
}

// prepare sets the partitions of the next call, and returns their ids in the same order. It gives the others their errors.
func (s *ShareSession) prepare(ctx context.Context, results ShareResults) (ids []group.PartitionByID, hasErrors bool) {
	s.next.Partitions = nil
	fetches := false
	for at, p := range s.parts {
		isFetched := p.isFetched && s.next.RecordsMax > 0
		if !isFetched && len(p.acks) == 0 && p.held.IsEmpty() {
			continue
		}
		one, refusal, notLed := s.locate(ctx, at)
		err := cmp.Or(refusal, notLed)
		if err != nil && isFetched {
			results.of(at).Err = err
			hasErrors = true
		}
		resolved, areHeld := p.held.Resolve(p.acks)
		if len(p.acks) > 0 && (!areHeld || refusal != nil) { // a former leader can still relay them
			results.of(at).AckErr = cmp.Or(err, share.ErrNotHeld)
			resolved = nil
		}
		p.acks = resolved
		one.Acks = resolved
		one.IsFetched = isFetched && err == nil
		one.IsMoved = err != nil && !p.held.IsEmpty()
		if one.IsFetched || one.IsMoved || len(one.Acks) > 0 {
			ids = append(ids, at)
			s.next.Partitions = append(s.next.Partitions, one)
		}
		fetches = fetches || one.IsFetched
	}
	if !fetches {
		s.next.RecordsMax = 0
	}
	return ids, hasErrors
}

// locate returns a partition for a call. refusal is for an unknown or forbidden topic, and notLed for a partition that
// this broker does not serve.
func (s *ShareSession) locate(ctx context.Context, at group.PartitionByID) (one share.Partition, refusal, notLed *errcode.Error) {
	one.TopicID = at.TopicID
	one.ID = at.ID
	t := s.client.broker.Topics().LookupID(at.TopicID)
	if t == nil {
		return one, errcode.New(errcode.UnknownTopic, "no topic has the id "+at.TopicID, ""), nil
	}
	one.Topic = t.Meta.Name
	if refusal := s.client.AuthorizeFound(Consume, at.TopicID, t); refusal != nil {
		return one, refusal, nil
	}
	led, notLed := s.client.lead(ctx, t, At{Topic: t.Meta.Name, Partition: at.ID, Epoch: AnyEpoch})
	one.Epoch = led.Epoch
	return one, nil, notLed
}

func (s *ShareSession) call(ctx context.Context) (share.Reply, *errcode.Error) {
	s.hasCalled = true
	s.hasUnseen = true
	return s.client.svc.opt.Groups.Share(ctx, &s.next)
}

// noteFailure handles a call without a reply. With mayRetry, its partitions keep their acknowledgements.
func (s *ShareSession) noteFailure(ids []group.PartitionByID, err *errcode.Error, results ShareResults, mayRetry bool) {
	unavailable := errcode.New(errcode.StorageUnavailable, err.Text(), "") // Java's consumer throws after the errors of groups
	for i, at := range ids {
		p := s.parts[at]
		p.held.Doubt(p.acks)
		if mayRetry {
			continue
		}
		if s.next.Partitions[i].IsFetched {
			results.of(at).Err = unavailable
		}
		if len(p.acks) > 0 && err.Code == errcode.UnknownGroup {
			results.of(at).AckErr = share.ErrNotHeld
		} else if len(p.acks) > 0 {
			results.of(at).AckErr = unavailable
		}
		p.acks = nil
	}
}

// finishAcks gives the acknowledgements of a call their outcomes.
func (s *ShareSession) finishAcks(ids []group.PartitionByID, reply *share.Reply, results ShareResults) {
	for _, f := range reply.Failures {
		at := ids[f.Index]
		p := s.parts[at]
		results.of(at).AckErr = share.ErrNotHeld
		if f.Code != share.ErrNotHeld.Code {
			results.of(at).AckErr = errcode.New(errcode.StorageUnavailable, f.Text, "")
			p.held.Doubt(p.acks)
		}
		p.acks = nil
	}
	for i, at := range ids {
		p := s.parts[at]
		p.held.Finish(p.acks)
		p.acks = nil
		if s.next.Partitions[i].IsMoved {
			p.held = share.Held{}
		}
	}
}

// mayDeliver checks the permissions again, because they may have changed during the wait.
func (s *ShareSession) mayDeliver(reply *share.Reply) bool {
	needs := groupAndTopics(s.next.Group)
	for _, f := range reply.Fetched {
		needs = append(needs, Topic(s.next.Partitions[f.Index].Topic))
	}
	return len(reply.Fetched) == 0 || s.client.refusal(Consume, needs...) == nil
}

// deliver adds the records of a reply to the results.
func (s *ShareSession) deliver(ids []group.PartitionByID, reply *share.Reply, results ShareResults) {
	s.next.Seen = reply.Mark
	s.hasUnseen = false
	s.lockTime = reply.LockTime
	for _, f := range reply.Fetched {
		at := ids[f.Index]
		results[at] = &ShareResult{AckErr: results.of(at).AckErr, Fetched: f}
		for _, records := range f.Acquired {
			s.parts[at].held.Add(records.Range, f.Origin)
		}
	}
}

// End releases the records of a session that its client has not closed. Their deliveries count only if the client is the
// cause, for example because it has crashed.
func (s *ShareSession) End(ctx context.Context, isByClient bool) {
	if !s.hasCalled {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, shareEndTime)
	defer cancel()
	s.next.Limits = share.Limits{}
	s.next.Ending = share.Dropped
	if isByClient {
		s.next.Ending = share.Closed
	}
	s.prepare(ctx, make(ShareResults))
	if _, err := s.call(ctx); err != nil {
		s.client.svc.opt.Logger.Debug("the records of a share session were not released", "group", s.next.Group, "err", err)
	}
}
