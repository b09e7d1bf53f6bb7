package remote

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// All requests begin with the partition, and all integers are big-endian:
//
//	+----------+-----------+---------+-------+-----------------+------------------
//	| topic id | partition | known   | run   | removed         | more
//	| 16 bytes | 4         | 8       | 8     | length 2, text  |
//	+----------+-----------+---------+-------+-----------------+------------------
//
// known is the number of truncations of the log that the sender knows, in the leader's process with the number run.
// removed is the removal.Position of the sender, or empty if it has none.
//
// An answer is a byte for the outcome, the state of the partition (see state), and data or a fault as JSON. With
// outcomeRemoved, an update of the removals and its length in four bytes come between them. In KindMoved it is the rest.
const headBytes = 16 + 4 + 8 + 8 + 2 // without a position

// errCodec means that a message of another broker cannot be read.
var errCodec = errors.New("malformed message of a broker")

// key identifies a partition.
type key struct {
	topicID string
	id      partition.ID
}

func keyOf(p storage.Partition) key { return key{p.TopicID, p.ID} }

// head is the beginning of a request.
type head struct {
	key
	known   uint64
	run     uint64
	removed removal.Position
}

func (h *head) append(dst []byte) []byte {
	n := len(dst)
	dst = append(dst, make([]byte, 16)...)
	if len(h.topicID) == 32 {
		_, _ = hex.Decode(dst[n:], []byte(h.topicID)) // ids that are not 32 hex digits are unknown to the leader
	}
	dst = binary.BigEndian.AppendUint32(dst, uint32(h.id))
	dst = binary.BigEndian.AppendUint64(dst, h.known)
	if dst = binary.BigEndian.AppendUint64(dst, h.run); h.removed == (removal.Position{}) {
		return appendText(dst, "")
	}
	return h.removed.Append(binary.BigEndian.AppendUint16(dst, removal.PositionBytes))
}

func parseHead(b []byte) (h head, rest []byte, err error) {
	if len(b) < headBytes {
		return h, nil, fmt.Errorf("%w: a request of %d bytes", errCodec, len(b))
	}
	h = head{
		key:   key{topicID: hex.EncodeToString(b[:16]), id: partition.ID(binary.BigEndian.Uint32(b[16:]))},
		known: binary.BigEndian.Uint64(b[20:]), run: binary.BigEndian.Uint64(b[28:]),
	}
	position, rest, err := cutText(b[36:])
	h.removed = removal.PositionAt([]byte(position))
	if err == nil && h.id < 0 {
		err = fmt.Errorf("%w: partition %d", errCodec, h.id)
	}
	return h, rest, err
}

// state describes a partition at its leader.
type state struct {
	run         uint64        // random number of the leader's process
	truncations uint64        // of the log in this process
	fell        record.Offset // the lowest high watermark since the truncations that the requester knows; -1: it did not fall
	opened      record.Offset // end of the log when the process opened it
	age         time.Duration // of the process
	start, end  record.Offset // of the committed records
	bytes       int64
	segments    int32
	epoch       record.Epoch
	durability  string
	down        string // why the log is offline, or empty
	// Only for a partition with transactions; see commitlog.Report.
	stable, openedBound record.Offset
	hidden              string

	// Only for a tiered partition.
	localStart record.Offset
	startFault string // why start may be too low, as a fault; or empty
}

// stateBytes is the size of a state without its texts, which follow with a length byte or two.
const stateBytes = 8*8 + 2*4

// flagStable in the number of segments means that more follows the texts: stable and openedBound in eight bytes each,
// and the update of the hidden offsets after its length in four.
const flagStable = 1 << 31

// flagTiered likewise means that startFault and eight bytes of localStart follow the texts, before the part of flagStable.
const flagTiered = 1 << 30

// patienceShift is the place of tier.PatienceOf, in milliseconds, in the limit of a KindRead for a tiered partition.
// flagSparse there stands for tier.WithoutReadAhead, and flagAborted for tier.WithAborted.
const patienceShift, flagSparse, flagAborted = 40, 1 << 39, 1 << 38

