package recordcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/exact"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/format"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// readFlags are the flags of sub and get.
type readFlags struct {
	count   int
	format  string
	exit    bool
	until   string
	decode  bool
	where   []string
	maySkip bool
}

const formatHelp = "The --format pattern supports %t topic, %p partition, %o offset, %v value, %k key, %h headers, %d time, %T time in\n" +
	"milliseconds, %S and %K for the lengths of value and key (-1: null), %% for %, and \\n \\t \\0 \\xNN. No newline is added.\n" +
	"On a terminal, the control characters of records are escaped."

func (f *readFlags) declare(cmd *cobra.Command, count int, what string) {
	cmd.Flags().IntVarP(&f.count, "count", "c", count, what)
	cmd.Flags().StringVarP(&f.format, "format", "f", "", `print records with a `+"`PATTERN`"+`, such as '%k %v\n'`)
	cmd.Flags().StringVar(&f.until, "until", "", "stop before `POSITION` in each partition: a time, an offset, or another position")
	cmd.Flags().BoolVar(&f.decode, "decode", false, "print Avro, Protobuf and JSON Schema records as JSON; needs a schema registry")
	cmd.Flags().StringArrayVar(&f.where, "where", nil, "print only records that meet a `CONDITION`, such as customer.name=anna; repeatable")
	cmd.Flags().BoolVar(&f.maySkip, "skip-undecodable", false, "with --where: succeed even if some records could not be decoded")
	_ = cmd.RegisterFlagCompletionFunc("where", cobra.NoFileCompletions) // fails only for a flag that does not exist
	cmd.DisableFlagsInUseLine = true
}

const untilHelp = "With --until it stops before a position: --until 2026-12-01 prints records older than that day (UTC), --until 1h\n" +
	"records older than an hour, --until 17 offsets below 17, --until latest the existing records.\n"

const delayHelp = "\n\nIf an open transaction holds back records before the end, the command waits for two seconds. If it is still open\n" +
	"then, the command prints the records before it, and exits with 1."

// printer returns the printer for the flags.
func (f *readFlags) printer(sh *shell.Shell, cmd *cobra.Command) (*printer, error) {
	if cmd.Flags().Changed("count") && f.count < 1 {
		return nil, fmt.Errorf("-c %d is less than 1", f.count)
	}
	p := &printer{shell: sh, positions: newPositions(), onTerminal: sh.IsTerminal(sh.Stdout), decodes: f.decode}
	if cmd.Flags().Changed("where") {
		var err error
		p.search, err = newSearch(sh, f.where)
		if err != nil {
			return nil, err
		}
		p.search.maySkip = f.maySkip
	} else if f.maySkip {
		return nil, errors.New("--skip-undecodable needs --where")
	}
	if cmd.Flags().Changed("format") {
		if sh.JSON {
			return nil, errors.New("--format and --json cannot be combined; leave one of them out")
		}
		var err error
		p.printsKeys = strings.Contains(strings.ToLower(f.format), "%k")
		p.format, err = format.Parse(f.format)
		if err != nil {
			return nil, err
		}
	}
	if cmd.Flags().Changed("until") {
		end, err := address.ParsePosition(f.until)
		if err != nil {
			return nil, fmt.Errorf("--until: %w", err)
		}
		if end.Kind == address.Ago { // of now, and not of when it is looked up
			end = address.Position{Kind: address.Time, N: time.Now().Add(-end.Ago).UnixMilli()}
		}
		p.end = &end
	}
	return p, p.openRegistry()
}

// namesIn returns the topics, subjects and patterns in addresses.
func namesIn(all []address.Address) []string {
	var names []string
	for i := range all {
		names = append(names, string(all[i].Topic))
	}
	return names
}

func checkAddresses(texts []string, checkName func(*address.Address) error) ([]address.Address, error) {
	var all []address.Address
	for _, text := range texts {
		addr, err := shell.CheckAddress(text, (*address.Address).ForRead)
		if err == nil {
			err = checkName(&addr)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, addr)
	}
	return all, nil
}

