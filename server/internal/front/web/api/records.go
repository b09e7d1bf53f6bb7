package api

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

func publish(c *call) *errcode.Error {
	log := c.gate.Records
	m := records.Message{Topic: c.r.PathValue("topic"), Key: c.key(), Headers: c.query["header"], ID: c.query.Get("id")}
	var err *errcode.Error
	m.Partition, err = c.partition()
	if err != nil {
		return err
	}
	if c.flag("lines") || c.flag("records") {
		return publishLines(c, m)
	}
	m.Value, err = c.body(log.PayloadMax, log.TooLarge())
	if err != nil {
		return err
	}
	receipt, err := log.Publish(c.r.Context(), c.client, m)
	if err == nil {
		web.WriteJSON(c.w, http.StatusOK, receipt)
	}
	return err
}

func read(c *call) *errcode.Error {
	id, badPartition := c.partition()
	limit, badLimit := c.number("limit", 1)
	if err := cmp.Or(badPartition, badLimit); err != nil {
		return err
	}
	q := records.Query{
		Topic: c.r.PathValue("topic"), Partition: id, From: c.query.Get("from"), Key: c.key(), Text: c.query.Get("text"), Limit: max(0, limit),
		Where: c.query["where"], Decode: c.flag("decode"),
	}
	if c.flag("follow") || web.AcceptsEvents(c.r) && !c.query.Has("follow") {
		q.From = cmp.Or(c.r.Header.Get("Last-Event-ID"), q.From)
		return follow(c, q)
	}
	page, err := c.gate.Records.Read(c.r.Context(), c.client, q)
	if err == nil {
		writePage(c.w, page)
	}
	return err
}

// writePage encodes one record at a time, each on its own line, because JSON can be six times as large as the records.
func writePage(w http.ResponseWriter, page records.Page) {
	w.Header().Set("Content-Type", "application/json")
	out := bufio.NewWriter(w)
	separator := ""
	_, _ = out.WriteString(`{"records":[`)
	for _, r := range page.Records {
		_, _ = out.WriteString(separator + "\n")
		if err := r.Encode(out); err != nil {
			return // the client has gone
		}
		separator = ","
	}
	if separator != "" {
		_ = out.WriteByte('\n')
	}
	_, _ = fmt.Fprintf(out, `],"next":%q,"scanned":%d,"remaining":%d`, page.Next, page.Scanned, page.Remaining)
	if warning := page.Undecoded.Warning(); warning != nil {
		page.Warnings = append(page.Warnings, warning)
	}
	if warning := page.Delayed(); warning != nil && page.Remaining == 0 {
		page.Warnings = append(page.Warnings, warning)
	}
	page.Warnings = append(page.Warnings, page.Hints...)
	if len(page.Warnings) > 0 {
		var all []string
		for _, warning := range page.Warnings {
			all = append(all, string(faultJSON(warning)))
		}
		_, _ = fmt.Fprintf(out, `,"warnings":[%s]`, strings.Join(all, ","))
	}
	_, _ = out.WriteString("}\n")
	_ = out.Flush()
}

func faultJSON(err *errcode.Error) []byte {
	text, _ := json.Marshal(web.FaultOf(withHTTPHint(err))) // texts: this cannot fail
	return text
}

func follow(c *call, q records.Query) *errcode.Error {
	s := stream{w: c.w}
	err := c.gate.Records.Follow(c.r.Context(), c.client, q, s.send)
	if err == nil || !s.begun {
		return err
	}
	_, _ = fmt.Fprintf(c.w, "event: error\ndata: %s\n\n", faultJSON(err)) // fails only if the client has gone
	return nil
}

// stream writes server-sent events.
type stream struct {
	w       http.ResponseWriter
	begun   bool
	pending bool   // events were written since the last flush
	id      string // the last one that was written
}

func (s *stream) send(e records.Event) error {
	if !s.begun {
		s.begun = true
		s.w.Header().Set("Content-Type", web.EventStream)
		s.w.Header().Set("X-Accel-Buffering", "no") // for nginx
	}
	var text []byte
	if e.Next != "" && e.Next != s.id {
		s.id = e.Next
		text = fmt.Appendf(text, "id: %s\n", e.Next)
	}
	flushes := e.Record == nil && e.Warning == nil
	switch {
	case e.Record != nil:
		_, err := s.w.Write(append(text, "data: "...))
		if err := cmp.Or(err, e.Record.Encode(s.w)); err != nil {
			return err
		}
		text = []byte("\n")
	case e.Warning != nil:
		text = fmt.Appendf(text, "event: warning\ndata: %s\n", faultJSON(e.Warning))
	case text == nil && !s.pending:
		text = []byte(":\n") // a comment keeps the connection open
	}
	if text != nil {
		if _, err := s.w.Write(append(text, '\n')); err != nil {
			return err
		}
	}
	s.pending = !flushes
	if flushes {
		return http.NewResponseController(s.w).Flush()
	}
	return nil
}
