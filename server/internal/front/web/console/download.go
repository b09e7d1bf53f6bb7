package console

import (
	"bufio"
	"fmt"
	"mime"
	"net/http"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// download sends all results of a search as JSON Lines, with the original bytes, and with decode also their decoded forms.
// If records would be missing after the response has begun, it breaks the connection, so that the browser does not take the
// file for complete. With the parameter incomplete, it leaves such records out, and says so in the name of the file.
func (v *visit) download() *errcode.Error {
	defer v.streams[searches].Add(-1)
	if v.streams[searches].Add(1) > streamsMax[searches] {
		return errcode.New(errcode.LimitExceeded, fmt.Sprintf("this broker runs %d searches and downloads already", streamsMax[searches]), "try again later")
	}
	q, err := v.query()
	if err != nil {
		return err
	}
	q.Limit = records.LimitMax
	q.Decode = v.r.Form.Has("decode") || q.Decode && v.r.Form.Get("key")+v.r.Form.Get("text") != "" // or to search them
	page, err := v.readWithoutGaps(q)
	if err != nil {
		return err
	}
	name := q.Topic
	if v.r.Form.Has("incomplete") {
		name += ".incomplete"
	}
	if w := page.Delayed(); w != nil { // this is no failure, because a busy topic may always have an open transaction
		name += ".before-open-transaction"
		v.w.Header().Set("Trunkline-Warning", w.What)
	}
	for _, hint := range page.Hints {
		v.w.Header().Add("Trunkline-Warning", hint.What)
	}
	v.w.Header().Set("Content-Type", "application/x-ndjson")
	v.w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name + ".jsonl"}))
	for hadSession := v.sessions.has(v.r); v.writeLines(page.Records) == nil; {
		if page.Remaining == 0 {
			return nil
		}
		q.Continue(page)
		page, err = v.readWithoutGaps(q)
		if err != nil || hadSession && !v.sessions.has(v.r) {
			break
		}
	}
	panic(http.ErrAbortHandler)
}

// readWithoutGaps turns the warnings of a page into an error. An incomplete download fails only if a retry may help.
func (v *visit) readWithoutGaps(q records.Query) (records.Page, *errcode.Error) {
	page, err := v.gate.Records.Read(v.r.Context(), v.client, q)
	gap := page.Undecoded.Warning()
	if gap != nil && gap.Code == errcode.SchemaUnavailable {
		return page, gap
	}
	if len(page.Warnings) > 0 {
		gap = page.Warnings[0]
	}
	if gap == nil || v.r.Form.Has("incomplete") {
		return page, err
	}
	v.set(data{"Incomplete": link(v.r.Form, "incomplete", "true")})
	return page, gap
}

func (v *visit) writeLines(all []*records.Record) error {
	out := bufio.NewWriterSize(v.w, 64<<10)
	for _, r := range all {
		if !v.r.Form.Has("decode") {
			r.DecodedKey, r.DecodedValue = records.Decoded{}, records.Decoded{}
		}
		if err := r.Encode(out); err != nil {
			return err
		}
		_ = out.WriteByte('\n') // the writer keeps its first error
	}
	if err := out.Flush(); err != nil {
		return err
	}
	return http.NewResponseController(v.w).Flush()
}
