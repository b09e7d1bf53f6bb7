package monitor

import (
	"cmp"
	"fmt"
	"math"
	"net/http"
	"net/http/pprof" // it also registers with http.DefaultServeMux, which the server never serves
	"net/url"
	runtimepprof "runtime/pprof"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// ProfilesPath begins the paths of Go's profiles.
const ProfilesPath = "/debug/pprof/"

var errProfilesOff = errcode.New(errcode.NotSupported, "profiles are turned off at this broker",
	"set http_profiles: true in its configuration file, and reload it with SIGHUP; see docs/guides/troubleshoot.md")

// Profiles serves Go's profiles to administrators while isOn returns true. The gate lifts the time limit of the HTTP
// server, and ends a recording at a shutdown or with its login.
func Profiles(gate *web.Gate, isOn func() bool) http.Handler {
	return gate.Guard(func(w http.ResponseWriter, r *http.Request, client *service.Client) {
		if !client.IsAdmin() {
			what := fmt.Sprintf("user %s is not an administrator, and may not read profiles", client.User())
			refuseProfile(w, r, client.Refuse(errcode.New(errcode.NotAllowed, what, "ask an administrator")))
			return
		}
		asked := "GET " + errcode.Clip(r.URL.RequestURI())
		if err := checkProfile(r.URL, isOn()); err != nil {
			client.Audit(asked, err.Code)
			refuseProfile(w, r, err)
			return
		}
		client.Audit(asked, "")
		serveProfile(w, r)
		if r.Context().Err() != nil {
			panic(http.ErrAbortHandler) // closes the connection, so that a shortened recording does not look complete
		}
	}, refuseProfile)
}

// checkProfile refuses cmdline, because arguments may contain secrets, and symbol, because profiles contain their symbols.
func checkProfile(u *url.URL, isOn bool) *errcode.Error {
	name := strings.TrimPrefix(u.Path, ProfilesPath)
	isKnown := name == "" || name == "profile" || name == "trace" || runtimepprof.Lookup(name) != nil
	seconds, err := strconv.ParseFloat(cmp.Or(u.Query().Get("seconds"), "1"), 64)
	isDuration := err == nil && seconds > 0 && (name == "trace" || seconds == math.Trunc(seconds))
	switch {
	case !isOn:
		return errProfilesOff
	case !isKnown:
		return errcode.New(errcode.BadArgs, "there is no such profile", "see the list in docs/reference/metrics.md")
	case !isDuration:
		return errcode.New(errcode.BadArgs, "seconds must be above 0, and a whole number except for a trace", "for example, use seconds=30")
	}
	return nil
}

func serveProfile(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case ProfilesPath + "profile":
		pprof.Profile(w, r)
	case ProfilesPath + "trace":
		pprof.Trace(w, r)
	default:
		pprof.Index(w, r) // also serves the profiles of the runtime by their names
	}
}

func refuseProfile(w http.ResponseWriter, r *http.Request, err *errcode.Error) {
	w.Header().Set("X-Go-Pprof", "1") // makes go tool pprof print the text
	status, err := web.Status(w, r, err)
	http.Error(w, err.Text(), status)
}
