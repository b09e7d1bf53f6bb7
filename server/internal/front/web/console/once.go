package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"
)

const (
	// onceField has a random text in each form that the console shows. It distinguishes a form that is sent twice from a
	// new form with the same values.
	onceField = "once"
	// onceBytesMin is the length of a text that cannot be guessed. The text is what entitles a request to the first response.
	onceBytesMin = 26
	// actionTime bounds the action of a form, which continues when the browser cancels its request.
	actionTime = 2 * time.Minute
	// Responses are kept for responseTime. Above responseBytesMax, the oldest are dropped earlier.
	responseTime     = time.Hour
	responseBytesMax = 8 << 20
	responseOverhead = 1 << 10 // bytes that a response needs in addition to its body
)

// response is the outcome of a form. It implements http.ResponseWriter, and is immutable once done is closed.
type response struct {
	key    formKey
	done   chan struct{}
	at     time.Time // when the action has ended
	status int
	header http.Header
	body   bytes.Buffer
}

func (r *response) Header() http.Header         { return r.header }
func (r *response) WriteHeader(status int)      { r.status = status }
func (r *response) Write(b []byte) (int, error) { return r.body.Write(b) }

// send waits for the end of the action, and writes the response.
func (r *response) send(w http.ResponseWriter) {
	<-r.done
	maps.Copy(w.Header(), r.header.Clone())
	w.WriteHeader(cmp.Or(r.status, http.StatusInternalServerError))
	_, _ = w.Write(r.body.Bytes()) // fails only if the browser has gone
}

// formKey is the hash of a form with its address and the credentials of its request.
type formKey [sha256.Size]byte

// formKeyOf returns false for a request that is not from one of the console's forms.
func formKeyOf(r *http.Request, form url.Values) (key formKey, ok bool) {
	if len(form.Get(onceField)) < onceBytesMin {
		return key, false
	}
	h := sha256.New()
	fmt.Fprintln(h, keyOf(r), r.Header.Get("Authorization"), r.URL.RequestURI())
	for _, name := range slices.Sorted(maps.Keys(form)) {
		for _, value := range form[name] {
			fmt.Fprintf(h, "%q %x\n", name, sha256.Sum256([]byte(value)))
		}
	}
	return formKey(h.Sum(nil)), true
}

// responses has the outcomes of recent forms, so that a form that is sent twice acts once. Like sessions, they are kept
// in the memory of one broker.
type responses struct {
	mu    sync.Mutex
	byKey map[formKey]*response // includes the actions in progress
	kept  []*response           // oldest first
	bytes int                   // total size of the kept responses
}

// serve calls act unless the same form was sent before, and then writes the response of the first call. A browser cancels
// its first request when it sends the second, so act gets a request whose context ignores that.
func (rs *responses) serve(w http.ResponseWriter, r *http.Request, act func(http.ResponseWriter, *http.Request)) {
	key, ok := formKeyOf(r, r.PostForm)
	if !ok {
		act(w, r)
		return
	}
	first, isNew := rs.begin(key)
	if isNew {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), actionTime)
		defer cancel()
		func() {
			defer rs.end(first) // also after a panic, because other requests wait
			act(first, r.WithContext(ctx))
		}()
	}
	first.send(w)
}

// resend writes the response to a form that was sent before, and reports whether there is one. It serves the forms whose
// action has ended their own login, such as that of the first user.
func (rs *responses) resend(w http.ResponseWriter, r *http.Request, form url.Values) bool {
	key, ok := formKeyOf(r, form)
	if !ok {
		return false
	}
	rs.mu.Lock()
	rs.expireLocked()
	first := rs.byKey[key]
	rs.mu.Unlock()
	if first != nil {
		first.send(w)
	}
	return first != nil
}

func (rs *responses) begin(key formKey) (_ *response, isNew bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.expireLocked()
	if first := rs.byKey[key]; first != nil {
		return first, false
	}
	if rs.byKey == nil {
		rs.byKey = make(map[formKey]*response)
	}
	first := &response{key: key, done: make(chan struct{}), header: make(http.Header)}
	rs.byKey[key] = first
	return first, true
}

// end completes a response. It does not keep a refusal, because that has changed nothing, and its cause may pass.
func (rs *responses) end(r *response) {
	defer close(r.done)
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r.status/100 == 4 {
		delete(rs.byKey, r.key)
		return
	}
	r.at = time.Now()
	rs.kept = append(rs.kept, r)
	rs.bytes += r.body.Len() + responseOverhead
	rs.expireLocked()
}

func (rs *responses) expireLocked() {
	for len(rs.kept) > 0 && (rs.bytes > responseBytesMax || time.Since(rs.kept[0].at) > responseTime) {
		oldest := rs.kept[0]
		rs.kept[0] = nil
		rs.kept = rs.kept[1:]
		rs.bytes -= oldest.body.Len() + responseOverhead
		delete(rs.byKey, oldest.key)
	}
}
