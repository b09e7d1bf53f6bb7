package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// A request of peer.KindFetch. All integers are big-endian:
//
//	+----------+-----------+-------------+-------+------------+--------+----------------+-----------+---------+
//	| topic id | partition | incarnation | epoch | last epoch | offset | high watermark | log start | segment |
//	| 32 hex   | 4         | 8           | 4     | 4          | 8      | 8              | 8         | 8       |
//	+----------+-----------+-------------+-------+------------+--------+----------------+-----------+---------+
//
// The byte 1 follows if the topic is tiered.
//
// Its answer, with batches or the text of a refusal at the end. Only the batches have checksums:
//
//	+------+-------+--------+----------------+-----------+---------+-----------
//	| kind | epoch | offset | high watermark | log start | segment | data
//	| 1    | 4     | 8      | 8              | 8         | 8       |
//	+------+-------+--------+----------------+-----------+---------+-----------
//
// An answer with batches needs no epoch and offset, and has these fields in their place. The ages are those of the
// segment, in seconds.
//
//	+-----------------+------------------------+-------------------------+
//	| throttled bytes | age of the last record | age of the first record |
//	| 4               | 4, below 2^31          | 4                       |
//	+-----------------+------------------------+-------------------------+
//
// If the batches are from the cleaned part of a log, the kind is replyCleaned, and a commitlog.Origin precedes them.
//
//	+-------+-------+--------+
//	| clean | reach | purged |
//	| 8     | 8     | 8      |
//	+-------+-------+--------+
const (
	originBytes  = 3 * 8
	topicIDBytes = 32
	marksBytes   = 3 * 8
	requestBytes = topicIDBytes + 4 + 8 + 4 + 4 + 8 + marksBytes
	replyBytes   = 1 + 4 + 8 + marksBytes
)

var errCodec = errors.New("malformed message about a replica")

// marks are the offsets of a log that a follower takes over from its leader.
type marks struct {
	highWatermark, start record.Offset
	segment              record.Offset // base of the segment that holds the requested offset
}

func (m marks) append(dst []byte) []byte {
	return appendOffsets(dst, m.highWatermark, m.start, m.segment)
}

func appendOffsets(dst []byte, offsets ...record.Offset) []byte {
	for _, n := range offsets {
		dst = binary.BigEndian.AppendUint64(dst, uint64(n))
	}
	return dst
}

func offsetAt(b []byte) record.Offset { return record.Offset(binary.BigEndian.Uint64(b)) }
func epochAt(b []byte) record.Epoch   { return record.Epoch(binary.BigEndian.Uint32(b)) }
func marksAt(b []byte) marks          { return marks{offsetAt(b), offsetAt(b[8:]), offsetAt(b[16:])} }

// request asks for the records of a partition from an offset on.
type request struct {
	id          catalog.PartID
	incarnation int64 // of the follower
	replica.Fetch
	marks    // of the follower
	isTiered bool
}

func (r *request) encode() []byte {
	b := make([]byte, topicIDBytes, requestBytes+1)
	copy(b, r.id.TopicID)
	b = binary.BigEndian.AppendUint32(b, uint32(r.id.Partition))
	b = binary.BigEndian.AppendUint64(b, uint64(r.incarnation))
	b = binary.BigEndian.AppendUint32(b, uint32(r.Epoch))
	b = binary.BigEndian.AppendUint32(b, uint32(r.LastEpoch))
	b = r.marks.append(binary.BigEndian.AppendUint64(b, uint64(r.Offset)))
	if r.isTiered {
		b = append(b, 1)
	}
	return b
}

func parseRequest(b []byte) (r request, _ error) {
	r.isTiered = len(b) == requestBytes+1 && b[requestBytes] == 1
	if len(b) != requestBytes && !r.isTiered {
		return r, fmt.Errorf("%w: a request of %d bytes", errCodec, len(b))
	}
	r.id.TopicID, b = string(b[:topicIDBytes]), b[topicIDBytes:]
	r.id.Partition, r.incarnation = int(binary.BigEndian.Uint32(b)), int64(binary.BigEndian.Uint64(b[4:]))
	r.Epoch, r.LastEpoch, r.Offset, r.marks = epochAt(b[12:]), epochAt(b[16:]), offsetAt(b[20:]), marksAt(b[28:])
	if r.Offset < 0 || r.incarnation < 1 {
		return r, fmt.Errorf("%w: offset %d of incarnation %d", errCodec, r.Offset, r.incarnation)
	}
	return r, nil
}

