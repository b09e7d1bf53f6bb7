package recordcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bulk"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/lines"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/measure"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// lineSource makes records of the lines of its input.
type lineSource struct {
	lines     *lines.Reader
	encoding  *encoding
	m         trunkline.Message // the key, headers and flags of all records
	records   bool              // a line is a record in JSON
	delimiter []byte            // separates key and value; empty: no key
	crlf      bool              // a CR in front of an LF is no data
	blank     int               // skipped lines without anything in them
	returns   int               // lines that end in a CR which is data
	placed    bool              // a line of --records names a partition other than 0, or has left partition 0 of its own topic
	quotedTo  []byte            // the destination as a JSON string
	corrects  bool              // a line of --records has a key, and seems to come from the destination
	inBase64  string            // name of a header in --records that ends in base64Suffix; may be empty

	ids          messageIDs
	deduplicates bool // the newest line must be stored only if its Nats-Msg-Id is new
}

func newLineSource(in io.Reader, limit int, f *pubFlags) *lineSource {
	s := &lineSource{m: f.common, records: f.records, delimiter: []byte(f.delimiter), crlf: f.crlf, encoding: &f.encoding}
	s.ids = newMessageIDs(f.encoding.topic)
	s.lines = lines.NewReader(in, limit)
	if f.records {
		s.lines = lines.NewJSONReader(in, limit)
	}
	return s
}

// count is how many lines were read that should be records.
func (s *lineSource) count() int { return s.lines.Number() - s.blank }

// next returns the next record, valid until the next call, and the number of its line; io.EOF after the last one.
func (s *lineSource) next() (*trunkline.Message, int, error) {
	m, number, err := s.parse()
	if err != nil {
		return nil, number, err
	}
	m, err = s.encoding.encode(m)
	if err != nil {
		return nil, number, &lines.Error{Err: err}
	}
	return m, number, nil
}

// parse is next without the schemas.
func (s *lineSource) parse() (*trunkline.Message, int, error) {
	skipsBlanks := s.records || s.encoding.value.registry != nil
	text, err := s.lines.Next()
	for err == nil && lines.IsBlank(text) && (skipsBlanks || !bytes.Contains(text, s.delimiter)) {
		s.blank++
		text, err = s.lines.Next()
	}
	number := s.lines.Number()
	if err != nil {
		return nil, number, err
	}
	if s.records {
		s.m, err = lines.ParseRecord(text)
		if err == nil {
			err = s.encoding.useDecoded(text, &s.m)
		}
		if err != nil {
			return nil, number, &lines.Error{Err: err}
		}
		s.deduplicates = s.ids.deduplicates(text, &s.m)
		s.placed = s.placed || lines.NamesPartition(text)
		s.corrects = s.corrects || s.m.Key != nil && bytes.Contains(text, s.quotedTo) && bytes.Contains(text, []byte(`"partition"`))
		for _, h := range s.m.Headers {
			if strings.HasSuffix(h.Name, base64Suffix) {
				s.inBase64 = h.Name
			}
		}
		return &s.m, number, nil
	}
	if bytes.HasSuffix(text, []byte{'\r'}) {
		if s.crlf || s.encoding.value.registry != nil {
			text = text[:len(text)-1]
		} else {
			s.returns++
		}
	}
	s.m.Value = text
	if len(s.delimiter) > 0 {
		key, value, ok := bytes.Cut(text, s.delimiter)
		if !ok {
			return nil, number, &lines.Error{Err: fmt.Errorf("%w: the key delimiter %q is not in it", lines.ErrNoRecord, s.delimiter)}
		}
		s.m.Key = key
		s.m.Value = value
	}
	return &s.m, number, nil
}

// tally counts results.
type tally struct {
	keepGoing bool

	own     []*pendingLine // used by the publishing goroutine only
	stopped atomic.Bool    // a failure ends the run

	mu         sync.Mutex
	idle       []*pendingLine // guarded; lines that have their results
	durability map[string]int // guarded; number of acknowledged lines by durability, except the newest
	reached    string         // guarded; durability of the newest lines,
	last       int            // guarded; and how many in a row did
	refused    []error        // guarded; the failures of lines, with their numbers
	first      error          // guarded; that of the lowest of all lines that failed
	low, high  int            // guarded; the lowest and the highest of them
	failures   int            // guarded; how many there were
	isSpread   bool           // guarded; a line was stored in a partition other than 0
}

// refusedMax is how many refused lines are named.
const refusedMax = 20

// pendingLine is a line without a result. Results come in any order where partitions have batches of their own.
type pendingLine struct {
	tally  *tally
	number int
	done   func(trunkline.Ack, error) // its complete method; made once, because lines are reused
}

