package replication

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// trimmedRequest is the body of peer.KindTrimmedIDs, as JSON. The answer has the first ids of the records in
// [From, End); see package dedup. It is empty if there are none, and from earlier versions. A single byte means
// that the replica is not open.
type trimmedRequest struct {
	catalog.PartID
	From record.Offset `json:"from"`
	End  record.Offset `json:"end"`
	// Positions asks for the positions of imports instead. The range is empty then.
	Positions bool `json:"positions,omitempty"`
	// Producers likewise asks for the producers of deleted batches.
	Producers bool `json:"producers,omitempty"`
}

// fetchTrimmedIDs gets the message ids of the records that the leader has deleted before this follower had them.
func (d *driver) fetchTrimmedIDs(end record.Offset) error {
	ctx, cancel := context.WithTimeout(d.ctx, pluginTime)
	defer cancel()
	for r := (trimmedRequest{PartID: d.part.id, From: d.log.LogStart(), End: end}); r.From < end && d.following.link != nil; {
		question, _ := json.Marshal(r) // a text and numbers: this cannot fail
		answer, err := d.following.link.Call(ctx, peer.KindTrimmedIDs, question)
		next := end
		if err == nil && len(answer.Body) > 0 {
			next, err = d.part.served.Deduplicator().TrimmedIDs().Import(ctx, answer.Body)
		}
		if answer.Free(); err != nil {
			return fmt.Errorf("fetch the ids of trimmed records: %w", err)
		}
		r.From = max(next, r.From+1)
	}
	kept := d.part.served.Deduplicator().TrimmedIDs()
	err := d.fetchKept(ctx, trimmedRequest{PartID: d.part.id, Positions: true}, kept.ImportPositions)
	if err != nil {
		return err
	}
	return d.fetchKept(ctx, trimmedRequest{PartID: d.part.id, Producers: true}, d.part.served.Deduplicator().Evicted().Import)
}

// fetchKept does the same for the positions of imports, or for other producers.
func (d *driver) fetchKept(ctx context.Context, r trimmedRequest, save func([]byte) error) error {
	if d.following.link == nil {
		return nil
	}
	question, _ := json.Marshal(r) // a text and numbers: this cannot fail
	answer, err := d.following.link.Call(ctx, peer.KindTrimmedIDs, question)
	defer answer.Free()
	if err == nil {
		err = save(slices.Clone(answer.Body))
	}
	if err != nil {
		return fmt.Errorf("fetch the producers of trimmed records: %w", err)
	}
	return nil
}

func (d *driver) exportTrimmed(q *trimmedRequest) ([]byte, error) {
	if q.Producers {
		return d.part.served.Deduplicator().Evicted().Export()
	}
	if q.Positions {
		return d.part.served.Deduplicator().TrimmedIDs().ExportPositions()
	}
	return d.part.served.Deduplicator().TrimmedIDs().Export(d.ctx, q.From, q.End)
}

func (m *Manager) serveTrimmedIDs(r *peer.Request) {
	var q trimmedRequest
	if err := json.Unmarshal(r.Body, &q); err != nil {
		r.Reject(err)
		return
	}
	d := m.driver(q.PartID)
	started := d != nil && d.spawn(func() {
		if ids, err := d.exportTrimmed(&q); err != nil {
			r.Answer([]byte{0})
		} else {
			r.Answer(ids)
		}
	})
	if !started {
		r.Answer([]byte{0})
	}
}