// place is a partition of a topic. topic may also be a recorded subject, or a pattern for such subjects.
type place struct {
	topic     string
	partition trunkline.PartitionID
}

// step is the position in one partition from which to continue.
type step struct {
	place
	next trunkline.Offset
}

// positions tracks from where to continue after the records that standard output has accepted.
type positions struct {
	taken     map[place]trunkline.Offset
	since     []step            // printed, and perhaps still in the buffer; one behind the other in a place are one
	unreached []address.Address // that a read to the end has not finished, the most specific first
}

func newPositions() positions { return positions{taken: make(map[place]trunkline.Offset)} }

func (s *positions) printed(at place, o trunkline.Offset) {
	if o < 0 { // a live message has no position
		return
	}
	now := step{at, o + 1}
	if n := len(s.since); n > 0 && s.since[n-1].place == now.place {
		s.since[n-1] = now
		return
	}
	s.since = append(s.since, now)
}

func (s *positions) flushed() {
	for _, step := range s.since {
		s.taken[step.place] = step.next
	}
	s.since = s.since[:0]
}

// addresses returns the addresses from which to continue, sorted.
func (s *positions) addresses() []string {
	var steps []step
	for at, next := range s.taken {
		steps = append(steps, step{at, next})
	}
	slices.SortFunc(steps, func(a, b step) int {
		if n := strings.Compare(a.topic, b.topic); n != 0 {
			return n
		}
		return int(a.partition) - int(b.partition)
	})
	var all []string
	for _, s := range steps {
		all = append(all, fmt.Sprintf("%s/%d@%d", s.topic, s.partition, s.next))
	}
	return all
}

// withUnreached adds the addresses that have no position, because no record was printed from them.
func (s *positions) withUnreached(all []string) []string {
	listed := slices.Collect(maps.Keys(s.taken))
	for _, addr := range s.unreached {
		at := place{string(addr.Topic), addr.Partition}
		isPartOfIt := func(other place) bool {
			return covers(at.topic, other.topic) && (at.partition == partition.None || at.partition == other.partition)
		}
		if !slices.ContainsFunc(listed, isPartOfIt) {
			listed = append(listed, at)
			all = append(all, addr.String())
		}
	}
	return all
}

// printer prints records.
type printer struct {
	shell       *shell.Shell
	format      *format.Format // nil: the value and a line end
	names       []string       // topics, subjects and patterns of the command
	left        int            // records still to print
	bounded     bool
	onTerminal  bool
	end         *address.Position // the value of --until; nil: none; never Ago
	open        map[place]bool    // of follow, with end: whether records of a partition are still wanted
	positions   positions
	unread      []place       // partitions that were skipped because they are offline
	unreadCause error         // of the last read that has added to unread
	delays      []words.Delay // from which a read to the end has left out records
	scratch     []byte
	exact       *exact.Reader // for JSON and conditions on headers; nil before the first record
	inexact     int           // records that were printed as they were delivered
	printsKeys  bool          // the format has the key or its length
	decodes     bool
	search      *search          // nil without --where
	registry    *schema.Registry // may be nil
}

// placeOf returns the place from which to read on after a record. For the record of a subject this is the subject,
// because its topic also has others.
func (p *printer) placeOf(r *trunkline.Record) place {
	if !slices.ContainsFunc(p.names, func(name string) bool { return name == r.Topic || covers(name, r.Topic) }) {
		for _, h := range r.Headers {
			if h.Name != jetstream.SubjectHeader {
				continue
			}
			for _, name := range p.names {
				if covers(name, string(h.Value)) {
					return place{name, r.Partition}
				}
			}
		}
	}
	return place{r.Topic, r.Partition}
}

// print prints one record of a subscription or reading; false when it was the last one asked for.
func (p *printer) print(ctx context.Context, c *trunkline.Client, r *trunkline.Record) (bool, error) {
	searched := r
	searchesHeaders := p.search != nil && p.search.filter.ReadsHeaders()
	if searchesHeaders {
		whole, err := p.readStored(ctx, c, r)
		if err != nil {
			return false, fmt.Errorf("read the headers of %s for the search: %w", addressOf(r), err)
		}
		searched = whole
	}
	if p.search != nil {
		if isSelected, err := p.selects(ctx, searched); !isSelected {
			return err == nil, err
		}
	}
	if p.shell.JSON && searchesHeaders {
		r = searched
	} else if p.shell.JSON {
		r = p.stored(ctx, c, r)
	}
	return p.printStored(ctx, r)
}

