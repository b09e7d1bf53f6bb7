package console

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
)

func formRequest(ctx context.Context, once, value string) *http.Request {
	r := httptest.NewRequestWithContext(ctx, "POST", "/topics/t/publish", nil)
	r.PostForm = url.Values{onceField: {strings.Repeat(once, onceBytesMin)}, "value": {value}}
	return r
}

func TestSecondFormActsOnlyIfItDiffersOrWasRefused(t *testing.T) {
	for name, row := range map[string]struct {
		once, value string
		status      int
		want        string
	}{
		"same form":       {"a", "v", http.StatusSeeOther, "action 1"},
		"unknown outcome": {"a", "v", http.StatusServiceUnavailable, "action 1"},
		"refused":         {"a", "v", http.StatusBadRequest, "action 2"},
		"new form":        {"b", "v", http.StatusSeeOther, "action 2"},
		"other value":     {"a", "w", http.StatusSeeOther, "action 2"},
	} {
		var rs responses
		actions := 0
		act := func(w http.ResponseWriter, _ *http.Request) {
			actions++
			w.WriteHeader(row.status)
			fmt.Fprint(w, "action ", actions)
		}
		rs.serve(httptest.NewRecorder(), formRequest(t.Context(), "a", "v"), act)
		second := httptest.NewRecorder()
		rs.serve(second, formRequest(t.Context(), row.once, row.value), act)
		if second.Body.String() != row.want || second.Code != row.status {
			t.Errorf("%s: got %d %s", name, second.Code, second.Body)
		}
	}
}

func TestSecondFormGetsTheResultOfTheCancelledFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rs responses
		proceed := make(chan struct{})
		act := func(w http.ResponseWriter, r *http.Request) {
			<-proceed
			w.WriteHeader(http.StatusOK)
			fmt.Fprint(w, "token, error ", r.Context().Err())
		}
		ctx, cancel := context.WithCancel(t.Context())
		var requests sync.WaitGroup
		requests.Go(func() { rs.serve(httptest.NewRecorder(), formRequest(ctx, "a", "v"), act) })
		synctest.Wait()
		cancel()
		second := httptest.NewRecorder()
		r := formRequest(t.Context(), "a", "v")
		requests.Go(func() { rs.resend(second, r, r.PostForm) })
		synctest.Wait()
		close(proceed)
		requests.Wait()
		if got := second.Body.String(); got != "token, error <nil>" {
			t.Errorf("got %q", got)
		}
	})
}

func TestEachFormThatChangesSomethingActsOnce(t *testing.T) {
	pages, _ := fs.Glob(files, "pages/*.html")
	for _, page := range pages {
		text, _ := fs.ReadFile(files, page)
		for _, form := range regexp.MustCompile(`<form [^>]*method="post".*`).FindAllString(string(text), -1) {
			if !strings.Contains(form, `{{template "once"}}`) && page != "pages/layout.html" { // that page has only the login
				t.Errorf("%s: %s", page, form)
			}
		}
	}
}
