// Package console serves the web console. It renders every page on the server with html/template, which keeps records and
// names as text. Pages read and change the broker as the user of the request, through the same service as all clients.
//
// A handler fills the data of a template in the folder pages. The script in static only refreshes parts of a page, and
// shows streams of records.
//
// # The console
//
// front/web/console renders its pages on the server, as the user that web.Gate has admitted. Its cookie stands for a
// gate.Login, so a changed credential ends it. A live tail has no subscription: once a second it reads the last records
// of each partition (stream.go), so its cost does not depend on the topic's rate.
package console

import (
	"bytes"
	"cmp"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"maps"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

//go:embed pages static
var files embed.FS

// templates are parsed at the first visit, so that the start and the processes of plugins do not pay for them.
var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(functions).ParseFS(files, "pages/*.html"))
})

// policy allows only the console's own files, and no inline script or style.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// section is an entry of the navigation.
type section struct {
	Path, Name string
	Icon       string // an SVG path
	ofCluster  bool   // it needs the permission to describe the cluster
}

var sections = []section{
	{"/", "Overview", "M3 12h4l3-8 4 16 3-8h4", false},
	{"/topics", "Topics", "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5", false},
	{"/groups", "Groups", "M3 12h7M10 5v14M10 5h6M10 12h6M10 19h6M18 3h3v4h-3zM18 10h3v4h-3zM18 17h3v4h-3z", false},
	{"/transactions", "Transactions", "M7 4H4v16h3M17 4h3v16h-3M8.5 12l2.5 3 4.5-6", false},
	{"/buckets", "Buckets", "M4 6a8 3 0 1 0 16 0 8 3 0 1 0-16 0l2 13c2 2.5 10 2.5 12 0l2-13", false},
	{"/brokers", "Brokers", "M3 4h18v7H3zM3 13h18v7H3zM7 7.5h.01M7 16.5h.01", true},
	{"/moves", "Moves", "M4 8h16l-4-4M20 16H4l4 4", true},
	{"/plugins", "Plugins", "M9 3v5M15 3v5M6 8h12v4a6 6 0 0 1-12 0zM12 18v3", true},
	{"/bridges", "Bridges", "M2 16h20M6 5v15M18 5v15M2 12l4-5c3 6 9 6 12 0l4 5M12 12v4", true},
	{"/mirrors", "Mirrors", "M12 3v18M8 7v10H2zM16 7v10h6z", true},
	{"/connections", "Connections", "M10 14l4-4M8 11l-3 3a3.5 3.5 0 0 0 5 5l3-3M16 13l3-3a3.5 3.5 0 0 0-5-5l-3 3", true},
	{"/users", "Users", "M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M4 21a8 6 0 0 1 16 0", false},
}

// handler answers a request, or returns the error that replaces its page.
type handler func(*visit) *errcode.Error

// route is a page. One with a form also accepts POST.
type route struct {
	path, template, section, title string
	hasForm                        bool
	handle                         handler
}