// begin registers a line before it is published. Settled lines are taken over in groups, so that the publishing
// goroutine and the callbacks rarely need the lock at the same time.
func (t *tally) begin(number int) *pendingLine {
	if len(t.own) == 0 {
		t.mu.Lock()
		t.own, t.idle = t.idle, t.own
		t.mu.Unlock()
	}
	var l *pendingLine
	if n := len(t.own); n > 0 {
		l = t.own[n-1]
		t.own = t.own[:n-1]
	} else {
		l = &pendingLine{tally: t}
		l.done = l.complete
	}
	l.number = number
	return l
}

// complete records the line's outcome.
func (l *pendingLine) complete(ack trunkline.Ack, err error) {
	t := l.tally
	t.mu.Lock()
	defer t.mu.Unlock()
	t.idle = append(t.idle, l)
	if err != nil {
		t.failLocked(l.number, err)
		return
	}
	t.isSpread = t.isSpread || ack.Partition > 0
	if ack.Durability != t.reached {
		t.countLocked()
		t.reached = ack.Durability
	}
	t.last++
}

// countLocked adds the newest lines to durability.
func (t *tally) countLocked() {
	if t.last > 0 {
		t.durability[t.reached] += t.last
		t.last = 0
	}
}

// refuse records a line that was not sent.
func (t *tally) refuse(line int, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failLocked(line, err)
}

// failLocked keeps a failure. Only one that is about the line alone is passed over.
func (t *tally) failLocked(line int, err error) {
	told := fmt.Errorf("line %d: %w", line, lineFailure(err))
	t.failures++
	if len(t.refused) < refusedMax {
		t.refused = append(t.refused, told)
	}
	// A line that could not be sent can be reported before earlier lines that failed on the server.
	if t.first == nil || line < t.low {
		t.first = told
		t.low = line
	}
	t.high = max(t.high, line)
	passable := errors.Is(err, trunkline.ErrTooLarge) || errors.Is(err, trunkline.ErrInvalid) || errors.Is(err, lines.ErrNoRecord)
	if !(t.keepGoing && passable) {
		t.stopped.Store(true)
	}
}

// lineFailure returns the cause of a line's failure, without the fact that it was sent in a batch.
func lineFailure(err error) error {
	if e, ok := errors.AsType[*trunkline.ProduceError](err); ok && e.Unknown == errors.Is(e.Err, trunkline.ErrOutcomeUnknown) {
		return e.Err
	}
	return err
}

// quietRetryTime is how long the server may refuse records before the reason is printed.
const quietRetryTime = 3 * time.Second

// repeatHooks reports connections that end and return, and refusals that last. It counts records that were sent again
// although they may already be written.
func (cs *commands) repeatHooks() (trunkline.Hooks, *atomic.Int64) {
	var repeated atomic.Int64
	hooks := cs.shell.ConnectionHooks("", behindLast)
	var refusedSince, reported sync.Map // by partition, until its next batch has an outcome; by error code
	hooks.Produced = func(p trunkline.Produced) { refusedSince.Delete(p.Partition) }
	hooks.Retried = func(r trunkline.Retried) {
		if refusal, ok := errors.AsType[*trunkline.ServerError](r.Err); ok && refusal.Code != errcode.ChainBroken {
			if since, _ := refusedSince.LoadOrStore(r.Partition, time.Now()); time.Since(since.(time.Time)) > quietRetryTime {
				if _, again := reported.Swap(refusal.Code, true); !again {
					fmt.Fprintf(cs.shell.Stderr, "trunkline: will retry: %v\n", refusal)
				}
			}
		}
		if r.Unknown && !r.Idempotent {
			repeated.Add(int64(r.Records))
		}
	}
	return hooks, &repeated
}

// publishInput publishes the lines of the input.
func (cs *commands) publishInput(ctx context.Context, c *trunkline.Client, to string, f *pubFlags, repeated *atomic.Int64) error {
	in, err := cs.input(ctx, f.file)
	if err != nil {
		return err
	}
	defer in.Close()
	f.encoding.sample(ctx, c)
	d := newDestination(ctx, cs.shell, c, f.to)
	pieces := &pacedReader{Reader: in, pause: func() {}}
	source := newLineSource(pieces, f.encoding.inputLimit(c.Info().MaxPayload), f)
	source.quotedTo = fmt.Appendf(nil, "%q", to)
	if f.atomic {
		defer d.noteCreation(ctx)
		return cs.publishAtomic(ctx, c, &d.keys, source)
	}
	p, err := bulk.New(c, bulk.Options{Acks: trunkline.Acks(f.acks), Exact: f.records || f.encoding.addsHeaders(), Quota: cs.quota(ctx, c)})
	if err != nil {
		return err
	}
	defer p.Close()
	pieces.pause = func() {
		p.Settle(ctx)
		d.keys.isFresh = false
	}
	noteFirst := sync.OnceFunc(func() { d.noteCreation(ctx) }) // the input may never end
	publish := func(ctx context.Context, to string, m *trunkline.Message, done func(trunkline.Ack, error)) error {
		defer noteFirst()
		if source.deduplicates {
			return p.PublishOnce(ctx, to, m, done)
		}
		return p.Publish(ctx, to, m, done)
	}
	by := measure.Publisher{Publish: d.keys.wrap(publish, p.Flush), Flush: p.Flush, Close: p.Close}
	err = cs.publishLines(ctx, by, to, source, f.keepGoing)
	d.noteCreation(ctx)
	if n := repeated.Load() + p.Repeated(); n > 0 {
		cs.shell.Note("%d records may be in the log twice: they were sent again because their outcome was unknown", n)
	}
	return err
}

