package records

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/payload/where"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// The limits of one Read.
const (
	LimitDefault = 100
	LimitMax     = 10_000
	PageBytesMax = 4 << 20   // of the records that it returns; the last one may exceed it
	ScanBytesMax = 256 << 20 // of the records that it looks at
	ScanTimeMax  = 5 * time.Second
	warningsMax  = 16
)

// progressPause is the time between two reports of progress.
const progressPause = 200 * time.Millisecond

// Query selects records.
type Query struct {
	Topic     string        // or a subject that a topic records
	Partition *partition.ID // nil: all
	From      string        // a position, such as earliest, 17, -10 or 1h, or the Next of a page
	Key       []byte        // only records with this key; nil: all
	Text      string        // only records with these bytes in their key, their value or the value of a header
	Where     []string      // only records whose JSON or decoded value meets these conditions of package where
	Decode    bool          // records come with their decoded keys and values, which Key and Text then search too
	Clamps    bool          // a plain offset in From may be outside of a partition, and then means its start or its end
	Limit     int           // 0: LimitDefault for Read, and none for Follow

	// Selects replaces the comparison with Key and Text, unless it is nil.
	Selects func(*Record) bool
	// Progress is called several times a second during a Read, with the page so far. It may be nil.
	Progress func(Page)

	extent extent // of the first page; zero: this is the first
}

// extent identifies the records that a topic had at the time of a request.
type extent struct {
	topicID string
	ends    Positions
	delays  []words.Delay // ends that an open transaction holds back
}

// Continue makes the query read what remains after a page, without the records that were published meanwhile.
func (q *Query) Continue(after Page) {
	q.From = after.Next
	q.extent = after.extent
}

// Between makes the query read the offsets [lo, hi) of one partition, within the extent of an earlier page.
func (q *Query) Between(earlier Page, id partition.ID, lo, hi record.Offset) {
	q.Partition = &id
	q.From = Positions{id: lo}.String()
	q.extent = extent{topicID: earlier.extent.topicID, ends: Positions{id: hi}}
}

// extentOf returns the current extent, or checks that the records of an earlier extent are still there.
func extentOf(cursors []handle.Cursor, earlier extent) (extent, *errcode.Error) {
	now := extent{ends: Positions{}}
	for i := range cursors {
		p := cursors[i].Partition()
		now.topicID = p.Name.TopicID
		end, delayed := p.Delayed()
		now.ends[p.Name.ID] = end
		if delayed > 0 {
			now.delays = append(now.delays, words.Delay{Topic: p.Name.Topic, Partition: p.Name.ID, From: end})
		}
		if earlier.ends != nil && (now.topicID != earlier.topicID || p.ReadBound() < earlier.ends[p.Name.ID]) {
			return now, errcode.New(errcode.OffsetOutOfRange, p.Address()+" was replaced or has changed its leader during the search", "start again")
		}
	}
	if earlier.ends != nil {
		return earlier, nil
	}
	return now, nil
}

// Page is the result of a Read.
type Page struct {
	Records   []*Record        // by partition, and then by offset
	Next      string           // the From that continues
	Scanned   int64            // records that were looked at
	Remaining int64            // offsets between Next and the end of the topic; 0: everything was read
	Warnings  []*errcode.Error // about damaged or deleted records that were skipped
	Undecoded Undecoded
	Hints     []*errcode.Error // about conditions that seem to have another syntax, or had nothing to compare
	Evidence  where.Evidence   // for the hints of a search with several pages
	FirstTime int64            // timestamp of the first record that was looked at

	extent extent
}

// Ends returns the offsets at which the partitions end for this page and its continuations.
func (p *Page) Ends() Positions { return p.extent.ends }

// Delayed returns a warning if an open transaction holds back one of the ends, and otherwise nil.
func (p *Page) Delayed() *errcode.Error {
	if len(p.extent.delays) == 0 {
		return nil
	}
	return errcode.New(errcode.TransactionBusy, "the "+words.Delayed(p.extent.delays, nil)+", and were not read",
		"continue when it has ended; trunkline transaction ls shows it")
}

// Positions has the next offset of each partition. Its text is "0@17,1@5".
type Positions map[partition.ID]record.Offset

// String returns the text that ParseFrom reads.
func (p Positions) String() string {
	var text []byte
	for _, id := range slices.Sorted(maps.Keys(p)) {
		text = fmt.Appendf(text, ",%d@%d", id, p[id])
	}
	return strings.TrimPrefix(string(text), ",")
}