var routes = []route{
	{"/{$}", "overview", "/", "Overview", false, (*visit).overview},
	{"/findings", "findings", "/", "Health checks", false, (*visit).findings},
	{"/topics", "topics", "/topics", "Topics", false, (*visit).topics},
	{"/new-topic", "create", "/topics", "Create a topic", true, (*visit).create},
	{"/topics/{name}", "records", "/topics", "Topic", false, ofTopic((*visit).records)},
	{"/topics/{name}/records/{partition}/{offset}", "record", "/topics", "Record", false, (*visit).record},
	{"/topics/{name}/records/{partition}/{offset}/edit", "publish", "/topics", "Record", true, ofTopic((*visit).edit, service.Consume, service.Produce)},
	{"/topics/{name}/tail", "tail", "/topics", "Topic", false, ofTopic((*visit).tail)},
	{"/topics/{name}/tail/events", "", "/topics", "Live tail", false, streaming(tails, (*stream).tail)},
	{"/topics/{name}/search/events", "", "/topics", "Search", false, streaming(searches, (*stream).search)},
	{"/topics/{name}/download", "", "/topics", "Download", false, (*visit).download},
	{"/topics/{name}/partitions", "partitions", "/topics", "Topic", false, ofTopic((*visit).partitions)},
	{"/topics/{name}/groups", "topic groups", "/topics", "Topic", false, ofTopic((*visit).topicGroups)},
	{"/topics/{name}/settings", "settings", "/topics", "Topic", false, ofTopic((*visit).settings)},
	{"/topics/{name}/publish", "publish", "/topics", "Topic", true, ofTopic((*visit).publish, service.Produce)},
	{"/topics/{name}/alter", "alter", "/topics", "Topic", true, ofTopic((*visit).alter, service.Alter)},
	{"/topics/{name}/delete", "delete", "/topics", "Topic", true, ofTopic((*visit).delete, access.DeleteTopic)},
	{"/topics/{name}/empty", "empty", "/topics", "Topic", true, ofTopic((*visit).empty, service.Delete)},
	{"/topics/{name}/schedules", "schedules", "/topics", "Topic", false, ofTopic((*visit).schedules)},
	{"/topics/{name}/cancel", "cancel", "/topics", "Topic", true, ofTopic((*visit).cancel)},
	{"/groups", "groups", "/groups", "Consumer groups", false, (*visit).groups},
	{"/groups/{name}", "group", "/groups", "Group", false, ofGroup((*visit).group)},
	{"/groups/{name}/settings", "group settings", "/groups", "Group", false, ofGroup((*visit).groupSettings)},
	{"/groups/{name}/letters", "letters", "/groups", "Group", false, ofGroup((*visit).letters)},
	{"/groups/{name}/redrive", "redrive", "/groups", "Group", true, ofGroup((*visit).redrive)},
	{"/groups/{name}/seek", "seek", "/groups", "Group", true, ofGroup((*visit).seek, service.Alter)},
	{"/groups/{name}/delete", "delete group", "/groups", "Group", true, ofGroup((*visit).deleteGroup, service.Delete)},
	{"/transactions", "transactions", "/transactions", "Transactions", false, (*visit).transactions},
	{"/transactions/{name}", "transaction", "/transactions", "Transaction", false, (*visit).transaction},
	{"/transactions/{name}/abort", "abort", "/transactions", "Abort a transaction", true, (*visit).abort},
	{"/buckets", "buckets", "/buckets", "Buckets", false, (*visit).buckets},
	{"/buckets/{name}/keys", "keys", "/buckets", "Bucket", false, (*visit).keys},
	{"/buckets/{name}/key", "key", "/buckets", "Key", false, (*visit).key},
	{"/buckets/{name}/new-key", "put key", "/buckets", "Add a key", true, (*visit).addKey},
	{"/buckets/{name}/edit-key", "put key", "/buckets", "Edit the key", true, ofKey((*visit).editKey)},
	{"/buckets/{name}/delete-key", "delete key", "/buckets", "Delete the key", true, ofKey((*visit).deleteKey)},
	{"/buckets/{name}/files", "files", "/buckets", "Bucket", false, (*visit).files},
	{"/buckets/{name}/file", "", "/buckets", "File", false, (*visit).file},
	{"/brokers", "brokers", "/brokers", "Brokers", false, (*visit).brokers},
	{"/moves", "moves", "/moves", "Replica moves", false, (*visit).moves},
	{"/plugins", "plugins", "/plugins", "Plugins", false, (*visit).plugins},
	{"/bridges", "bridges", "/bridges", "Bridges", false, (*visit).bridges},
	{"/mirrors", "mirrors", "/mirrors", "Mirrors", false, (*visit).mirrors},
	{"/connections", "connections", "/connections", "Connections", false, (*visit).connections},
	{"/users", "users", "/users", "Users", false, (*visit).users},
	{"/new-user", "new user", "/users", "Add a user", true, (*visit).addUser},
	{"/users/{name}", "user", "/users", "User", true, (*visit).user},
	{"/users/{name}/password", "password", "/users", "Change the password", true, (*visit).changePassword},
	{"/users/{name}/delete", "delete user", "/users", "Delete the user", true, (*visit).deleteUser},
}

// results has the message for each value of the parameter done. A link cannot choose its own text.
var results = map[string]string{
	"create": "The topic was created.", "alter": "The settings were changed.", "delete": "The topic was deleted.",
	"publish": "The record was stored.", "duplicate": "The topic has a record with this id already, so nothing was stored.",
	"seek": "The offsets were reset.", "redrive": "The group receives its dead letters again.",
	"rules": "The rules were changed.", "password": "The password was changed.", "delete-user": "The user was deleted.",
	"redrive-none":    "No dead letter was waiting, so nothing was redriven.",
	"rules-unmatched": "The rules were changed, but no topic matches the new rule. It applies to subjects and to later topics.",
	"empty-some":      "The readable partitions were emptied. The other partitions still have their records.",
	"empty":           "The records were deleted.", "delete-group": "The group was deleted.", "abort": "The transaction was aborted.",
	"cancel": "The schedule was cancelled.", "put": "The value was stored.", "delete-key": "The key was deleted.",
	"publish-other-key": "The record was stored. Your application may write other bytes for the same key, because serializers and " +
		"schemas differ. To replace or delete a record, edit that record, and leave its key and the key's schema unchanged.",
}

