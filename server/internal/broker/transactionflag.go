package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// A topic needs its flag catalog.History.Transactions before its first transaction, or a broker that restarts would show
// aborted records. While the metadata store is unavailable, all running brokers keep the flag on their disks instead.
// They add it to what they read from the store, until one of them has stored it.

// unstoredName is the file with the ids of these topics, one in each line.
const unstoredName = "transactional-topics"

// unstoredFlags has the contents of that file. Only a change that runs alone writes it.
type unstoredFlags struct {
	ids atomic.Pointer[[]string] // nil: there are none
}

func (u *unstoredFlags) list() []string { return *cmp.Or(u.ids.Load(), new([]string)) }

func (u *unstoredFlags) addTo(meta *catalog.Topic) {
	meta.Transactions = meta.Transactions || slices.Contains(u.list(), meta.ID)
}

func (u *unstoredFlags) load(data *datadir.Dir) error {
	text, err := vfs.ReadFile(data.FS, filepath.Join(data.Path, unstoredName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	u.ids.Store(new(strings.Fields(string(text))))
	return err
}

func (u *unstoredFlags) replace(data *datadir.Dir, ids []string) error {
	err := data.WriteFile(unstoredName, strings.Join(ids, "\n"))
	if err == nil {
		u.ids.Store(&ids)
	}
	return err
}

// callFlag is flagOwn.
var callFlag = call.New[flagArgs, call.NoResult](call.Broker, "flag_transactions")

type flagArgs struct {
	TopicID  string `json:"topic_id"`
	OnlyDisk bool   `json:"only_disk,omitempty"`
}

// flagWithoutStore writes the flag to all disks first, because a broker accepts transactions once it is in its memory.
func (b *Broker) flagWithoutStore(ctx context.Context, topicID string) error {
	if err := b.flagEverywhere(ctx, flagArgs{TopicID: topicID, OnlyDisk: true}); err != nil {
		return err
	}
	return b.flagEverywhere(ctx, flagArgs{TopicID: topicID})
}

// flagEverywhere calls flagOwn at all registered brokers. This one comes last, so that it repeats a failed attempt.
func (b *Broker) flagEverywhere(ctx context.Context, a flagArgs) error {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	state, _ := b.peers.State()
	for _, m := range state.Members {
		if !m.Registered || m.ID == b.ID() {
			continue
		}
		if _, err := callFlag.Ask(ctx, b.peers.cluster, m.ID, a); err != nil {
			what := fmt.Sprintf("the first transaction of a topic needs the metadata store or all brokers, and broker %d has failed: %v", m.ID, err)
			return errcode.New(errcode.MetadataUnavailable, what, "try again")
		}
	}
	return b.flagOwn(ctx, a)
}

// flagOwn sets the flag of a topic on this broker's disk and, unless a.OnlyDisk is set, in its memory.
func (b *Broker) flagOwn(ctx context.Context, a flagArgs) error {
	return b.changes.alone(ctx, func(context.Context) error {
		t := b.topics.LookupID(a.TopicID)
		if t == nil {
			return errOvertaken
		}
		if err := t.CheckTransactions(); err != nil {
			return err
		}
		if t.UsesTransactions() {
			return nil
		}
		if flags := &b.metadata.unstored; !slices.Contains(flags.list(), a.TopicID) {
			if err := flags.replace(b.Data(), append(slices.Clone(flags.list()), a.TopicID)); err != nil {
				return err
			}
		}
		if a.OnlyDisk {
			return nil
		}
		meta := t.Meta
		meta.Transactions = true
		_, err := b.replaceLocked(t, meta, t.Set)
		return err
	})
}

// storeFlags moves the flags to the metadata store whenever that is available, until ctx ends.
func (b *Broker) storeFlags(ctx context.Context) error {
	for backoff.AwaitTick(ctx, reconcilePause) {
		if len(b.metadata.unstored.list()) == 0 || b.peers.IsMetadataAway() {
			continue
		}
		if err := b.changes.run(ctx, b.storeFlagsLocked); err != nil {
			b.log.Debug("the metadata store does not show all topics with transactions; will retry", "err", err)
		}
	}
	return nil
}

func (b *Broker) storeFlagsLocked(ctx context.Context) error {
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	stored, err := catalog.Load(ctx, store)
	if err != nil {
		return err
	}
	for _, meta := range stored.Topics {
		if meta.Transactions || !slices.Contains(b.metadata.unstored.list(), meta.ID) {
			continue
		}
		meta.Transactions = true
		if err := catalog.Update(ctx, store, &meta); err != nil {
			return err
		}
	}
	if err := b.peers.cluster.Copies().Save(ctx); err != nil {
		return err
	}
	return b.metadata.unstored.replace(b.Data(), nil)
}