type replyKind byte

const (
	replyRecords    replyKind = iota // the marks and the batches count
	replyDiverged                    // the epoch ends at the offset
	replyOutOfRange                  // the leader's first batch begins at the offset
	replyRefused
	replyRemovals // the follower must fetch the removals first
)

// replyCleaned is the form of replyRecords with an origin. It occurs only in encoded answers.
const replyCleaned replyKind = 16

// reply is the head of an answer.
type reply struct {
	kind   replyKind
	epoch  record.Epoch
	offset record.Offset
	marks

	// For replyRecords, in place of epoch and offset.
	throttled int // bytes of the batches that count for the rate of moves
	age       storage.Age

	origin commitlog.Origin // for replyRecords
}

func (r reply) encode() []byte {
	if r.kind == replyRecords {
		seconds := func(d time.Duration) record.Offset { return record.Offset(max(0, d/time.Second)) }
		r.epoch, r.offset = record.Epoch(r.throttled), min(seconds(r.age.Last), math.MaxInt32)<<32|min(seconds(r.age.First), math.MaxUint32)
	}
	b := binary.BigEndian.AppendUint32(append(make([]byte, 0, replyBytes), byte(r.kind)), uint32(r.epoch))
	b = r.marks.append(binary.BigEndian.AppendUint64(b, uint64(r.offset)))
	if r.origin != (commitlog.Origin{}) {
		b[0] = byte(replyCleaned)
		b = appendOffsets(b, r.origin.Clean, r.origin.Reach, r.origin.Purged)
	}
	return b
}

func parseReply(b []byte) (r reply, data []byte, _ error) {
	cleaned := len(b) >= replyBytes+originBytes && replyKind(b[0]) == replyCleaned
	if len(b) < replyBytes || !cleaned && replyKind(b[0]) > replyRemovals || offsetAt(b[5:]) < 0 {
		return r, nil, fmt.Errorf("%w: an answer of %d bytes", errCodec, len(b))
	}
	r = reply{kind: replyKind(b[0]), epoch: epochAt(b[1:]), offset: offsetAt(b[5:]), marks: marksAt(b[13:])}
	if data = b[replyBytes:]; cleaned {
		r.origin = commitlog.Origin{Clean: offsetAt(data), Reach: offsetAt(data[8:]), Purged: offsetAt(data[16:])}
		r.kind, data = replyRecords, data[originBytes:]
	}
	if r.kind == replyRecords {
		r.throttled, r.age = int(r.epoch), storage.Age{First: time.Duration(uint32(r.offset)) * time.Second, Last: time.Duration(r.offset>>32) * time.Second}
	}
	return r, data, nil
}

// hasRecords reports whether a reply is of the kind that has plain records.
func hasRecords(b []byte) bool { return len(b) > 0 && replyKind(b[0]) == replyRecords }

var errInsideBatch = errors.New("the log ends inside a batch of the leader")

// firstRun checks batches that continue a log at an offset, and returns those with the epoch of the first. The follower
// fetches the others again.
func firstRun(batches []byte, from record.Offset) (logio.WriteGroup, error) {
	g := logio.WriteGroup{Base: from, Next: from, MaxTimestamp: -1}
	for rest := batches; len(rest) > 0; {
		size, err := record.SizeOf(rest)
		if err == nil && size > len(rest) {
			err = record.ErrShort
		}
		if err == nil {
			err = record.Batch(rest[:size]).Check()
		}
		if err != nil {
			return g, fmt.Errorf("the batch at offset %d is damaged: %w", g.Next, err)
		}
		b := record.Batch(rest[:size])
		if b.Epoch() != record.Batch(batches).Epoch() {
			break
		}
		if b.BaseOffset() < from && from < b.NextOffset() {
			return g, errInsideBatch
		}
		if b.BaseOffset() != g.Next {
			return g, fmt.Errorf("the leader's log continues at offset %d and not at %d", b.BaseOffset(), g.Next)
		}
		g.Bytes, g.Next, g.MaxTimestamp = batches[:len(g.Bytes)+size], b.NextOffset(), max(g.MaxTimestamp, b.MaxTimestamp())
		rest = rest[size:]
	}
	return g, nil
}
