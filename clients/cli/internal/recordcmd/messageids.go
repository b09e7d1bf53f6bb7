package recordcmd

import (
	"hash/maphash"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bulk"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/lines"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

// savedIDsMax limits the memory for the ids of saved records. Further saved records are not deduplicated.
const savedIDsMax = 1 << 20

// messageIDs decides which lines of --records the topic may discard because of their Nats-Msg-Id.
//
// A line with a topic and an offset was saved from a stored record. Two such records can have the same id, for example if
// the second one came after duplicate.window, and the copy must have both.
type messageIDs struct {
	topic string // the destination
	seed  maphash.Seed
	saved map[uint64]bool // hashes of the ids in the saved lines so far
}

func newMessageIDs(topic string) messageIDs {
	return messageIDs{topic: topic, seed: maphash.MakeSeed(), saved: make(map[uint64]bool)}
}

// deduplicates reports whether a line must be stored only if its id is new to the topic.
func (ids *messageIDs) deduplicates(text []byte, m *trunkline.Message) bool {
	id := bulk.MessageID(m.Headers)
	if id == nil {
		return false
	}
	origin := lines.Origin(text)
	if origin == "" {
		return true
	}
	hash := maphash.Bytes(ids.seed, id)
	if origin == ids.topic || ids.saved[hash] || len(ids.saved) >= savedIDsMax { // its own topic may still know the id
		return false
	}
	ids.saved[hash] = true
	_, isUnfit := bulk.UnfitHeader(m.Headers)
	isOrder := func(h trunkline.Header) bool {
		return strings.HasPrefix(h.Name, "Nats-") && h.Name != jetstream.IDHeader
	}
	return !isUnfit && !slices.ContainsFunc(m.Headers, isOrder) // PUB would apply an expectation or a rollup again
}
