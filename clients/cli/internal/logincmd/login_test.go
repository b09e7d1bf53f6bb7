package logincmd

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// visitor opens the URLs that are written to it, as a person does with a browser.
type visitor struct{}

func (visitor) Write(text []byte) (int, error) {
	response, err := http.Get(string(regexp.MustCompile(`http://\S+`).Find(text)))
	if err != nil {
		return 0, err
	}
	return len(text), response.Body.Close()
}

func TestAuthorizeSendsCodeOnlyToTheProviderThatIssuedIt(t *testing.T) {
	var ownCodes, foreignCodes atomic.Int32
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/authorize":
			result := url.Values{"code": {"c"}, "state": {r.FormValue("state")}, "iss": {"http://" + r.Host}}
			http.Redirect(w, r, r.FormValue("redirect_uri")+"?"+result.Encode(), http.StatusFound)
		case "/token":
			ownCodes.Add(1)
		default:
			_, _ = io.WriteString(w, `{"token_endpoint":"http://`+r.Host+`/token"}`)
		}
	}))
	defer provider.Close()
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/token" {
			foreignCodes.Add(1)
			return
		}
		http.Redirect(w, r, provider.URL+r.URL.RequestURI(), http.StatusFound)
	}))
	defer other.Close()
	for _, row := range []struct {
		name, issuer, site string
		isRefused          bool
	}{
		{"the provider's endpoints", provider.URL, provider.URL, false},
		{"other endpoints under the provider's issuer", provider.URL, other.URL, true},
		{"other endpoints under their own issuer", other.URL, other.URL, true},
	} {
		l := &login{shell: shell.New(shell.Streams{Stdout: io.Discard, Stderr: visitor{}}), noBrowser: true, timeout: time.Minute}
		flow := oauthflow.Client{Login: answer.BrowserLogin{Issuer: row.issuer, AuthURL: row.site + "/authorize", TokenURL: row.site + "/token"}}
		if _, err := l.authorize(t.Context(), flow); errors.Is(err, oauthflow.ErrRefused) != row.isRefused {
			t.Errorf("%s: %v", row.name, err)
		}
	}
	if ownCodes.Load() != 1 || foreignCodes.Load() != 0 {
		t.Errorf("the provider has received %d codes, and the other site %d", ownCodes.Load(), foreignCodes.Load())
	}
}

func TestRemedyFitsTheRefusal(t *testing.T) {
	for _, row := range [][3]string{
		{"no user has the identity corp:sub=a", "a.b.c", "add your identity"},
		{"authentication failed", "a", "opaque"},
		{"authentication failed", "a.b.c", "options"},
	} {
		if got := remedy(row[0], row[1]); !strings.Contains(got, row[2]) {
			t.Errorf("%q: %s", row, got)
		}
	}
}
