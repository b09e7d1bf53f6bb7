package tiercatalog

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// led yields the states of the tiered partitions that this broker leads. t may be nil.
func (tg *Tiering) led(t *Served) iter.Seq2[int, tier.Status] {
	return func(yield func(int, tier.Status) bool) {
		if t == nil || t.Meta.Tier.ID == "" {
			return
		}
		for id, l := range t.Led() {
			if !yield(id, l.Status()) {
				return
			}
		}
	}
}

// OwnStatus describes the result of led for clients.
func (tg *Tiering) OwnStatus(t *Served) map[int]answer.Tier {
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
			one.Error = errcode.Clean(CauseText(err))
		}
		all[id] = one
	}
	return all
}

// Partitions describes the partitions of a tiered topic whose leaders answer in time. It does not wait for the bucket.
func (tg *Tiering) Partitions(ctx context.Context, t *Served) map[int]answer.Tier {
	if t.Meta.Tier.ID == "" {
		return nil
	}
	all := tg.OwnStatus(t)
	if len(all) == int(t.Meta.Partitions) {
		return all
	}
	byBroker := tg.opt.Calls.Status(ctx, t.Meta.Name)
	for id := range int(t.Meta.Partitions) {
		leader, _ := t.leader(id)
		if s, ok := byBroker[leader][id]; ok {
			all[id] = s
		}
	}
	return all
}

// Usage describes how one broker uses the bucket.
type Usage struct {
	Traffic     []Traffic // nil without tier.url
	IsFailing   bool
	CachedBytes int64
	Deletions   int // see Status
	Topics      []Totals
}

// Totals has the sums of the partitions of a topic that one broker leads.
type Totals struct {
	Topic                                 string
	LocalBytes, RemoteBytes, BacklogBytes int64
	BacklogAge                            time.Duration // the highest
	Objects                               int
	Failing                               int // partitions
	IsAttached                            bool
	IsLoaded                              bool // otherwise RemoteBytes and Objects are too low
}

// Usage calls no other process.
func (tg *Tiering) Usage() Usage {
	u := Usage{IsFailing: tg.meter.Failure() != nil, CachedBytes: tg.bucket.CachedBytes(), Deletions: tg.Status().Deletions}
	if tg.opt.Store != nil {
		u.Traffic = tg.meter.Traffic()
	}
	for _, t := range tg.topics.Tiered() {
		sum := Totals{Topic: t.Meta.Name, IsAttached: t.IsAttached(), IsLoaded: true}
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

func (sum *Totals) add(s tier.Status) {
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

// HasOwnRecords reports whether an attached topic may have local records that the bucket lacks, as after a failed takeover.
func (tg *Tiering) HasOwnRecords(ctx context.Context, t *Served) bool {
	logs := t.successors(ctx)
	states := tg.Partitions(ctx, t)
	for id, local := range logs {
		s, hasAnswered := states[id]
		if !hasAnswered || s.LocalBytes > 0 && (s.Error != "" || local.End > s.UploadedEnd) {
			return true
		}
	}
	return false
}