// isWarning reports whether a key of results needs the user's attention.
func isWarning(done string) bool {
	return strings.HasPrefix(done, "publish-other-") || done == "rules-unmatched" || done == "redrive-none"
}

type console struct {
	gate      *web.Gate
	url       string // auth.console_url; may be empty
	sessions  sessions
	responses responses
	streams   [streamKinds]atomic.Int32 // in progress
}

// New returns the handler for the path / and all below it. url is the origin at which browsers reach it, or "".
func New(gate *web.Gate, url string) http.Handler {
	c, mux := &console{gate: gate, url: url}, http.NewServeMux()
	for _, page := range routes {
		h := c.resume(c.guard(page))
		mux.Handle("GET "+page.path, h)
		if page.hasForm {
			mux.Handle("POST "+page.path, h)
		}
	}
	mux.Handle("GET /static/{file}", http.FileServerFS(files))
	mux.HandleFunc("GET /login", c.login)
	mux.HandleFunc("POST /login", c.login)
	mux.HandleFunc("GET /login/start", c.startSignOn)
	mux.HandleFunc("GET "+callbackPath, c.finishSignOn)
	mux.HandleFunc("POST /logout", c.logout)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { c.refuse(w, r, errNoPage) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", policy)
		w.Header().Set("Referrer-Policy", "same-origin")
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		mux.ServeHTTP(w, r)
	})
}

var errNoPage = errcode.New(errcode.BadAddress, "the console has no such page", "check the address; the paths of the HTTP API begin with /v1")

// formBytes is what a form may have in addition to a record.
const formBytes = 1 << 20

// formBytesMax allows three bytes for each byte of a record.
func (c *console) formBytesMax() int64 { return 3*int64(c.gate.Records.PayloadMax) + formBytes }

func (c *console) guard(page route) http.Handler {
	return c.gate.Guard(func(w http.ResponseWriter, r *http.Request, client *service.Client) {
		defer c.keepRenewing(w, r)()
		v := c.newVisit(w, r, page)
		v.client = client
		var visible []section
		for _, s := range sections {
			if !s.ofCluster || client.May(service.Describe, service.Cluster()) {
				visible = append(visible, s)
			}
		}
		err := v.parseForm(c.formBytesMax())
		if err != nil && v.isPost() && web.Ended(r, err).Code == errcode.NotAuthenticated { // the login has ended during the upload
			c.loginVisit(w, r).render(http.StatusUnauthorized, data{"Page": "unsent form"})
			return
		}
		v.set(data{"Sections": visible, "May": offers{client}, "Done": results[r.Form.Get("done")]})
		v.set(data{"DoneWarns": isWarning(r.Form.Get("done"))})
		v.set(data{"User": client.User(), "Identity": client.Identity(), "HasSession": c.sessions.has(r)})
		if err != nil {
			v.fail(err)
			return
		}
		c.responses.serve(w, r, func(w http.ResponseWriter, r *http.Request) {
			v.w = w
			v.r = r
			if err := page.handle(v); err != nil {
				v.fail(err)
			}
		})
	}, c.refuse)
}

// refuse answers a request that has no page, or was not admitted.
func (c *console) refuse(w http.ResponseWriter, r *http.Request, err *errcode.Error) {
	if err.Code != errcode.NotAuthenticated {
		c.newVisit(w, r, route{section: "/", title: "Trunkline"}).fail(err)
		return
	}
	c.askForLogin(w, r)
}

// data is the input of a template.
type data map[string]any

// visit is one request for a page.
type visit struct {
	*console
	w      http.ResponseWriter
	r      *http.Request
	client *service.Client // nil before the login
	data   data
}

func (c *console) newVisit(w http.ResponseWriter, r *http.Request, page route) *visit {
	d := data{"Page": page.template, "Section": page.section, "Title": page.title, "Today": time.Now().UTC().Format(time.DateOnly) + " 00:00:00"}
	if theme, err := r.Cookie("trunkline-theme"); err == nil && (theme.Value == "light" || theme.Value == "dark") {
		d["Theme"] = theme.Value
	}
	return &visit{console: c, w: w, r: r, data: d}
}