// ParseFrom returns either a position for all partitions, or Earliest and the offsets of some.
func ParseFrom(text string) (address.Position, Positions, *errcode.Error) {
	if strings.IndexByte(text, '@') <= 0 {
		pos, err := address.ParsePosition(strings.ReplaceAll(text, " ", "+")) // in a URL, the + of a time zone arrives as a blank
		if err != nil {
			return pos, nil, errcode.From(err, errcode.BadAddress)
		}
		return pos, nil, nil
	}
	at := make(Positions)
	for part := range strings.SplitSeq(text, ",") {
		left, right, _ := strings.Cut(part, "@")
		id, badID := strconv.ParseUint(left, 10, 31)
		off, badOffset := strconv.ParseUint(right, 10, 63)
		if badID != nil || badOffset != nil {
			return address.Position{}, nil, errcode.New(errcode.BadAddress,
				fmt.Sprintf("%q is not <partition>@<offset>", errcode.Clip(part)), "pass next or the id of an event unchanged")
		}
		at[partition.ID(id)] = record.Offset(off)
	}
	return address.Position{Kind: address.Earliest}, at, nil
}

// open returns the cursors of a query, and a warning if records at its offsets were deleted. A partition that the offsets
// do not name is new, and begins at its first record.
func open(ctx context.Context, client *service.Client, q *Query, fallback string) (_ []handle.Cursor, warnings []*errcode.Error, err *errcode.Error) {
	addr, err := addressOf(q.Topic, q.Partition)
	var at Positions
	if err == nil {
		addr.Position, at, err = ParseFrom(cmp.Or(q.From, fallback))
	}
	if err != nil {
		return nil, nil, err
	}
	plain := addr.Position
	isClamped := q.Clamps && plain.Kind == address.Offset
	if at != nil || isClamped {
		addr.Position = handle.AnyStart
	}
	all, err := client.Read(ctx, &addr, time.Now().UnixMilli())
	if err != nil {
		return nil, nil, endedOr(ctx, err)
	}
	for id := range at {
		if q.Partition == nil && int(id) >= len(all) {
			return nil, nil, errcode.New(errcode.UnknownPartition,
				fmt.Sprintf("%s has no partition %d", q.Topic, id), "continue only with offsets from the same topic")
		}
	}
	deleted := record.Offset(0)
	for i := range all {
		cur, p := &all[i], all[i].Partition()
		off, named := at[p.Name.ID]
		if isClamped {
			off, named = min(record.Offset(plain.N), p.ReadBound()), true
		}
		switch {
		case !named:
		case p.IsAfterEnd(off):
			return nil, nil, address.Position{Kind: address.Offset, N: int64(off)}.OutOfRange(p.Address(), cur.Offset(), p.ReadBound())
		case off < cur.Offset():
			deleted += cur.Offset() - off
		default:
			cur.Advance(off)
		}
	}
	if deleted > 0 {
		warnings = append(warnings, errcode.New(errcode.OffsetOutOfRange,
			fmt.Sprintf("%d records were deleted before they were read", deleted), "read sooner, or raise the retention of the topic"))
	}
	return all, warnings, nil
}

// endedOr returns the reason for which ctx has ended, or else err.
func endedOr(ctx context.Context, err *errcode.Error) *errcode.Error {
	if ctx.Err() == nil {
		return err
	}
	if why, ok := errors.AsType[*errcode.Error](context.Cause(ctx)); ok {
		return why
	}
	return errcode.Wrap(errcode.Timeout, ctx.Err(), "the request has ended before its answer", "try again")
}

// scan is a Read in progress.
type scan struct {
	*selector
	page        Page
	cursors     []handle.Cursor
	kept, seen  int       // bytes
	begin, last time.Time // of the scan, and of its last report
}

// Read returns existing records, by default from the earliest. It stops at the first of its limits; Page.Next continues
// there. A search is a Read with conditions.
func (l *Log) Read(ctx context.Context, client *service.Client, q Query) (Page, *errcode.Error) {
	s, err := l.newScan(ctx, client, q)
	if err != nil {
		return Page{}, err
	}
	for i := range s.cursors {
		err := s.readPartition(ctx, &s.cursors[i])
		if err == budget.ErrFull && len(s.page.Records) > 0 {
			break
		}
		if err != nil {
			return Page{}, endedOr(ctx, err)
		}
	}
	budget.FromContext(ctx).Shrink(s.kept) // the client may be slow
	return s.result(), nil
}