func (s *state) append(dst []byte) []byte {
	for _, n := range []uint64{s.run, s.truncations, uint64(s.fell), uint64(s.opened), uint64(s.start), uint64(s.end), uint64(s.bytes), uint64(s.age)} {
		dst = binary.BigEndian.AppendUint64(dst, n)
	}
	segments := uint32(s.segments)
	if s.hidden != "" {
		segments |= flagStable
	}
	if s.localStart > 0 || s.startFault != "" {
		segments |= flagTiered
	}
	dst = binary.BigEndian.AppendUint32(dst, segments)
	dst = binary.BigEndian.AppendUint32(dst, uint32(s.epoch))
	dst = appendText(appendText(dst, s.durability), s.down)
	if segments&flagTiered != 0 {
		dst = binary.BigEndian.AppendUint64(appendText(dst, s.startFault), uint64(s.localStart))
	}
	if s.hidden == "" {
		return dst
	}
	dst = binary.BigEndian.AppendUint64(dst, uint64(s.stable))
	dst = binary.BigEndian.AppendUint64(dst, uint64(s.openedBound))
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(s.hidden))), s.hidden...)
}

func (s *state) cutTiered(b []byte) (rest []byte, err error) {
	s.startFault, rest, err = cutText(b)
	if err != nil || len(rest) < 8 {
		return nil, fmt.Errorf("%w: the start of the local log is cut off", errCodec)
	}
	s.segments &^= flagTiered
	s.localStart = record.Offset(binary.BigEndian.Uint64(rest))
	if s.localStart < 0 || s.localStart > s.end {
		return nil, fmt.Errorf("%w: the local start %d of a log that ends at %d", errCodec, s.localStart, s.end)
	}
	return rest[8:], nil
}

func (s *state) cutStable(b []byte) (rest []byte, _ error) {
	const fixedBytes = 8 + 8 + 4
	if len(b) < fixedBytes || int64(binary.BigEndian.Uint32(b[16:])) > int64(len(b)-fixedBytes) {
		return nil, fmt.Errorf("%w: the hidden offsets are cut off", errCodec)
	}
	end := fixedBytes + int(binary.BigEndian.Uint32(b[16:]))
	s.segments &= flagStable - 1
	s.stable = record.Offset(binary.BigEndian.Uint64(b))
	s.openedBound = record.Offset(binary.BigEndian.Uint64(b[8:]))
	s.hidden = string(b[fixedBytes:end])
	if min(s.stable, s.openedBound) < 0 || s.stable > s.end || s.hidden == "" {
		return nil, fmt.Errorf("%w: the stable offset %d of a log that ends at %d", errCodec, s.stable, s.end)
	}
	return b[end:], nil
}

func (s *state) report() commitlog.Report {
	if s.hidden == "" {
		return commitlog.Report{HighWatermark: s.end, Stable: s.end, Opened: s.opened}
	}
	return commitlog.Report{HighWatermark: s.end, Stable: s.stable, Opened: s.openedBound, Hidden: []byte(s.hidden)}
}

func parseState(b []byte) (s state, rest []byte, err error) {
	if len(b) < stateBytes {
		return s, nil, fmt.Errorf("%w: a state of %d bytes", errCodec, len(b))
	}
	at := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	s = state{
		run: at(0), truncations: at(1), fell: record.Offset(at(2)), opened: record.Offset(at(3)),
		start: record.Offset(at(4)), end: record.Offset(at(5)), bytes: int64(at(6)),
		age: time.Duration(at(7)), segments: int32(binary.BigEndian.Uint32(b[64:])), epoch: record.Epoch(binary.BigEndian.Uint32(b[68:])),
	}
	if s.durability, rest, err = cutText(b[stateBytes:]); err == nil {
		s.down, rest, err = cutText(rest)
	}
	if err == nil && s.segments&flagTiered != 0 {
		rest, err = s.cutTiered(rest)
	}
	if err == nil && uint32(s.segments)&flagStable != 0 {
		rest, err = s.cutStable(rest)
	}
	if err == nil && (s.start < 0 || s.end < s.start || s.bytes < 0) {
		err = fmt.Errorf("%w: a log from %d to %d", errCodec, s.start, s.end)
	}
	return s, rest, err
}

// textMax limits the texts in a state and in an outcome.
const textMax = 1 << 15

func appendText(dst []byte, text string) []byte {
	text = text[:min(len(text), textMax)]
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(text))), text...)
}

func cutText(b []byte) (string, []byte, error) {
	if len(b) < 2 || len(b) < 2+int(binary.BigEndian.Uint16(b)) {
		return "", nil, fmt.Errorf("%w: a text is cut off", errCodec)
	}
	n := 2 + int(binary.BigEndian.Uint16(b))
	return string(b[2:n]), b[n:], nil
}

