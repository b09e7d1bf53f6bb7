package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/payload/where"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

const (
	matchesMax = 200
	searchTime = 5 * time.Minute
	gapsMax    = 5 // named in the notes of a search
)

// searchResults sends the matches and the progress of a search, and accounts for the records that it skips.
type searchResults struct {
	*stream
	start     records.Page // before the first record
	begin     time.Time
	found     int
	scanned   int64 // by the finished reads, like the next three fields
	gaps      []*errcode.Error
	undecoded records.Undecoded
	evidence  where.Evidence
}

// search runs from the newest record, unless the form has order=oldest. The parameters before and after continue it.
func (s *stream) search() (update, *errcode.Error) {
	form := s.r.Form
	q, err := s.query()
	if err != nil {
		return update{}, err
	}
	q.From = cmp.Or(form.Get("after"), q.From)
	r := &searchResults{stream: s, begin: time.Now()}
	r.start, err = s.gate.Records.Locate(s.r.Context(), s.client, q)
	if err != nil {
		return update{}, err
	}
	r.add(r.start)
	if form.Get("order") == "oldest" || form.Has("after") {
		return r.searchForward(q)
	}
	return r.searchBackward(q)
}

func (r *searchResults) searchForward(q records.Query) (update, *errcode.Error) {
	sent := 0 // of the current page
	q.Progress = func(p records.Page) {
		var rows []row
		for _, match := range p.Records[sent:] {
			rows = append(rows, r.rowOf(match, listedBytes))
		}
		sent = len(p.Records)
		r.report(p, p.Remaining, rows)
	}
	for q.Continue(r.start); !r.isOver(); {
		q.Limit = matchesMax - r.found
		sent = 0
		page, err := r.gate.Records.Read(r.r.Context(), r.client, q)
		if err != nil {
			return update{}, err
		}
		q.Progress(page)
		r.add(page)
		if page.Remaining == 0 {
			return r.end(), nil
		}
		q.Continue(page)
	}
	return r.pause("after", q.From), nil
}

func (r *searchResults) isOver() bool {
	return r.found >= matchesMax || time.Since(r.begin) >= searchTime
}

// add counts a finished read.
func (r *searchResults) add(p records.Page) {
	r.scanned += p.Scanned
	r.gaps = append(r.gaps, p.Warnings[:min(len(p.Warnings), gapsMax+1-len(r.gaps))]...)
	r.undecoded.Add(p.Undecoded)
	r.evidence.Add(p.Evidence)
}

// report sends new rows. current is the read in progress, and remaining counts the offsets that nothing has read yet.
func (r *searchResults) report(current records.Page, remaining int64, rows []row) {
	r.found += len(rows)
	done := r.scanned + current.Scanned
	u := update{Share: float64(done) / float64(max(1, done+remaining))}
	u.Status = fmt.Sprintf("Found %s in %s of %s.", count(r.found), count(done), plural(done+remaining, "record"))
	for i, gap := range slices.Concat(r.gaps, current.Warnings) {
		if i == gapsMax {
			u.Notes = append(u.Notes, "Further records were skipped too.")
			break
		}
		u.Notes = append(u.Notes, "Some records were skipped: "+sentence(gap.What))
	}
	current.Undecoded.Add(r.undecoded)
	if w := current.Undecoded.Warning(); w != nil {
		u.Notes = append(u.Notes, "Results may be missing, because "+sentence(w.What))
	}
	if r.r.Form.Has("gaps") {
		u.Notes = append(u.Notes, "Some records were skipped before the search was continued.")
	}
	u.HasGaps = len(u.Notes) > 0
	if w := r.start.Delayed(); w != nil {
		u.Notes = append(u.Notes, "Results may be missing, because "+sentence(w.What))
	}
	for _, hint := range r.start.Hints {
		u.Notes = append(u.Notes, "Note that "+sentence(hint.What))
	}
	if remaining == 0 || r.isOver() {
		current.Evidence.Add(r.evidence)
		for _, hint := range current.Evidence.Hints() {
			u.Notes = append(u.Notes, "Note that "+sentence(hint))
		}
	}
	r.send(u, rows)
}

func (r *searchResults) hasGaps() bool {
	return len(r.gaps) > 0 || r.undecoded.Warning() != nil || r.r.Form.Has("gaps")
}

func (r *searchResults) end() update {
	if r.hasGaps() || r.start.Delayed() != nil {
		return update{End: "The search has ended, but has skipped records."}
	}
	return update{End: "The search is complete."}
}

// pause takes the names and values of the parameters that continue the search.
func (r *searchResults) pause(parameters ...string) update {
	if len(strings.Join(parameters, "")) > positionsBytesMax {
		return update{End: "The search has reached its limit. Choose a partition or a later start."}
	}
	if r.hasGaps() {
		parameters = append(parameters, "gaps", "true")
	}
	return update{End: "The search has paused.", Next: link(r.r.Form, parameters...)}
}
