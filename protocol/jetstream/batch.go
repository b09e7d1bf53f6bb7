package jetstream

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The headers of atomic batches.
const (
	batchHeaders        = "Nats-Batch-*"
	batchIDHeader       = "Nats-Batch-Id"
	batchSequenceHeader = "Nats-Batch-Sequence"
	batchCommitHeader   = "Nats-Batch-Commit"
	levelHeader         = "Nats-Required-Api-Level"
)

// JetStream's codes for atomic batches.
const (
	codeLateExpectation = 10164
	codeBatchSequence   = 10175
	codeBatchIncomplete = 10176
	codeBatchHeader     = 10177
	codeBatchID         = 10179
	codeLevel           = 10185
	codeBatchTooLarge   = 10199
	codeBatchCommit     = 10200
	codeBatchDuplicate  = 10201
	codeTooManyBatches  = 10210
)

const batchIDBytesMax = 64

// Batch describes an atomic batch in its acknowledgement.
type Batch struct {
	ID    string
	Count int // of the stored messages
}

// BatchPart is the place of a message in an atomic batch.
type BatchPart struct {
	ID       []byte
	Sequence uint64 // from 1
	Commits  bool
	OnlyEnds bool           // the message commits the earlier ones, and is not stored itself
	Fault    *errcode.Error // why the message makes its batch fail at once, or nil
}

func firstHeader(r *record.Record, name string) (value []byte, found bool) {
	for i := range r.Headers {
		if string(r.Headers[i].Key) == name {
			return r.Headers[i].Value, true
		}
	}
	return nil, false
}

// HasBatchID reports whether a message names an atomic batch.
func HasBatchID(r *record.Record) bool {
	id, _ := firstHeader(r, batchIDHeader)
	return len(id) > 0
}

// ReadBatchPart reads the headers of such a message, and removes the one with the required API level. An error has no
// effect on the batch.
func ReadBatchPart(r *record.Record) (p BatchPart, _ *errcode.Error) {
	p.ID, _ = firstHeader(r, batchIDHeader)
	if len(p.ID) > batchIDBytesMax {
		return p, badBatch(codeBatchID, fmt.Sprintf("%s has more than %d bytes", batchIDHeader, batchIDBytesMax), "choose a shorter id")
	}
	digits, _ := firstHeader(r, batchSequenceHeader)
	sequence, ok := parseSequence(digits)
	if !ok {
		return p, badBatch(codeBatchSequence, batchSequenceHeader+" is missing or no number", "number the messages of a batch from 1")
	}
	p.Sequence = uint64(sequence)
	if level, _ := firstHeader(r, levelHeader); len(level) > 0 {
		if n, ok := parseSequence(level); !ok || n > APILevel {
			p.Fault = errcode.Wrap(errcode.NotSupported, number(codeLevel),
				"this server has API level "+strconv.Itoa(APILevel), "send the batch without "+levelHeader)
		}
		r.Headers = slices.DeleteFunc(r.Headers, func(h record.Header) bool { return string(h.Key) == levelHeader })
	}
	commit, found := firstHeader(r, batchCommitHeader)
	p.Commits = found
	p.OnlyEnds = string(commit) == "eob"
	if found && !p.OnlyEnds && string(commit) != "1" {
		p.Fault = badBatch(codeBatchCommit, fmt.Sprintf("%.64q in %s is neither 1 nor eob", commit, batchCommitHeader),
			"correct it, and send the whole batch again")
	}
	return p, nil
}

// MarkBatchEnd gives the last record of a batch the header of a commit, if it has none. Its subject must be set.
func MarkBatchEnd(r *record.Record) {
	if _, found := firstHeader(r, batchCommitHeader); !found {
		r.Headers = slices.Insert(r.Headers, len(r.Headers)-1, record.Header{Key: []byte(batchCommitHeader), Value: []byte("1")})
	}
}

// CheckInBatch returns why the headers of a record do not fit into an atomic batch, or nil. Its subject must be set.
// hasSubject reports whether an earlier record of the batch has a subject.
func CheckInBatch(r *record.Record, isFirst bool, hasSubject func([]byte) bool) *errcode.Error {
	if id, _ := firstHeader(r, lastIDHeader); len(id) > 0 {
		return badBatch(codeBatchHeader, "an atomic batch cannot have "+lastIDHeader, "use "+lastSequenceHeader)
	}
	if subject, _ := ExpectedOfSubject(r, ""); subject != nil && hasSubject(subject) {
		return LateExpectation()
	}
	text, _ := firstHeader(r, RollupHeader)
	rollup := parseRollup(text)
	if rollup == RollupAll && !isFirst || rollup == RollupSubject && hasSubject(Subject(r, "")) {
		return badBatch(codeRollupFailed, "a rollup would remove messages of its own atomic batch", "send the rollup first")
	}
	return nil
}

func badBatch(n number, what, hint string) *errcode.Error {
	return errcode.Wrap(errcode.BadHeaders, n, what, hint)
}

// LateExpectation is the error for an expectation about a sequence that its own batch changes.
func LateExpectation() *errcode.Error {
	return expectation(codeLateExpectation, "an earlier message of the atomic batch changes the expected sequence", "move the expectation to that message")
}

// DuplicateInBatch is the error for a batch with an id that it or the stream already has.
func DuplicateInBatch() *errcode.Error {
	return expectation(codeBatchDuplicate, "the atomic batch repeats a "+IDHeader, "nothing was written now; if you have sent the batch before, it is stored")
}

// BatchIncomplete is the error for a message that does not continue an open batch.
func BatchIncomplete() *errcode.Error {
	return badBatch(codeBatchIncomplete, "the atomic batch lacks a message, or has expired", "send all its messages again, numbered from 1, to one broker")
}

// BatchTooLarge is the error for a batch that exceeds a limit.
func BatchTooLarge(limit int, unit, hint string) *errcode.Error {
	return errcode.Wrap(errcode.TooLarge, number(codeBatchTooLarge), fmt.Sprintf("the atomic batch has more than %d %s", limit, unit), hint)
}

// TooManyBatches is the error for a new batch while a stream or a broker has too many open ones.
func TooManyBatches(limit int, owner string) *errcode.Error {
	return errcode.Wrap(errcode.LimitExceeded, number(codeTooManyBatches),
		fmt.Sprintf("the %s has %d open atomic batches", owner, limit), "commit one, or try again later")
}