// Outcomes of a request, the first byte of an answer.
const (
	outcomeOK      byte = 0 // the state and data follow
	outcomeFailed  byte = 1 // the state and a fault follow
	outcomeUnknown byte = 2 // the broker does not lead the partition: a fault follows
	outcomeRemoved byte = 3 // outcomeOK with removals
)

// fault is an error as JSON.
type fault struct {
	Code errcode.Code `json:"code"`
	What string       `json:"what"`
	Hint string       `json:"hint,omitempty"`
	// JetStream is the number that the error has there, see jetstream.Number.
	JetStream int  `json:"jetstream,omitempty"`
	NotLeader bool `json:"not_leader,omitempty"` // see commitlog.ErrNotLeader
	// Resume is the first offset after the damage, for CORRUPT.
	Resume  record.Offset `json:"resume,omitempty"`
	Pending bool          `json:"pending,omitempty"` // see tier.ErrPending

	NotTrimmed bool `json:"not_trimmed,omitempty"` // see tier.ErrNotTrimmed
}

// whatMax limits the text of a fault, so that it fits into an outcome.
const whatMax = 4 << 10

func appendFault(dst []byte, e *errcode.Error) []byte {
	what := e.What[:min(len(e.What), whatMax)]
	f := fault{
		Code: e.Code, What: what, Hint: e.Hint, JetStream: jetstream.Number(e), Resume: resumeOf(e),
		NotLeader: errors.Is(e, commitlog.ErrNotLeader), Pending: errors.Is(e, tier.ErrPending), NotTrimmed: errors.Is(e, tier.ErrNotTrimmed),
	}
	text, _ := json.Marshal(f) // texts and a number: this cannot fail
	return append(dst, text...)
}

func parseFault(b []byte) (*errcode.Error, error) {
	var f fault
	if err := json.Unmarshal(b, &f); err != nil || f.Code == "" {
		return nil, fmt.Errorf("%w: a fault of %d bytes", errCodec, len(b))
	}
	if f.Resume > 0 {
		return errcode.Wrap(f.Code, &skipError{errors.New(f.What), f.Resume}, f.What, f.Hint), nil
	}
	if f.Pending {
		return errcode.Wrap(f.Code, tier.ErrPending, f.What, f.Hint), nil
	}
	if f.NotLeader {
		return errcode.Wrap(f.Code, commitlog.ErrNotLeader, f.What, f.Hint), nil
	}
	if f.NotTrimmed {
		return errcode.Wrap(f.Code, tier.ErrNotTrimmed, f.What, f.Hint), nil
	}
	return jetstream.WithNumber(errcode.New(f.Code, f.What, f.Hint), f.JetStream), nil
}

// A group follows the head of KindAppend:
//
//	+-------+---------+-------------------------------------+---------
//	| flags | records | conditions of each record, if any   | batches
//	| 1     | 4       | id 16, next offset 8, last id 16    |
//	+-------+---------+-------------------------------------+---------
const (
	flagConditions byte = 1
	flagEarly      byte = 2   // the offsets are wanted before readers can see the records
	flagEpoch      byte = 4   // the leader epoch follows the number of records, in four bytes
	flagLeaderOnly byte = 8   // acks=1
	flagChains     byte = 16  // in place of conditions: the number of batches, and the chain of each, in four bytes each
	flagSchedules  byte = 32  // Forwarded.SchedulesChecked
	flagNoRollup   byte = 64  // Forwarded.RollupDenied
	flagAtomic     byte = 128 // the conditions are followed by Conditions.Atomic of each record, in two bytes
	conditionBytes      = 16 + 8 + 16
)

