package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// UsesTransactions reports whether the logs of the topic may have transactions.
func (t *Topic) UsesTransactions() bool { return t.Meta.Transactions }

// CheckTransactions refuses a topic that cannot take part in transactions.
func (t *Topic) CheckTransactions() *errcode.Error {
	if t.IsAttached() {
		return commitlog.ErrAttached(t.Meta.Name)
	}
	if fault := t.Set.CheckWritable(t.Meta.Name); fault != nil && !t.Set.IsFenced { // there, the coordinator refuses new transactions
		return fault
	}
	kind := kindWithoutTransactions(t.Meta.Name, &t.Set.Stream)
	if kind == "" {
		return nil
	}
	return errcode.New(errcode.NotSupported, fmt.Sprintf("%s is %s, which cannot take part in transactions", t.Meta.Name, kind),
		"publish outside a transaction, or use an atomic batch of JetStream")
}

// MayHaveLostMarkers reports whether a crash or an election can have cut confirmed batches off a partition.
func (t *Topic) MayHaveLostMarkers(id partition.ID) bool {
	a, _ := t.Assignment(int(id))
	return a.Unclean > 0 || t.Set.Sync != setting.SyncBatch
}

// kindWithoutTransactions names a stream whose rules an open transaction would suspend, or returns "".
func kindWithoutTransactions(name string, s *setting.Stream) string {
	retention := catalog.Retention(s.Config.Retention)
	switch {
	case retention == catalog.RetentionWork:
		return "a work queue"
	case retention != "" && retention != catalog.RetentionLimits:
		return "an interest stream"
	case s.Exact == "" && s.Config.MaxMsgs <= 0:
		return ""
	case strings.HasPrefix(name, "KV_"):
		return "a key-value store"
	case strings.HasPrefix(name, "OBJ_"):
		return "a JetStream object store"
	case s.HasLimits():
		return "a stream with limits"
	}
	return ""
}

// UseTransactions must succeed before a topic gets a transactional batch. The first call stores that.
func (b *Broker) UseTransactions(ctx context.Context, t *Topic) *errcode.Error {
	t = t.Current()
	if err := t.CheckTransactions(); err != nil {
		return err
	}
	if t.UsesTransactions() {
		return nil
	}
	var err error
	if b.peers.IsMetadataAway() {
		err = b.flagWithoutStore(ctx, t.Meta.ID)
	} else {
		err = b.alter(ctx, b.topics.lookupSame(t), t.Meta.Name, Alteration{transactions: true})
	}
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	return nil
}

// checkTransactions refuses an alteration that would give transactions to a topic that cannot have them.
func (a *Alteration) checkTransactions(t *Topic) *errcode.Error {
	if a.transactions && !a.needsAttached && !a.needsMirror {
		return t.CheckTransactions()
	}
	return nil
}

// noteEndedTransactions reports the streams that have had transactions, and refuse them now.
func (hc *HealthCheck) noteEndedTransactions(f *findings) {
	var all []string
	for _, t := range hc.topics.All() {
		if t.UsesTransactions() && t.Set.Stream.HasLimits() {
			all = append(all, fmt.Sprintf("stream %s has had transactions, and refuses them now because it has limits", t.Meta.Name))
		}
	}
	slices.Sort(all)
	notes := findings{broker: f.broker}
	notes.add(problemNoTransactions, false, all, "if its producers still need transactions, remove the limits from the stream, "+
		"and set retention.time or retention.bytes with trunkline topic alter")
	f.health.Notes = append(f.health.Notes, notes.health.Problems...)
}
