package deadletter

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
)

// A letter is its record with more headers, from group.HeaderCause to group.HeaderID. Clients can write such headers, too.
// So the last one has a signature, made with the seal of the letter's topic.
//
// A client can also copy a letter with its signature. So the signature covers the partition and a floor: the end of the
// log, but at least the End of all earlier redrives. The redrive that reads the letter moves the End
// above its floor. Later redrives recognise the copies by that, also after the letter was deleted.
// They also recognise a new letter below the End, in a log that was restored or has lost its tail.

const (
	// shieldPrefix precedes the name of a record's header that would act in the topic of its letter.
	shieldPrefix = "Dead-Letter-Original-"
	// headerKey has the record's key, or null, if the letter needs a key of its own.
	headerKey = "Dead-Letter-Key"
)

// Origin describes the record that a letter was made of.
type Origin struct {
	Address string

	topicID   string // empty in the letters of earlier versions
	timestamp int64
	floor     record.Offset // of a signed letter; otherwise its offset
}

// MayBeOf reports whether the record may be of a topic, and not of an earlier one with its name. A restored or copied
// topic has a new id. Then, and without an id, the record must not be older than createdMS.
func (o Origin) MayBeOf(t *broker.Topic, createdMS int64) bool {
	if o.topicID == "" {
		return predatesSeals(t) && o.timestamp >= createdMS
	}
	isCopy := t.Meta.Origin != "" || t.Meta.Mirror.Cluster != ""
	return o.topicID == t.Meta.ID || o.topicID == t.Meta.Mirror.Source || isCopy && o.timestamp >= createdMS
}

// predatesSeals reports whether a topic was created without a seal. A letter without an id belongs to the topic that had
// the name at the upgrade, so never to a later one.
func predatesSeals(t *broker.Topic) bool {
	return t.Meta.Seal.Key == "" || len(t.Meta.Seal.From) > 0
}

// idFields is the number of fields in group.HeaderID.
const idFields = 4

func originOf(r *record.Record) Origin {
	o := Origin{Address: lastHeader(r, group.HeaderSource), timestamp: r.Timestamp}
	if fields := strings.SplitN(string(group.LetterID(r)), ".", idFields); len(fields) == idFields {
		o.timestamp, _ = strconv.ParseInt(fields[0], 10, 64) // only a forged one is no number
		o.topicID = fields[1]
	}
	return o
}

// Parse returns the origin of the record at an offset, and whether the server has stored it as a dead letter.
func Parse(t *broker.Topic, id partition.ID, off record.Offset, r *record.Record) (_ Origin, isLetter bool) {
	o := originOf(r)
	seal := &t.Meta.Seal
	if seal.Key != "" {
		if signed, ok := verify(t, id, r, o); ok {
			return signed, true
		}
	}
	o.floor = off
	return o, o.Address != "" && (seal.Key == "" || off < seal.From[id])
}

// verify returns the origin with its floor, and whether the signature is valid.
func verify(t *broker.Topic, id partition.ID, r *record.Record, o Origin) (Origin, bool) {
	fields := strings.SplitN(string(group.LetterID(r)), ".", idFields)
	if len(fields) < idFields {
		return o, false
	}
	floor, _ := strconv.ParseInt(fields[2], 10, 64) // only a forged one is no number
	o.floor = record.Offset(floor)
	unsigned := *r
	unsigned.Headers = r.Headers[:len(r.Headers)-1]
	return o, hmac.Equal(group.LetterID(r), sign(t.Meta.Seal.Key, id, &unsigned, o))
}

// sign returns the value of group.HeaderID for a letter in a partition.
func sign(key string, id partition.ID, r *record.Record, o Origin) []byte {
	fields := fmt.Sprintf("%d.%s.%d", o.timestamp, o.topicID, o.floor)
	signature := digest(hmac.New(sha256.New, []byte(key)), r, fields, strconv.Itoa(int(id)))
	return fmt.Appendf(nil, "%s.%x", fields, signature)
}

// Digest is a hash of a record.
type Digest [16]byte

// digest covers some texts, and a record without its timestamp.
func digest(h hash.Hash, r *record.Record, texts ...string) Digest {
	var length [8]byte
	write := func(field []byte) {
		binary.BigEndian.PutUint64(length[:], uint64(len(field)))
		h.Write(length[:])
		h.Write(field)
	}
	for _, text := range texts {
		write([]byte(text))
	}
	write(r.Key)
	write(r.Value)
	for _, header := range r.Headers {
		write(header.Key)
		write(header.Value)
	}
	return Digest(h.Sum(nil))
}

// lastHeader returns the value of the last header with this name. Earlier ones belong to the record.
func lastHeader(rec *record.Record, name string) string {
	for _, h := range slices.Backward(rec.Headers) {
		if string(h.Key) == name {
			return string(h.Value)
		}
	}
	return ""
}

// wrap makes a record an unsigned letter that removes and hides nothing in its topic.
func wrap(t *broker.Topic, r *record.Record, added []record.Header) {
	for i, h := range r.Headers {
		if wouldAct(&t.Set, h) || bytes.HasPrefix(h.Key, []byte(shieldPrefix)) {
			r.Headers[i].Key = append([]byte(shieldPrefix), h.Key...)
		}
	}
	r.Headers = append(r.Headers, added...)
	unique := datadir.RandomID()[:16]
	if t.Set.IsCompacted() {
		r.Headers = append(r.Headers, record.Header{Key: []byte(headerKey), Value: r.Key})
		r.Key = []byte("dead-letter-" + unique)
	}
	if t.Set.Stream.Config.PerSubject > 0 {
		r.Headers = append(r.Headers, record.Header{Key: []byte(jetstream.SubjectHeader), Value: []byte(t.Meta.Name + "." + unique)})
	}
}

// wouldAct reports whether a header could remove, hide or schedule records in a topic.
func wouldAct(set *setting.Topic, h record.Header) bool {
	switch string(h.Key) {
	case jetstream.RollupHeader:
		return set.Stream.Config.Rollups
	case jetstream.TTLHeader:
		return set.Stream.Config.TTLs
	case jetstream.IDHeader:
		return set.AppendTime // otherwise see group.HasLetterTime
	case jetstream.SubjectHeader:
		return group.MatchesAny(set.Patterns(), h.Value)
	}
	return schedule.IsHeader(h) && (set.Stream.Config.Schedules || set.Subjects != "") // the leader may allow schedules already
}

// Strip makes a dead letter the record that it was made of.
func Strip(r *record.Record) {
	isWrapped := group.LetterID(r) != nil
	r.Timestamp = originOf(r).timestamp
	for i, h := range slices.Backward(r.Headers) {
		if string(h.Key) == headerKey {
			r.Key = h.Value
		}
		if string(h.Key) == group.HeaderCause {
			r.Headers = r.Headers[:i]
			break
		}
	}
	for i := 0; isWrapped && i < len(r.Headers); i++ {
		r.Headers[i].Key = bytes.TrimPrefix(r.Headers[i].Key, []byte(shieldPrefix))
	}
}
