// Package recordsize says which bytes of a record count against a topic's message.bytes.
//
// A stored record does not show the origin of a header. So all headers count when a client publishes the record, and
// the server's headers are recognised by their names only when the record is copied.
package recordsize

import (
	"bytes"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// AddedMax limits the bytes that Copied leaves out, because a client can use the names of the server's headers. It has
	// room for several of the longest subjects and causes of dead letters.
	AddedMax = 32 << 10
	// BatchExtraMax is how far a batch with one copied record can exceed message.bytes, including its framing.
	BatchExtraMax = 2 * AddedMax
)

// Total returns the bytes of the key, the value and all headers. It is an upper bound for Published and Copied.
func Total(r *record.Record) int {
	n := len(r.Key) + len(r.Value)
	for i := range r.Headers {
		n += len(r.Headers[i].Key) + len(r.Headers[i].Value)
	}
	return n
}

// Published returns the size of a client's record. Only its subject does not count.
func Published(r *record.Record) int {
	if subject, plain := jetstream.CutSubject(r); jetstream.IsSubject(subject) {
		return Total(&plain)
	}
	return Total(r)
}

// Copied returns the size of a record without the headers and the key that the server may have added.
func Copied(r *record.Record) int {
	added := 0
	isKeyAdded := bytes.HasPrefix(r.Key, []byte("dead-letter-"))
	for _, h := range r.Headers {
		if isAdded(h.Key) {
			added += len(h.Key) + len(h.Value)
			isKeyAdded = isKeyAdded || bytes.Equal(h.Value, r.Key) // a subject is the default key
		}
	}
	if isKeyAdded {
		added += len(r.Key)
	}
	return Total(r) - min(added, AddedMax)
}

// Imported is Copied for a record that a bridge sends. Any client can send such a record, so half of AddedMax stays free for
// the headers of later copies.
func Imported(r *record.Record) int { return max(Copied(r), Total(r)-AddedMax/2) }

// prefixes begin the names of all headers that the server and its bridges add.
var prefixes = [][]byte{[]byte("Nats-"), []byte("Dead-Letter-"), []byte("Trunkline-"), []byte("Imported-Nats-")}

func isAdded(name []byte) bool {
	for _, prefix := range prefixes {
		if bytes.HasPrefix(name, prefix) {
			return true
		}
	}
	return string(name) == "Key" // see jetstream.SetLibrarySubject
}
