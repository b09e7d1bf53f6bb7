package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// bucketLookupsMax is the number of names that one page examines. Deleted ones count.
const bucketLookupsMax = 2 * request.BucketPageMax

// bucketLog finds the records of a bucket for one request, at any broker. A record is valid until the next call.
type bucketLog struct {
	answer.Bucket
	log    *commitlog.Partition
	index  *subjectindex.Index
	cursor cursor.Cursor
	record record.Record

	isSelective bool // the cursor has a filter
	asksLeader  bool // this broker leads, and its reads of single records have not failed
}

// openBucket returns a log that has all acknowledged writes.
func (a bucketAdmin) openBucket(ctx context.Context, b answer.Bucket) (*bucketLog, *errcode.Error) {
	if err := a.broker.Topics().CheckRestoring(b.Topic); err != nil {
		return nil, err
	}
	t := a.broker.Topics().Lookup([]byte(b.Topic))
	exists := false
	if t != nil {
		_, exists = natsbucket.Of(b.Topic, t.Set.Subjects)
	}
	if !exists {
		return nil, natsbucket.Unknown(b)
	}
	if t.Meta.Partitions > 1 {
		return nil, errcode.New(errcode.NotSupported,
			fmt.Sprintf("topic %s has several partitions, so its revisions have no order", b.Topic), "read it as a topic")
	}
	p, err := t.Partition(0)
	if err != nil {
		return nil, err
	}
	l := &bucketLog{Bucket: b, log: p, index: a.svc.opt.Subjects.Of(p), cursor: cursor.New(p, 0), asksLeader: t.Set.IsExact() && !p.IsRemote()}
	return l, p.Refresh(ctx)
}

func (l *bucketLog) close() { l.cursor.Release() }

// missing returns err, or else the error for something that the bucket lacks.
func (l *bucketLog) missing(err *errcode.Error, noun, name string) *errcode.Error {
	return cmp.Or(err, errcode.New(errcode.UnknownKey, fmt.Sprintf("bucket %s has no %s %q", l.Name, noun, errcode.Clip(name)),
		"check the spelling; the history of a key shows whether it was deleted"))
}

func isLiteral(subject string) bool {
	return address.ValidSubject(subject) && !address.HasWildcard(subject)
}

func (l *bucketLog) seek(ctx context.Context, from record.Offset) {
	l.cursor.Release()
	l.cursor = cursor.New(l.log, from)
	l.isSelective = false
	if memory := budget.FromContext(ctx); memory != nil {
		l.cursor.MeterWith(memory, 0)
	} else {
		l.cursor.Meter()
	}
}

// next returns the first record of a subject from an offset on, or nil.
func (l *bucketLog) next(ctx context.Context, subject string, from record.Offset) (record.Offset, *record.Record, *errcode.Error) {
	for isLiteral(subject) && from < l.log.ReadBound() {
		from = max(from, l.log.Log().LogStart())
		l.seek(ctx, from)
		l.isSelective = true
		l.cursor.Select(l.index.NewReader([]string{subject}))
		end := l.log.ReadBound()
		at, ok, err := l.cursor.Record(ctx, end, &l.record)
		switch {
		case ok:
			return at, &l.record, nil
		case err == nil:
			from = end // a record that has arrived meanwhile may have replaced the others
		case from >= l.log.Log().LogStart():
			return 0, nil, cursor.ReadFailed(l.log, err)
		}
	}
	return 0, nil, nil
}

// nthLast returns the offset from which a subject has at most n records.
func (l *bucketLog) nthLast(ctx context.Context, subject string, n int64) (record.Offset, *errcode.Error) {
	if !isLiteral(subject) {
		return 0, nil
	}
	at, err := l.index.NewReader([]string{subject}).Newest(ctx, n)
	if err != nil {
		return 0, cursor.ReadFailed(l.log, err)
	}
	return at, nil
}

// newest returns the last record of a key, or the last description of a file, or nil.
func (l *bucketLog) newest(ctx context.Context, name string) (record.Offset, *record.Record, *errcode.Error) {
	var newest string
	var from record.Offset
	for _, subject := range natsbucket.Subjects(l.Bucket, name) {
		if !isLiteral(subject) {
			continue
		}
		at, ok, err := l.index.Last(ctx, subject)
		if err != nil {
			return 0, nil, cursor.ReadFailed(l.log, err)
		}
		if ok && at >= from {
			newest = subject
			from = at
		}
	}
	return l.next(ctx, newest, from)
}

