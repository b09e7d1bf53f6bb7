package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
	"github.com/trunkline-mq/trunkline/internal/payload/where"
)

const whereHelp = "With --where FIELD=VALUE, only records whose JSON or decoded value has that field are printed, and -c counts these. The\n" +
	"other operators are != < <= > >= and ~ for contains. @key, @key.FIELD and @header.NAME address the key and the headers.\n" +
	"All conditions must hold. A long search reports its progress on standard error, and Ctrl-C prints the offsets from\n" +
	"which to continue. The search fails if it could not decode a record, unless you add --skip-undecodable.\n\n"

const (
	// The time between two reports of progress.
	terminalPause = 250 * time.Millisecond
	logPause      = 2 * time.Second
	// skipsNamedMax limits the warnings about single records. The summary counts all of them.
	skipsNamedMax = 10
)

// search is the state of --where.
type search struct {
	shell      *shell.Shell
	filter     where.Filter
	current    recordjson.Record // reused for each record
	onTerminal bool              // standard error has a line of progress that is redrawn
	isDrawn    bool              // that line is visible
	reportedAt time.Time
	end        trunkline.Offset // of the current partition; 0 while new records are followed
	maySkip    bool             // --skip-undecodable

	scanned, found, skipped int64
	outage                  error // of the registry, because of which records were skipped
}

func newSearch(sh *shell.Shell, conditions []string) (*search, error) {
	filter, err := where.Parse(conditions)
	if err != nil {
		return nil, fmt.Errorf("--where: %w; %s", err, where.Hint)
	}
	warn(sh, filter.Hints()...)
	return &search{shell: sh, filter: filter, onTerminal: sh.IsTerminal(sh.Stderr) && sh.Env("TERM") != "dumb", reportedAt: time.Now()}, nil
}

// selects reports whether a record matches --where. The position moves past other records as if they were printed.
func (p *printer) selects(ctx context.Context, r *trunkline.Record) (bool, error) {
	s := p.search
	if s.isReportDue() {
		s.clear()
		if err := p.flush(); err != nil {
			return false, err
		}
		s.report(r)
	}
	s.scanned++
	c := &s.current
	*c = withSchemaHeaders(r, c.Headers)
	if s.filter.ReadsValue() {
		c.DecodedValue = p.decode(ctx, schema.ValueOf(c))
	}
	if s.filter.ReadsKey() {
		c.DecodedKey = p.decode(ctx, schema.KeyOf(c))
	}
	isMatch := s.filter.Matches(c)
	if c.DecodedValue.Err != nil {
		s.skip(r, "value", c.DecodedValue.Err)
	} else if c.DecodedKey.Err != nil {
		s.skip(r, "key", c.DecodedKey.Err)
	} else if !isMatch {
		if part := s.filter.MalformedPart(c); part != "" {
			s.skip(r, part, where.ErrMalformed)
		}
	}
	if !isMatch {
		p.positions.printed(p.placeOf(r), r.Offset)
		return false, nil
	}
	s.found++
	if p.onTerminal {
		s.clear()
	}
	return true, nil
}

func (s *search) skip(r *trunkline.Record, part string, reason error) {
	s.skipped++
	if schema.IsOutage(reason) {
		s.outage = reason
	}
	if errors.Is(reason, schema.ErrNoRegistry) {
		reason = fmt.Errorf("%w; %s", reason, shell.NameRegistry)
	}
	if s.skipped <= skipsNamedMax {
		s.clear()
		s.shell.Warn(fmt.Errorf("the %s of %s is not searched: %w", part, addressOf(r), reason))
	}
}

func (s *search) isReportDue() bool {
	if s.onTerminal {
		return time.Since(s.reportedAt) >= terminalPause
	}
	return time.Since(s.reportedAt) >= logPause
}

func (s *search) report(next *trunkline.Record) {
	s.reportedAt = time.Now()
	text := s.summary()
	if s.end > 0 {
		text += fmt.Sprintf("; at %s of %d", addressOf(next), s.end)
	}
	if s.onTerminal {
		s.isDrawn = true
		fmt.Fprintf(s.shell.Stderr, "%.79s", text) // a line that wraps could not be cleared
	} else if s.end > 0 {
		s.shell.Note("%s", text)
	}
}

func (s *search) clear() {
	if s.isDrawn {
		s.isDrawn = false
		fmt.Fprint(s.shell.Stderr, "\r\x1b[K")
	}
}

func (s *search) summary() string {
	text := fmt.Sprintf("found %s of %s", humanize.Comma(s.found), humanize.Comma(s.scanned))
	if s.skipped > 0 {
		text += fmt.Sprintf("; %s could not be decoded", humanize.Comma(s.skipped))
	}
	return text
}

// finish prints the summary, and fails if records were skipped. isLimited says that -c has ended the search.
func (s *search) finish(isLimited bool) error {
	s.clear()
	warn(s.shell, s.filter.Evidence().Hints()...)
	if isLimited {
		s.shell.Note("%s; stopped at the limit of -c", s.summary())
	} else {
		s.shell.Note("%s", s.summary())
	}
	if s.outage != nil {
		return fmt.Errorf("the search is incomplete, so repeat it from its start: %w", s.outage)
	}
	if s.skipped > 0 && !s.maySkip {
		return errors.New("the search is incomplete, because it could not decode every record; to accept that, add --skip-undecodable")
	}
	return nil
}
