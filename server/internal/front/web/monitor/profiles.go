package monitor

import (
	"fmt"
	"net/http"
	"net/http/pprof" // it also registers with http.DefaultServeMux, which the server never serves

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// ProfilesPath begins the paths of Go's profiles.
const ProfilesPath = "/debug/pprof/"

var errProfilesOff = errcode.New(errcode.NotSupported, "profiles are turned off at this broker",
	"set http_profiles: true in its configuration file, and reload it with SIGHUP; see docs/guides/troubleshoot.md")

// Profiles serves Go's profiles to administrators while isOn returns true. The gate lifts the time limit of the HTTP
// server, and ends a recording at a shutdown.
func Profiles(gate *web.Gate, isOn func() bool) http.Handler {
	return gate.Guard(func(w http.ResponseWriter, r *http.Request, client *service.Client) {
		switch {
		case !client.IsAdmin():
			what := fmt.Sprintf("user %s is not an administrator, and may not read profiles", client.User())
			refuseProfile(w, r, client.Refuse(errcode.New(errcode.NotAllowed, what, "ask an administrator")))
		case !isOn():
			refuseProfile(w, r, errProfilesOff)
		default:
			client.Audit("GET "+request.Clip(r.URL.RequestURI()), "")
			serveProfile(w, r)
		}
	}, refuseProfile)
}

// serveProfile omits cmdline, because arguments may contain secrets, and symbol, because profiles contain their symbols.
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

func refuseProfile(w http.ResponseWriter, _ *http.Request, err *errcode.Error) {
	w.Header().Set("X-Go-Pprof", "1") // makes go tool pprof print the text
	status, err := web.Status(w, err)
	http.Error(w, err.Text(), status)
}
