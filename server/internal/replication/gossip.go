package replication

import (
	"context"
	"encoding/json"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// A broker also gets assignments from the other brokers while it has no lease, or cannot read them from the metadata store.
// It thus finds the new leaders, and its clients go on. These assignments are copies of stored ones with their
// revisions, so they are as safe as the events of a watch.

// gossipCursor is a position in the changes that one process has seen. It is the body of peer.KindAssignments, as JSON.
// A revision would not do, because a broker sees its own changes before earlier ones of others.
type gossipCursor struct {
	Incarnation int64  `json:"incarnation"` // the first of the process
	Changes     uint64 `json:"changes"`
}

// gossipAnswer has the assignments that have changed after a cursor.
type gossipAnswer struct {
	Parts []catalog.StoredPart `json:"parts"`
	Next  gossipCursor         `json:"next"`
}

// gossipPartsMax keeps an answer below 1 MiB.
const gossipPartsMax = 2000

// gossip polls the other brokers while the watch may miss changes, until ctx ends.
func (m *Manager) gossip(ctx context.Context) {
	cursors := make(map[int32]*gossipCursor)
	for backoff.AwaitTick(ctx, tickMax) {
		for broker := range *m.live.Load() {
			if cursors[broker] == nil {
				cursors[broker] = new(gossipCursor)
			}
		}
		isWatching := m.isLeased() && !m.assignments.isStale.Load()
		if isWatching || m.self().Number == 0 || m.opt.Lost() {
			continue
		}
		var polls sync.WaitGroup
		for broker, cursor := range cursors {
			polls.Go(func() {
				if err := m.pollAssignments(ctx, broker, cursor); err != nil {
					m.log.Debug("another broker has sent no assignments", "broker", broker, "err", err)
				}
			})
		}
		polls.Wait()
	}
}

// pollAssignments applies the changes that another broker has seen, and advances the cursor.
func (m *Manager) pollAssignments(ctx context.Context, broker int32, cursor *gossipCursor) error {
	to := m.opt.Link(broker)
	if to == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, describeTime)
	defer cancel()
	question, _ := json.Marshal(cursor) // numbers: this cannot fail
	message, err := to.Call(ctx, peer.KindAssignments, question)
	defer message.Free()
	if err != nil {
		return err
	}
	var answer gossipAnswer
	if err := json.Unmarshal(message.Body, &answer); err != nil {
		return err
	}
	for _, stored := range answer.Parts {
		id, a, err := stored.Decode()
		if err != nil {
			return err
		}
		if _, known := m.assignments.get(id); known { // the other broker may still have a deleted topic
			m.assignments.note(id, a)
		}
	}
	*cursor = answer.Next
	return nil
}

func (m *Manager) serveAssignments(r *peer.Request) {
	var answer gossipAnswer
	if err := json.Unmarshal(r.Body, &answer.Next); err != nil {
		r.Reject(err)
		return
	}
	if answer.Next.Incarnation != m.opt.Incarnation {
		answer.Next = gossipCursor{Incarnation: m.opt.Incarnation}
	}
	changed := m.assignments.changedAfter(answer.Next.Changes, gossipPartsMax)
	for id, a := range changed {
		stored, err := a.Stored(id)
		if err != nil {
			r.Reject(err)
			return
		}
		answer.Parts = append(answer.Parts, stored)
		answer.Next.Changes = max(answer.Next.Changes, a.number)
	}
	text, _ := json.Marshal(answer) // numbers, texts and valid JSON: this cannot fail
	r.Answer(text)
}
