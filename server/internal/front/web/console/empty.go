package console

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// trimsMax limits the concurrent trims of one request. Each waits for the replicas of its partition.
const trimsMax = 16

// checkEmptiable also refuses a stream that forbids purges, although an explicit trim may override that setting.
func (t topicRow) checkEmptiable() *errcode.Error {
	switch {
	case t.Mirror != "":
		return setting.ReadOnly{Mirror: t.Mirror, IsKept: t.Topic.IsKept}.CheckWritable(t.Name)
	case t.Tier().IsAttached:
		return errcode.New(errcode.NotSupported, "the topic is attached from object storage, and is read-only", "take it over with trunkline tier takeover")
	case t.Stream.Config.DenyPurge:
		return errcode.New(errcode.NotSupported, "the stream is sealed or has deny_purge", "to delete its messages nevertheless, use trunkline topic trim")
	}
	return nil
}

// Ends returns the end of the counted records for each partition, or 0 if the partition has none or cannot be read.
// It is empty if there is nothing to delete.
func (t topicRow) Ends() string {
	ends := make([]int64, len(t.Partitions))
	for i, p := range t.Partitions {
		if p.Extent != nil && p.State != answer.StateDown && p.HighWatermark > p.Start {
			ends[i] = int64(p.HighWatermark)
		}
	}
	if !slices.ContainsFunc(ends, func(end int64) bool { return end > 0 }) {
		return ""
	}
	return strings.Trim(fmt.Sprint(ends), "[]")
}

// trim is the deletion in one partition.
type trim struct {
	To  address.Address
	Err *errcode.Error
}

// parseEnds returns the trims for a result of Ends.
func parseEnds(t topicRow, ends string) (all []trim, _ *errcode.Error) {
	damaged := errcode.New(errcode.BadArgs, "the form lacks the offsets of the records", "check the numbers below, and confirm again")
	to := address.ParseLiteral([]byte(t.Name))
	for i, text := range strings.SplitN(ends, " ", len(t.Partitions)) {
		end, err := strconv.ParseUint(text, 10, 63)
		if err != nil {
			return nil, damaged
		}
		extent := t.Partitions[i].Extent
		isGone := extent != nil && int64(extent.Start) > int64(end) // a trim to a deleted offset would fail
		if end > 0 && !isGone {
			to.Partition = partition.ID(i)
			to.Position = address.Position{Kind: address.Offset, N: int64(end)}
			all = append(all, trim{To: to})
		}
	}
	return all, nil
}

// empty deletes the records that its confirmation has counted, and keeps those that were published afterwards.
func (v *visit) empty(t topicRow) *errcode.Error {
	if err := t.checkEmptiable(); err != nil {
		return err
	}
	v.set(data{"WaitingLetters": v.lettersIn(t.Name)})
	if !v.isPost() {
		return v.show(nil)
	}
	trims, err := parseEnds(t, v.r.PostForm.Get("ends"))
	if err := cmp.Or(v.checkConfirmed("topic", t.Name, t.ID), err); err != nil {
		return v.show(data{"Err": err})
	}
	var running errgroup.Group
	running.SetLimit(trimsMax)
	for i := range trims {
		running.Go(func() error {
			_, trims[i].Err = ask(v, request.TrimTopic{To: trims[i].To, ID: t.ID})
			return nil
		})
	}
	_ = running.Wait() // each trim has its own error
	total := len(trims)
	failed := slices.DeleteFunc(trims, func(one trim) bool { return one.Err == nil })
	if len(failed) == 0 && v.r.PostForm.Has("unread") {
		return v.finish(nil, topicPath(t.Name)+"/partitions?done=empty-some")
	}
	if len(failed) == 0 {
		return v.finish(nil, topicPath(t.Name)+"/partitions?done=empty")
	}
	return v.show(data{"Page": "partly emptied", "Emptied": total - len(failed), "Total": total, "Failed": failed, "Err": failed[0].Err})
}