func appendGroup(dst []byte, g *commitlog.Forwarded) []byte {
	flags := byte(0)
	if len(g.Conditions) > 0 {
		flags |= flagConditions
	}
	if slices.ContainsFunc(g.Conditions, func(c commitlog.Conditions) bool { return c.Atomic > 0 }) {
		flags |= flagAtomic
	}
	if len(g.Chains) > 0 {
		flags |= flagChains
	}
	if g.Early != nil {
		flags |= flagEarly
	}
	if g.Replicated {
		flags |= flagEpoch
	}
	if g.RollupDenied {
		flags |= flagNoRollup
	}
	if g.SchedulesChecked {
		flags |= flagSchedules
	}
	if g.LeaderOnly {
		flags |= flagLeaderOnly
	}
	dst = binary.BigEndian.AppendUint32(append(dst, flags), uint32(g.Records))
	if g.Replicated {
		dst = binary.BigEndian.AppendUint32(dst, uint32(g.Epoch))
	}
	if len(g.Chains) > 0 {
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(g.Chains)))
	}
	for _, first := range g.Chains {
		dst = binary.BigEndian.AppendUint32(dst, uint32(first))
	}
	for i := range g.Conditions {
		c := &g.Conditions[i]
		dst = append(dst, c.ID[:]...)
		dst = binary.BigEndian.AppendUint64(dst, uint64(c.Next))
		dst = append(dst, c.LastID[:]...)
	}
	if flags&flagAtomic != 0 {
		for i := range g.Conditions {
			dst = binary.BigEndian.AppendUint16(dst, g.Conditions[i].Atomic)
		}
	}
	return dst
}

// parseGroup reads a group. Only errors in its structure wrap errCodec, not those in the batches. They concern no other
// message.
func parseGroup(b []byte) (g commitlog.Forwarded, early bool, _ error) {
	if len(b) < 5 || b[0]&flagEpoch != 0 && len(b) < 9 {
		return g, false, fmt.Errorf("%w: a group of %d bytes", errCodec, len(b))
	}
	flags := b[0]
	g.Records = int32(binary.BigEndian.Uint32(b[1:]))
	b = b[5:]
	g.LeaderOnly = flags&flagLeaderOnly != 0
	g.SchedulesChecked = flags&flagSchedules != 0
	g.RollupDenied = flags&flagNoRollup != 0
	if g.Replicated = flags&flagEpoch != 0; g.Replicated {
		g.Epoch, b = record.Epoch(binary.BigEndian.Uint32(b)), b[4:]
	}
	if flags&flagChains != 0 {
		var err error
		if g.Chains, b, err = cutChains(b); err != nil {
			return g, false, err
		}
	} else if flags&flagConditions != 0 {
		if g.Records < 1 || len(b)/conditionBytes < int(g.Records) {
			return g, false, fmt.Errorf("%w: conditions of %d records in %d bytes", errCodec, g.Records, len(b))
		}
		g.Conditions = make([]commitlog.Conditions, g.Records)
		for i := range g.Conditions {
			g.Conditions[i] = commitlog.Conditions{ID: msgid.ID(b[:16]), Next: record.Offset(binary.BigEndian.Uint64(b[16:])), LastID: msgid.ID(b[24:40])}
			g.Conditions[i].SchedulesChecked = g.SchedulesChecked
			b = b[conditionBytes:]
		}
	}
	if flags&flagAtomic != 0 {
		var err error
		b, err = cutAtomic(b, g.Conditions)
		if err != nil {
			return g, false, err
		}
	}
	g.Batches = b
	return g, flags&flagEarly != 0, checkGroup(&g)
}

// cutAtomic sets the lengths of the atomic batches. These neither overlap nor exceed the group.
func cutAtomic(b []byte, all []commitlog.Conditions) (rest []byte, _ error) {
	if len(b) < 2*len(all) {
		return nil, fmt.Errorf("%w: the atomic batches are cut off", errCodec)
	}
	end := 0
	for i := range all {
		n := binary.BigEndian.Uint16(b[2*i:])
		if n > 0 && i < end || i+int(n) > len(all) {
			return nil, fmt.Errorf("%w: an atomic batch of %d records begins at record %d of %d", errCodec, n, i, len(all))
		}
		all[i].Atomic = n
		end = max(end, i+int(n))
	}
	return b[2*len(all):], nil
}

func cutChains(b []byte) (chains []int32, rest []byte, _ error) {
	if len(b) < 4 || int64(binary.BigEndian.Uint32(b)) >= int64(len(b)/4) {
		return nil, nil, fmt.Errorf("%w: the chains are cut off", errCodec)
	}
	chains = make([]int32, binary.BigEndian.Uint32(b))
	for i := range chains {
		b = b[4:]
		if chains[i] = int32(binary.BigEndian.Uint32(b)); chains[i] < 0 || int(chains[i]) > i {
			return nil, nil, fmt.Errorf("%w: batch %d is in chain %d", errCodec, i, chains[i])
		}
	}
	return chains, b[4:], nil
}

