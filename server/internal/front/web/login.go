package web

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// LogIn returns the client of a request, by its password, its bearer token or its certificate.
func LogIn(svc *service.Service, r *http.Request) (*service.Client, *errcode.Error) {
	client, _, err := logIn(svc, r)
	return client, err
}

type loginKey struct{}

// WithLogin returns a request that a Gate takes for one of an earlier login, for as long as its credential is valid.
// With the zero Login, the request needs credentials of its own, but their absence is no failed login.
func WithLogin(r *http.Request, as gate.Login) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), loginKey{}, as))
}

// ExtendLogin lets a request continue under a renewed login. w is the writer that its Handler has received.
func ExtendLogin(w http.ResponseWriter, as gate.Login) {
	if x, ok := w.(*exchange); ok {
		_ = x.session.Extend(as) // otherwise the request ends with its earlier login
	}
}

func logIn(svc *service.Service, r *http.Request) (*service.Client, gate.Login, *errcode.Error) {
	if err := svc.CheckHTTPClient(r.RemoteAddr); err != nil {
		return nil, gate.Login{}, err
	}
	var p access.Proof
	p.User, p.Password, _ = r.BasicAuth()
	p.Token = access.BearerToken(r.Header.Get("Authorization"))
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		p.Certificate = r.TLS.VerifiedChains[0][0]
	}
	as, resumed := r.Context().Value(loginKey{}).(gate.Login)
	usesProof := as.User == "" && (p.HasSecret() || p.Certificate != nil)
	if !resumed || usesProof || !svc.Gate().HasUsers() {
		var err *errcode.Error
		if as, err = svc.Gate().LogIn(r.Context(), r.RemoteAddr, p); err != nil {
			return nil, as, err
		}
	}
	client := svc.NewClient(as.User, nil)
	client.SetLogin(as)
	client.SetAddress(r.RemoteAddr)
	return client, as, nil
}

// Status sets the headers that belong to an error, and returns its status and the error to show.
func Status(w http.ResponseWriter, r *http.Request, err *errcode.Error) (int, *errcode.Error) {
	if err.Code == errcode.NotAuthenticated {
		w.Header().Set("WWW-Authenticate", `Basic realm="Trunkline", charset="UTF-8"`)
		hint := "send a user and its password, or a bearer token"
		if access.BearerToken(r.Header.Get("Authorization")) != "" { // RFC 6750
			w.Header().Set("WWW-Authenticate", `Bearer realm="Trunkline", error="invalid_token"`)
			hint = "get a new token; an administrator finds the failed check with trunkline user test-token"
		}
		if gate.Choices(err) != nil {
			hint = "use basic authentication, with a matching user, and the token as the password"
		}
		err = errcode.New(err.Code, err.What, hint)
	}
	row, _ := errcode.Lookup(err.Code)
	return cmp.Or(row.HTTP, http.StatusInternalServerError), err // a later version at another broker may have more codes
}

// Refuse answers a request with an error in plain text.
func Refuse(w http.ResponseWriter, r *http.Request, err *errcode.Error) {
	status, err := Status(w, r, err)
	http.Error(w, err.Error(), status)
}

// Fault is the JSON of an error.
type Fault struct {
	Code      errcode.Code `json:"code"`
	Message   string       `json:"message"`
	Hint      string       `json:"hint"`
	Retriable bool         `json:"retriable"`
	Outcome   string       `json:"outcome"` // "unknown": the request may have had its effect; otherwise "definite"
}

// FaultOf returns the JSON of an error.
func FaultOf(err *errcode.Error) Fault {
	f := Fault{err.Code, err.What, err.Hint, err.Code.Retriable(), "definite"}
	if err.Code.Outcome() == errcode.Unknown {
		f.Outcome = "unknown"
	}
	return f
}

// Fail answers a request with an error in JSON.
func Fail(w http.ResponseWriter, r *http.Request, err *errcode.Error) {
	if onlyReads(r) {
		err = Ended(r, err)
	}
	if AcceptsEvents(r) && err.Code.Retriable() { // a browser's EventSource gives up after any other status than 200
		protect(w.Header())
		w.Header().Set("Content-Type", EventStream)
		text, _ := json.Marshal(FaultOf(err))                     // texts: this cannot fail
		_, _ = fmt.Fprintf(w, "event: error\ndata: %s\n\n", text) // fails only if the client has gone
		return
	}
	status, err := Status(w, r, err)
	WriteJSON(w, status, map[string]Fault{"error": FaultOf(err)})
}

// EventStream is the media type of server-sent events.
const EventStream = "text/event-stream"

// AcceptsEvents reports whether a request asks for server-sent events.
func AcceptsEvents(r *http.Request) bool {
	return r.Method == http.MethodGet && slices.ContainsFunc(r.Header.Values("Accept"), func(types string) bool { return strings.Contains(types, EventStream) })
}

// WriteJSON answers a request with one line of JSON.
func WriteJSON(w http.ResponseWriter, status int, v any) {
	protect(w.Header())
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false)
	_ = out.Encode(v) // fails only if the client has gone
}