// pacedReader calls pause before each read, which may have to wait for input.
type pacedReader struct {
	io.Reader
	pause func()
}

func (r *pacedReader) Read(p []byte) (int, error) {
	r.pause()
	return r.Reader.Read(p)
}

// linesPerLook is how many lines are published between two looks at whether the run was interrupted.
const linesPerLook = 64

// publishLines publishes all records of a source. It stops at the first failure, unless keepGoing is set and only that
// line is at fault. Then it waits for records in flight and prints on standard error how many were acknowledged.
func (cs *commands) publishLines(ctx context.Context, by measure.Publisher, to string, source *lineSource, keepGoing bool) error {
	start := time.Now()
	t := &tally{keepGoing: keepGoing, durability: make(map[string]int)}
	sent := 0
	size := uint64(0)
	failed := error(nil)
	for n := 0; failed == nil; n++ {
		if t.stopped.Load() {
			failed = errStopped
			continue
		}
		if n%linesPerLook == 0 && ctx.Err() != nil { // waits for input and for buffer space also end with ctx
			failed = context.Cause(ctx)
			continue
		}
		m, number, err := source.next()
		var bad *lines.Error
		switch {
		case errors.As(err, &bad):
			t.refuse(number, bad.Err)
			continue
		case err != nil:
			failed = err
			continue
		}
		if err := by.Publish(ctx, to, m, t.begin(number).done); err != nil {
			t.refuse(number, err)
			continue
		}
		sent++
		size += uint64(len(m.Value))
	}
	unflushed := by.Drain(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.countLocked()
	cs.shell.Note("%s", t.summary(source.count(), size, time.Since(start)))
	source.placed = source.placed || source.corrects && t.isSpread
	cs.noteInput(source)
	if t.durability[trunkline.DurabilityLive] > 0 && !cs.hasNotedLive {
		cs.shell.Note(storedNowhere)
	}
	if failed == io.EOF || failed == errStopped {
		failed = unflushed
	}
	return cs.reportLines(t, failed)
}

// noteInput reports what the user may not have meant.
func (cs *commands) noteInput(source *lineSource) {
	if source.placed {
		cs.shell.Note("the partition in the lines was ignored: the key of each record chooses it, or an address such as orders/2")
	}
	if source.inBase64 != "" {
		cs.shell.Note("the header %q was stored as it is; if it stands for a binary header, as in log dump, use the output of get --json", source.inBase64)
	}
	for _, f := range []*schemaFlags{&source.encoding.key, &source.encoding.value} {
		if f.hasIgnored {
			cs.shell.Note("the %ss have their original bytes; %[1]s_decoded is published only with --%s", f.part, f.flag)
		}
	}
	if source.returns > 0 && source.returns >= source.count()-1 { // the last line may have no end
		cs.shell.Note("the lines end in CR LF, and each record has the CR; --crlf removes it")
	}
}

// reportLines prints the lines that failed. It returns the last failure.
func (cs *commands) reportLines(t *tally, failed error) error {
	if t.failures == 0 {
		return failed
	}
	switch {
	case !t.keepGoing && t.failures == 1:
		return t.first
	case !t.keepGoing:
		return fmt.Errorf("%w; from there to line %d %d lines are not acknowledged", t.first, t.high, t.failures)
	}
	for _, err := range t.refused {
		cs.shell.Warn(err)
	}
	return fmt.Errorf("lines refused: %d", t.failures)
}

// errStopped replaces a failure that the tally has recorded.
var errStopped = errors.New("stopped")

func (t *tally) summary(lines int, size uint64, took time.Duration) string {
	acknowledged := 0
	for _, n := range t.durability {
		acknowledged += n
	}
	return fmt.Sprintf("%d of %d records acknowledged%s, %s in %v",
		acknowledged, lines, shell.DurabilityClause(t.durability), humanize.IBytes(size), took.Round(time.Millisecond))
}
