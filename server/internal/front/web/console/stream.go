package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

type streamKind int

const (
	tails streamKind = iota
	searches
	streamKinds
)

// streamsMax limits the streams of one broker. A search keeps a processor busy.
var streamsMax = [streamKinds]int32{tails: 32, searches: 4}

const (
	// A tail samples: it shows the newest records, and does not read those that it skips. So its cost does not depend on
	// the rate of the topic. Its pause is also tailRest times as long as its last read, up to tailPauseMax.
	tailRows     = 20
	tailPause    = time.Second
	tailRest     = 100
	tailPauseMax = 10 * time.Second
)

// update is an event for the script of the page.
type update struct {
	Rows   string  `json:"rows"` // HTML
	Status string  `json:"status"`
	Share  float64 `json:"share"` // of a search that is done
	End    string  `json:"end"`   // why no event follows
	Next   string  `json:"next"`  // link that continues a search
	// Notes has what a search has skipped so far, and hints about its conditions.
	Notes   []string `json:"notes,omitempty"`
	HasGaps bool     `json:"gaps,omitempty"` // a download would fail, unless it may be incomplete
}

// stream is a visit that is answered with server-sent events.
type stream struct{ *visit }

// streaming returns a handler for events. run returns the last one, or an error.
func streaming(kind streamKind, run func(*stream) (update, *errcode.Error)) handler {
	return func(v *visit) *errcode.Error {
		v.w.Header().Set("Content-Type", "text/event-stream")
		v.w.Header().Set("X-Accel-Buffering", "no") // for nginx
		s := &stream{v}
		defer v.streams[kind].Add(-1)
		if v.streams[kind].Add(1) > streamsMax[kind] {
			s.send(update{End: fmt.Sprintf("This broker runs %d of these already. Try again later.", streamsMax[kind])}, nil)
			return nil
		}
		last, err := run(s)
		if err != nil {
			last.End = headline(err) + ": " + err.Text() + "."
		}
		s.send(last, nil)
		return nil
	}
}

// send has no result, because the request's context ends when a write fails.
func (s *stream) send(u update, rows []row) {
	var markup strings.Builder
	if err := templates().ExecuteTemplate(&markup, "rows", rows); err != nil {
		u.End = err.Error()
	}
	u.Rows = markup.String()
	_, _ = fmt.Fprint(s.w, "data: ")
	out := json.NewEncoder(s.w)
	out.SetEscapeHTML(false)
	_ = out.Encode(u)
	_, _ = fmt.Fprintln(s.w)
	_ = http.NewResponseController(s.w).Flush()
}

func (s *stream) tail() (update, *errcode.Error) {
	seen, hadSession := records.Positions{}, s.sessions.has(s.r)
	var arrived, skipped int64
	for isFirst := true; !hadSession || s.sessions.has(s.r); isFirst = false {
		begin := time.Now()
		t, err := service.Do(s.r.Context(), s.client, request.TopicInfo{Name: s.r.PathValue("name")})
		if err != nil {
			return update{}, err
		}
		w, err := s.window(span{Address: address.ParseLiteral([]byte(t.Name)), partitions: len(t.Partitions), floor: seen, isBackward: true, rows: tailRows})
		if err != nil {
			return update{}, err
		}
		for id, e := range w.parts {
			if from, ok := seen[id]; ok {
				arrived += e.log.Count(from, e.hi)
				skipped += e.log.Count(from, e.lo)
			}
			seen[id] = e.hi
		}
		s.send(update{Status: tailStatus(arrived, skipped, w)}, w.Rows)
		pause := tailPause
		if !isFirst { // that read has opened files and parsed templates
			pause = max(pause, min(tailRest*time.Since(begin), tailPauseMax))
		}
		if backoff.Sleep(s.r.Context(), pause) != nil {
			return update{End: "Your session has ended, or the server is shutting down."}, nil
		}
	}
	return update{End: "Your session has ended."}, nil
}

func tailStatus(arrived, skipped int64, w window) string {
	status := plural(arrived, "new record") + "."
	if skipped > 0 {
		status += fmt.Sprintf(" The tail shows a sample, and has skipped %s.", count(skipped))
	}
	if len(w.Offline) > 0 {
		status += " These partitions cannot be read: " + list(w.Offline) + "."
	}
	return status
}
