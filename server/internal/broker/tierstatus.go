package broker

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// led yields the states of the tiered partitions that this broker leads. t may be nil.
func (tg *Tiering) led(t *Topic) iter.Seq2[int, tier.Status] {
	return func(yield func(int, tier.Status) bool) {
		if t == nil || t.Meta.Tier.ID == "" {
			return
		}
		for p := range t.open() {
			if l := p.Tiering().Uploaded(); l != nil && !yield(int(p.Name.ID), l.Status()) {
				return
			}
		}
	}
}

// ownStatus describes the result of led for clients.
func (tg *Tiering) ownStatus(t *Topic) map[int]answer.Tier {
	all := make(map[int]answer.Tier)
	for id, s := range tg.led(t) {
		one := answer.Tier{
			LocalStart: s.LocalStart, LocalBytes: s.LocalBytes, UploadedEnd: -1, RemoteBytes: s.RemoteBytes, Objects: s.Objects,
			BacklogBytes: s.BacklogBytes, BacklogSeconds: int64(s.BacklogAge / time.Second), Attached: t.IsAttached(),
		}
		if s.IsLoaded {
			one.UploadedEnd = s.Uploaded
		}
		if err := cmp.Or(s.Conflict, s.Problem, s.Damage); err != nil {
			one.Error = errcode.Clean(causeText(err))
		}
		all[id] = one
	}
	return all
}

// Partitions describes the partitions of a tiered topic whose leaders answer in time. It does not wait for the bucket.
func (tg *Tiering) Partitions(ctx context.Context, t *Topic) map[int]answer.Tier {
	if t.Meta.Tier.ID == "" {
		return nil
	}
	all := tg.ownStatus(t)
	if len(all) == len(t.partitions) {
		return all
	}
	byBroker := askOthers(ctx, tg.peers, callTierStatus, topicArgs{t.Meta.Name})
	for id := range t.partitions {
		leader, _ := t.Leader(id)
		if s, ok := byBroker[leader][id]; ok {
			all[id] = s
		}
	}
	return all
}

// TierUsage describes how one broker uses the bucket.
type TierUsage struct {
	Traffic     []tiercatalog.Traffic // nil without tier.url
	IsFailing   bool
	CachedBytes int64
	Deletions   int // see TierStatus
	Topics      []TierTotals
}

// TierTotals has the sums of the partitions of a topic that one broker leads.
type TierTotals struct {
	Topic                                 string
	LocalBytes, RemoteBytes, BacklogBytes int64
	BacklogAge                            time.Duration // the highest
	Objects                               int
	Failing                               int // partitions
	IsAttached                            bool
	IsLoaded                              bool // otherwise RemoteBytes and Objects are too low
}

// Usage calls no other process.
func (tg *Tiering) Usage() TierUsage {
	u := TierUsage{IsFailing: tg.meter.Failure() != nil, CachedBytes: tg.bucket.CachedBytes(), Deletions: tg.Status().Deletions}
	if tg.opt.Store != nil {
		u.Traffic = tg.meter.Traffic()
	}
	for _, t := range tg.tieredTopics() {
		sum := TierTotals{Topic: t.Meta.Name, IsAttached: t.IsAttached(), IsLoaded: true}
		leads := false
		for _, s := range tg.led(t) {
			sum.add(s)
			leads = true
		}
		if leads {
			u.Topics = append(u.Topics, sum)
		}
	}
	return u
}

func (sum *TierTotals) add(s tier.Status) {
	sum.LocalBytes += s.LocalBytes
	sum.RemoteBytes += s.RemoteBytes
	sum.BacklogBytes += s.BacklogBytes
	sum.BacklogAge = max(sum.BacklogAge, s.BacklogAge)
	sum.Objects += s.Objects
	sum.IsLoaded = sum.IsLoaded && s.IsLoaded
	if cmp.Or(s.Conflict, s.Problem, s.Damage) != nil {
		sum.Failing++
	}
}
