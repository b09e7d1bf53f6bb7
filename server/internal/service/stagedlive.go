package service

import (
	"iter"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// RecordedMessage is a staged message for a recorded subject. Its subscribers get it after the commit.
type RecordedMessage struct {
	Subject, Header, Payload []byte

	key   []byte
	topic *stagedTopic
}

// recordedMessages has copies of such messages.
type recordedMessages struct {
	data    []byte
	entries []recordedEntry
}

type recordedEntry struct {
	topic                         *stagedTopic
	subject, header, payload, key int // their sizes in data
}

const recordedEntryBytes = 40

// add returns the bytes that it has added.
func (r *recordedMessages) add(t *stagedTopic, m *live.Message, key []byte) int {
	before := len(r.data)
	for _, part := range [...][]byte{m.Subject, m.Header, m.Payload, key} {
		r.data = append(r.data, part...)
	}
	r.entries = append(r.entries, recordedEntry{t, len(m.Subject), len(m.Header), len(m.Payload), len(key)})
	return len(r.data) - before + recordedEntryBytes
}

func (r *recordedMessages) all() iter.Seq[RecordedMessage] {
	return func(yield func(RecordedMessage) bool) {
		rest := r.data
		next := func(n int) []byte {
			part := rest[:n:n]
			rest = rest[n:]
			return part
		}
		for _, e := range r.entries {
			if !yield(RecordedMessage{next(e.subject), next(e.header), next(e.payload), next(e.key), e.topic}) {
				return
			}
		}
	}
}

// BroadcastStaged delivers the messages for recorded subjects to their current subscribers. Call it after a successful
// Commit.
func (c *Client) BroadcastStaged(s *Staged, prepare func(RecordedMessage) *live.Message) {
	for m := range s.recorded.all() {
		Route{client: c}.Broadcast(prepare(m))
	}
}