// indexedName is a name with the offset at which the index has seen it last.
type indexedName struct {
	name   string
	offset record.Offset
}

// pointReadTime limits a read that can wait for followers, which a cursor does not need.
const pointReadTime = time.Second

// readAtLeader returns a record without decoding its whole batch, or nil.
func (l *bucketLog) readAtLeader(ctx context.Context, off record.Offset) *record.Record {
	if !l.asksLeader {
		return nil
	}
	limited := &commitlog.Deadline{Parent: ctx, Limit: pointReadTime}
	defer limited.Cancel()
	reply, err := l.log.Answer(limited, commitlog.Question{Action: commitlog.AskRecord, Offsets: []record.Offset{off}})
	if err != nil {
		l.asksLeader = false
		return nil
	}
	return reply.Record
}

// read works like newest, and searches the index only if the record is gone.
func (l *bucketLog) read(ctx context.Context, n indexedName) (record.Offset, *record.Record, *errcode.Error) {
	if r := l.readAtLeader(ctx, n.offset); r != nil {
		return n.offset, r, nil
	}
	continues := !l.asksLeader && !l.isSelective && l.cursor.IsInBatch() && l.cursor.Offset() == n.offset
	if !continues {
		l.seek(ctx, n.offset)
	}
	if at, ok, _ := l.cursor.Record(ctx, min(n.offset+1, l.log.ReadBound()), &l.record); ok { // newest reports read errors
		return at, &l.record, nil
	}
	return l.newest(ctx, n.name)
}

// page passes the newest record of each name to add, which returns the bytes that it has kept, or 0 for a deleted name.
// It returns the name after which the next page begins, or "".
func (l *bucketLog) page(ctx context.Context, p request.BucketPage, add func(string, record.Offset, *record.Record) int) (string, *errcode.Error) {
	if p.Limit < 0 || p.Limit > request.BucketPageMax {
		return "", errcode.New(errcode.BadArgs, fmt.Sprintf("the limit %d is out of range", p.Limit),
			fmt.Sprintf("choose 1 to %d, and continue with next", request.BucketPageMax))
	}
	names, err := l.names(ctx, p)
	left := cmp.Or(p.Limit, request.BucketPageMax)
	bytes := 0
	for i, n := range names {
		if left == 0 || bytes >= bucketAnswerBytes || i == bucketLookupsMax {
			return names[i-1].name, nil
		}
		at, found, err := l.read(ctx, n)
		if err != nil {
			return "", err
		}
		if found == nil {
			continue
		}
		if kept := add(n.name, at, found); kept > 0 {
			bytes += kept
			left--
		}
	}
	return "", err
}

// names returns the first names of a page in order, and one more than it examines.
func (l *bucketLog) names(ctx context.Context, p request.BucketPage) ([]indexedName, *errcode.Error) {
	const wanted = bucketLookupsMax + 1
	prefix := natsbucket.SubjectPrefix(l.Bucket)
	filter := subjectlist.NewPage(prefix+p.Prefix, prefix+p.After+"\x00", wanted)
	if l.Kind == answer.BucketFiles { // their encoded names have another order
		filter = subjectlist.NewFilter([]string{prefix + ">"})
	}
	var names []indexedName
	var last string // later names are not among the first; empty: there are too few so far
	keepFirst := func() {
		slices.SortFunc(names, func(a, b indexedName) int {
			return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(b.offset, a.offset))
		})
		names = slices.CompactFunc(names, func(a, b indexedName) bool { return a.name == b.name })
		if len(names) >= wanted {
			names = names[:wanted]
			last = names[wanted-1].name
		}
	}
	err := l.index.EachSubject(ctx, filter, func(subject []byte, at record.Offset) {
		name := natsbucket.NameOf(l.Bucket, string(subject))
		if name > p.After && strings.HasPrefix(name, p.Prefix) && (last == "" || name <= last) {
			names = append(names, indexedName{name, at})
		}
		if len(names) == 2*wanted {
			keepFirst()
		}
	})
	if err != nil {
		return nil, cursor.ReadFailed(l.log, err)
	}
	keepFirst()
	return names, nil
}