// Locate returns the page before the first record of a query. It reads no record.
func (l *Log) Locate(ctx context.Context, client *service.Client, q Query) (Page, *errcode.Error) {
	s, err := l.newScan(ctx, client, q)
	if err != nil {
		return Page{}, err
	}
	page := s.result()
	// A time may select a record that was removed long ago. A continuation would report it as deleted meanwhile.
	q.Continue(page)
	if s, err = l.newScan(ctx, client, q); err != nil {
		return Page{}, err
	}
	moved := s.result()
	page.Next, page.Remaining = moved.Next, moved.Remaining
	return page, nil
}

func (l *Log) newScan(ctx context.Context, client *service.Client, q Query) (*scan, *errcode.Error) {
	q.Limit = cmp.Or(q.Limit, LimitDefault)
	if q.Limit < 0 || q.Limit > LimitMax {
		return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("the limit %d is out of range", q.Limit),
			fmt.Sprintf("choose 1 to %d, and continue with next", LimitMax))
	}
	selector, err := l.newSelector(q)
	if err != nil {
		return nil, err
	}
	cursors, warnings, err := open(ctx, client, &q, "earliest")
	if err != nil {
		return nil, err
	}
	page := Page{Records: []*Record{}, Warnings: warnings}
	page.extent, err = extentOf(cursors, q.extent)
	return &scan{selector: selector, page: page, cursors: cursors, begin: time.Now(), last: time.Now()}, err
}

// isFull reports whether a limit is reached. The time counts only after a record, so that every Read makes progress.
func (s *scan) isFull() bool {
	return len(s.page.Records) >= s.Limit || s.kept >= PageBytesMax || s.seen >= ScanBytesMax || len(s.page.Warnings) >= warningsMax ||
		s.page.Scanned > 0 && time.Since(s.begin) >= ScanTimeMax
}

func (s *scan) readPartition(ctx context.Context, cur *handle.Cursor) *errcode.Error {
	defer cur.Release()
	end := s.endOf(cur)
	memory := budget.FromContext(ctx)
	for !s.isFull() {
		cur.MeterWith(memory, s.kept)
		ok, err := s.next(ctx, cur, end)
		if err = cmp.Or(ctx.Err(), err); err != nil {
			fault := cur.ReadFailed(err)
			if fault.Code != errcode.Corrupt {
				return fault
			}
			s.page.Warnings = append(s.page.Warnings, fault)
			cur.Skip(ctx)
			continue
		}
		if !ok {
			cur.Advance(max(end, cur.Offset())) // no record is left before the end
			return nil
		}
		if s.page.Scanned == 0 {
			s.page.FirstTime = s.current.Timestamp
		}
		s.page.Scanned++
		size := sizeOf(&s.current.Record) + len(s.current.DecodedKey.JSON) + len(s.current.DecodedValue.JSON)
		s.seen += size
		if s.isSelected {
			s.kept += size
			s.page.Records = append(s.page.Records, clone(s.current))
		}
		if s.Progress != nil && time.Since(s.last) >= progressPause {
			s.Progress(s.result())
			s.last = time.Now()
		}
	}
	return nil
}

func (s *scan) endOf(cur *handle.Cursor) record.Offset {
	return s.page.extent.ends[cur.Partition().Name.ID]
}

func (s *scan) result() Page {
	page := s.page
	page.Undecoded = s.undecoded
	page.Evidence = s.filter.Evidence()
	page.Hints = slices.Concat(s.hints, asWarnings(page.Evidence.Hints()))
	for i := range s.cursors {
		page.Remaining += int64(max(0, s.endOf(&s.cursors[i])-s.cursors[i].Offset()))
	}
	page.Next = positionsOf(s.cursors).String()
	return page
}

func positionsOf(cursors []handle.Cursor) Positions {
	at := make(Positions, len(cursors))
	for i := range cursors {
		at[cursors[i].Partition().Name.ID] = cursors[i].Offset()
	}
	return at
}

// headerOverhead is the memory of an empty header.
const headerOverhead = 48

func sizeOf(r *record.Record) int {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += headerOverhead + len(h.Key) + len(h.Value)
	}
	return n
}

func clone(r Record) *Record {
	r.Key = bytes.Clone(r.Key)
	r.Value = bytes.Clone(r.Value)
	r.DecodedKey.JSON = bytes.Clone(r.DecodedKey.JSON)
	r.DecodedValue.JSON = bytes.Clone(r.DecodedValue.JSON)
	r.Headers = slices.Clone(r.Headers)
	for i, h := range r.Headers {
		r.Headers[i] = record.Header{Key: bytes.Clone(h.Key), Value: bytes.Clone(h.Value)}
	}
	return &r
}