// printStored is print for a record that has its headers as they are stored.
func (p *printer) printStored(ctx context.Context, r *trunkline.Record) (bool, error) {
	if p.decodes && !p.shell.JSON {
		r = p.decoded(ctx, r)
	}
	var err error
	switch {
	case p.onTerminal:
		_, err = p.shell.Out.Write(p.visible(ctx, r))
	case p.shell.JSON:
		_ = p.asJSON(ctx, r).Encode(p.shell.Out) // a bufio.Writer keeps its first error
		err = p.shell.Out.WriteByte('\n')
	case p.format != nil:
		p.scratch = p.format.Append(p.scratch[:0], r)
		_, err = p.shell.Out.Write(p.scratch)
	default:
		p.shell.Out.Write(r.Value) // a bufio.Writer keeps its first error
		err = p.shell.Out.WriteByte('\n')
	}
	if err != nil {
		return false, err
	}
	p.positions.printed(p.placeOf(r), r.Offset)
	if p.shell.Out.Available() < p.shell.Out.Size()/2 { // flush before the buffer does it by itself, so that the position is known
		err = p.flush()
	}
	p.left--
	return !p.bounded || p.left > 0, err
}

// visible returns the output for a record without codes that control a terminal.
func (p *printer) visible(ctx context.Context, r *trunkline.Record) []byte {
	switch {
	case p.shell.JSON:
		text, _ := p.asJSON(ctx, r).MarshalJSON() // it writes to memory, which cannot fail
		return format.AppendVisible(nil, append(text, '\n'))
	case p.format != nil:
		return p.format.AppendVisible(nil, r)
	}
	return append(format.AppendVisible(nil, r.Value), '\n')
}

// readStored returns a record with its headers as they are stored, which their delivery may have changed.
func (p *printer) readStored(ctx context.Context, c *trunkline.Client, r *trunkline.Record) (*trunkline.Record, error) {
	if r.Offset < 0 { // a live message came as it was published
		return r, nil
	}
	if p.exact == nil {
		p.exact = exact.NewReader(c)
	}
	return p.exact.Record(context.WithoutCancel(ctx), r) // also for the last one before an interruption
}

// stored is like readStored, but after a failure it warns and returns the delivered record.
func (p *printer) stored(ctx context.Context, c *trunkline.Client, r *trunkline.Record) *trunkline.Record {
	whole, err := p.readStored(ctx, c, r)
	if err == nil {
		return whole
	}
	if ctx.Err() == nil {
		p.shell.Warn(fmt.Errorf("%s/%d@%d is printed as it was delivered, and headers that are not text may be missing or changed: %w",
			r.Topic, r.Partition, r.Offset, err))
		p.inexact++
	}
	return r
}

func (p *printer) flush() error {
	if err := p.shell.Out.Flush(); err != nil {
		return err
	}
	p.positions.flushed()
	return nil
}

// finish prints from where to continue, if that is useful. After success it does so only if always is set.
func (p *printer) finish(err error, always bool) error {
	if flushed := p.flush(); err == nil {
		err = flushed
	}
	if err == nil && p.inexact > 0 {
		err = fmt.Errorf("the headers of %s may differ from the stored ones; repeat the command", words.Records(int64(p.inexact)))
	}
	if p.search != nil && (err == nil || p.search.scanned > 0) && !platform.IsClosedPipe(err) {
		err = cmp.Or(err, p.search.finish(p.bounded && p.left <= 0))
	}
	if err == nil && !always || platform.IsClosedPipe(err) {
		return err
	}
	if next := p.positions.addresses(); len(next) > 0 {
		fmt.Fprintf(p.shell.Stderr, "next %s\n", strings.Join(p.positions.withUnreached(next), " "))
	}
	return err
}