// checkGroup checks that the batches are whole and undamaged, and have the announced number of records.
func checkGroup(g *commitlog.Forwarded) error {
	n, batches := int64(0), 0
	for rest := g.Batches; len(rest) > 0; batches++ {
		size, err := record.SizeOf(rest)
		if err == nil && size > len(rest) {
			err = record.ErrShort
		}
		if err == nil {
			err = record.Batch(rest[:size]).Check()
		}
		if err != nil {
			return fmt.Errorf("a batch is damaged: %w", err)
		}
		n += int64(record.Batch(rest[:size]).LastDelta()) + 1
		rest = rest[size:]
	}
	if len(g.Chains) > 0 && len(g.Chains) != batches {
		return fmt.Errorf("there are %d batches, announced are %d", batches, len(g.Chains))
	}
	if n == 0 || n != int64(g.Records) {
		return fmt.Errorf("the batches have %d records, announced are %d", n, g.Records)
	}
	return nil
}

// checkEnd returns an error if there is data after the end of a message.
func checkEnd(rest []byte) error {
	if len(rest) > 0 {
		return fmt.Errorf("%w: it has %d bytes too many", errCodec, len(rest))
	}
	return nil
}

// checkRead checks the size of the answer to a read. Only a single batch may exceed the limit.
func checkRead(batches []byte, limit int64) error {
	if int64(len(batches)) <= limit {
		return nil
	}
	if size, err := record.SizeOf(batches); err != nil || size != len(batches) {
		return fmt.Errorf("%w: %d bytes of records, the limit is %d", errCodec, len(batches), limit)
	}
	return nil
}

// An early offset is sent before the answer to a group with flagEarly: the index of the record in four bytes, and eight
// for the offset. The index is 0 in a group without conditions, which has one offset.
const earlyBytes = 4 + 8

func appendEarly(dst []byte, index int, at record.Offset) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(dst, uint32(index)), uint64(at))
}

// parseEarly reads an early offset of a group with n outcomes.
func parseEarly(b []byte, n int) (index int32, at record.Offset, _ error) {
	if len(b) != earlyBytes {
		return 0, 0, fmt.Errorf("%w: an early offset of %d bytes", errCodec, len(b))
	}
	i, at := binary.BigEndian.Uint32(b), record.Offset(binary.BigEndian.Uint64(b[4:]))
	if int64(i) >= int64(n) || at < 0 {
		return 0, 0, fmt.Errorf("%w: early offset %d of record %d, there are %d", errCodec, at, i, n)
	}
	return int32(i), at, nil
}

// Outcomes of a group: the durability, and for each outcome the offset, a byte and perhaps a fault as a text.
const (
	writtenOK        byte = 0
	writtenDuplicate byte = 1
	writtenFailed    byte = 2
)

func appendOutcomes(dst []byte, all []commitlog.Outcome) []byte {
	durability := ""
	for i := range all {
		if all[i].Err == nil {
			durability = all[i].Durability
		}
	}
	dst = appendText(dst, durability)
	for i := range all {
		o := &all[i]
		dst = binary.BigEndian.AppendUint64(dst, uint64(o.Base))
		switch {
		case o.Err != nil:
			dst = append(dst, writtenFailed)
			dst = appendText(dst, string(appendFault(nil, o.Err)))
		case o.Duplicate:
			dst = append(dst, writtenDuplicate)
		default:
			dst = append(dst, writtenOK)
		}
	}
	return dst
}

func parseOutcomes(b []byte, n int) ([]commitlog.Outcome, error) {
	durability, b, err := cutText(b)
	all := make([]commitlog.Outcome, n)
	for i := range all {
		if err != nil || len(b) < 9 {
			return nil, errors.Join(err, fmt.Errorf("%w: %d of %d outcomes", errCodec, i, n))
		}
		o := &all[i]
		o.Base, o.N, o.Durability, o.Duplicate = record.Offset(binary.BigEndian.Uint64(b)), 1, durability, b[8] == writtenDuplicate
		kind := b[8]
		b = b[9:]
		switch {
		case kind == writtenFailed:
			var text string
			if text, b, err = cutText(b); err == nil {
				o.Err, err = parseFault([]byte(text))
			}
		case kind > writtenFailed || o.Base < 0:
			err = fmt.Errorf("%w: outcome %d at offset %d", errCodec, kind, o.Base)
		}
	}
	if err == nil {
		err = checkEnd(b)
	}
	if err != nil {
		return nil, err
	}
	return all, nil
}
