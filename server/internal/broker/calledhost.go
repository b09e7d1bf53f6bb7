package broker

import (
	"bytes"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// calledHost implements keyplacement.Host.
type calledHost struct {
	topics   *Table
	peers    *Peers
	metadata *topicStore
	pool     *pluginpool.Pool
	data     *datadir.Dir
}

func (h *calledHost) Name() string {
	if !h.peers.inCluster() {
		return "the server"
	}
	return fmt.Sprint("broker ", h.peers.id())
}

func (h *calledHost) Flag() string { return h.peers.serverFlag() }

func (h *calledHost) Metadata(ctx context.Context) (metadata.Store, error) {
	return h.metadata.connect(ctx)
}

func (h *calledHost) Partitioner(id pluginpool.ConfigID) (keyplacement.Plugin, bool) {
	p, fault := h.pool.Partitioner(id)
	return p, fault == nil
}

func (h *calledHost) Use(ids []pluginpool.ConfigID) { h.pool.Use(ids) }

func (h *calledHost) Others() map[int32]int64 {
	others := make(map[int32]int64)
	state, joined := h.peers.State()
	if joined && len(state.Members) == 0 { // they are not known yet
		others[catalog.NoBroker] = 0
	}
	for _, m := range state.Members {
		others[m.ID] = 0
		if m.Down == nil {
			others[m.ID] = max(m.Incarnation, 1) // it may answer a moment before it is registered
		}
	}
	delete(others, int32(h.data.BrokerID))
	return others
}

func (h *calledHost) Ask(ctx context.Context, broker int32, q keyplacement.Question) (keyplacement.Answer, error) {
	return callKeys.Ask(ctx, h.peers.cluster, broker, keysArgs{q})
}

// storedPerPartition is the number of records at the end of each log whose keys StoredKeys takes.
const storedPerPartition = 32

func (h *calledHost) StoredKeys(ctx context.Context, topic string) (keys []keyplacement.Entry, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	t := h.topics.Lookup([]byte(topic))
	ok = t != nil
	for id := 0; t != nil && id < len(t.partitions) && len(keys)+storedPerPartition <= KeyBatchMax; id++ {
		p := t.at(id)
		if p == nil || p.NeedsRefresh() && p.Refresh(ctx) != nil {
			ok = false
			continue
		}
		end := p.ReadBound()
		from := cursor.New(p, p.Removed().Last(max(p.Log().LogStart(), p.Tiering().EvictedBelow()), end, storedPerPartition))
		for r := (record.Record{}); ; {
			_, more, err := from.Record(ctx, end, &r)
			if ok = ok && err == nil; !more {
				break
			}
			if r.Key != nil {
				keys = append(keys, keyplacement.Entry{Key: bytes.Clone(r.Key), Partition: partition.ID(id)})
			}
		}
		from.Release()
	}
	return keys, ok || len(keys) > 0
}