func (v *visit) parseForm(bytesMax int64) *errcode.Error {
	v.r.Body = http.MaxBytesReader(v.w, v.r.Body, bytesMax)
	err := v.r.ParseForm()
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return errcode.New(errcode.TooLarge, "the form has more than "+size(bytesMax), "send less")
	} else if errors.Is(err, os.ErrDeadlineExceeded) {
		return errcode.Wrap(errcode.BadSize, err, "the form has not arrived in time", "send it again over a faster connection, or send less")
	} else if err != nil {
		return errcode.Wrap(errcode.BadArgs, err, "the address or the form cannot be read", "load the page again")
	}
	v.set(data{"Form": v.r.Form, "Query": link(v.r.URL.Query())})
	return nil
}

func (v *visit) isPost() bool { return v.r.Method == http.MethodPost }

// authorize refuses a page unless the user may perform all of the actions.
func (v *visit) authorize(on service.Resource, actions []service.Action) *errcode.Error {
	for _, action := range actions {
		if err := v.client.Authorize(action, on); err != nil {
			return err
		}
	}
	return nil
}

// authorizeSome refuses a form in which no name that matches a pattern would be allowed.
func (v *visit) authorizeSome(action service.Action, pattern string) *errcode.Error {
	if v.client.MaySome(action, pattern) {
		return nil
	}
	return v.client.Authorize(action, service.Topic(pattern))
}

// checkConfirmed checks that the user has typed a name, and that the name still has the id that the form was shown for.
func (v *visit) checkConfirmed(noun, name, id string) *errcode.Error {
	switch form := v.r.PostForm; {
	case form.Has("id") && form.Get("id") != id:
		return errcode.New(errcode.ExpectationFailed, "another "+noun+" has this name now",
			"nothing was deleted; check the numbers below before you confirm again")
	case form.Get("confirm") != name:
		return errcode.New(errcode.BadArgs, "that is not the name of this "+noun, "type "+name)
	}
	return nil
}

func (v *visit) set(more data) { maps.Copy(v.data, more) }

// show renders the page. An error at the key Err appears within it, and sets the status.
func (v *visit) show(more data) *errcode.Error {
	status := http.StatusOK
	if err, _ := more["Err"].(*errcode.Error); err != nil {
		status = statusOf(err)
	}
	v.render(status, more)
	return nil
}

// finish ends an action. After an error it shows the form again, and otherwise it leads to another page.
func (v *visit) finish(err *errcode.Error, next string) *errcode.Error {
	if err != nil {
		return v.show(data{"Err": err})
	}
	http.Redirect(v.w, v.r, next, http.StatusSeeOther)
	return nil
}

func (v *visit) fail(err *errcode.Error) {
	v.render(statusOf(err), data{"Page": "failed", "Err": err, "Done": ""})
}

func (v *visit) render(status int, more data) {
	v.set(more)
	hasEscapedNames := v.data["Section"] == "/groups" || v.data["Section"] == "/transactions"
	if err, _ := v.data["Err"].(*errcode.Error); err != nil && hasEscapedNames {
		v.data["Err"] = errcode.New(err.Code, unescapeNames(err.What), err.Hint)
	}
	var page bytes.Buffer
	for _, name := range []string{"top", fmt.Sprint(v.data["Page"]), "bottom"} {
		if err := templates().ExecuteTemplate(&page, name, v.data); err != nil {
			http.Error(v.w, "the console has a defect; please report it: "+err.Error(), http.StatusInternalServerError)
			return
		}
	}
	if status == http.StatusUnauthorized {
		v.w.Header().Set("WWW-Authenticate", `Bearer realm="Trunkline"`) // with Basic, the browser's dialog would hide the form
	}
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	v.w.WriteHeader(status)
	_, _ = page.WriteTo(v.w) // fails only if the browser has gone
}

func statusOf(err *errcode.Error) int {
	if err == errNoPage {
		return http.StatusNotFound
	}
	row, _ := errcode.Lookup(err.Code)
	return cmp.Or(row.HTTP, http.StatusInternalServerError)
}

// ask carries out an administrative request as the user of a visit.
func ask[A any](v *visit, r request.Answered[A]) (A, *errcode.Error) {
	return service.Do(v.r.Context(), v.client, r)
}
