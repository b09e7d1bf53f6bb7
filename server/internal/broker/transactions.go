package broker

import (
	"context"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// transactionalTopic names an adopted or restored topic in errors about the level.
const transactionalTopic = "a topic with transactions"

// UsesTransactions reports whether the logs of the topic may have transactions.
func (t *Topic) UsesTransactions() bool { return t.Meta.Transactions }

// CheckTransactions refuses a topic that cannot take part in transactions.
func (t *Topic) CheckTransactions() *errcode.Error {
	if t.IsAttached() {
		return commitlog.ErrAttached(t.Meta.Name)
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

// kindWithoutTransactions names a stream that removes records before their transaction could be decided, or returns "".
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
		return "a key-value bucket"
	case strings.HasPrefix(name, "OBJ_"):
		return "an object store"
	}
	return "a stream with limits or deleted messages"
}

// UseTransactions must succeed before a topic gets a transactional batch or a marker. The first call stores that.
func (b *Broker) UseTransactions(ctx context.Context, t *Topic) *errcode.Error {
	t = t.Current()
	if t.UsesTransactions() && !t.IsAttached() {
		return nil
	}
	if err := t.CheckTransactions(); err != nil {
		return err
	}
	if err := b.levels.Prepare(Level7, "a transaction"); err != nil {
		return err
	}
	if err := b.alter(ctx, b.topics.lookupSame(t), t.Meta.Name, Alteration{transactions: true}); err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	return nil
}

// checkTransactions refuses an alteration after which t would both use transactions and have a stream that excludes them.
func (a *Alteration) checkTransactions(t *Topic, next *setting.Stream) *errcode.Error {
	if a.transactions && !a.needsAttached {
		return t.CheckTransactions()
	}
	if kind := kindWithoutTransactions(t.Meta.Name, next); kind != "" && t.UsesTransactions() {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("%s uses transactions, so it cannot become %s", t.Meta.Name, kind),
			"purge up to a sequence, set retention.time or retention.bytes with TOPIC ALTER, or use another stream")
	}
	return nil
}
