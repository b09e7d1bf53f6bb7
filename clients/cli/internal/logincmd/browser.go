package logincmd

import (
	"context"
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
)

// authorize sends the browser to the provider, and redeems the code with which the browser returns.
func (l *login) authorize(ctx context.Context, client oauthflow.Client) (oauthflow.Token, error) {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", l.port))
	if err != nil {
		return oauthflow.Token{}, fmt.Errorf("%w; name a free port with --callback-port", err)
	}
	defer listener.Close()
	attempt, authURL, err := client.Begin("http://" + listener.Addr().String() + "/callback")
	if err != nil {
		return oauthflow.Token{}, err
	}
	if err := client.CheckClient(ctx, attempt); err != nil {
		return oauthflow.Token{}, err
	}
	results := make(chan url.Values, 1)
	server := &http.Server{Handler: callback(attempt.State, results), ReadTimeout: time.Minute, WriteTimeout: time.Minute}
	var wg sync.WaitGroup
	wg.Go(func() { _ = server.Serve(listener) }) // Close ends it
	defer wg.Wait()
	defer server.Close()

	l.shell.Note("continue in a browser at:\n  %s", words.Name(authURL))
	if !l.noBrowser {
		if err := openBrowser(l.shell.Env("BROWSER"), authURL); err != nil {
			l.shell.Note("open this URL yourself, because no browser could be started: %v", err)
		}
	}
	select {
	case query := <-results:
		if query.Get("code") == "" {
			return oauthflow.Token{}, fmt.Errorf("the provider has refused the login: %s", oauthflow.Refusal(query))
		}
		if err := client.CheckIssuer(ctx, query.Get("iss")); err != nil {
			return oauthflow.Token{}, err
		}
		return client.Exchange(ctx, attempt, query.Get("code"))
	case <-time.After(l.timeout):
		return oauthflow.Token{}, fmt.Errorf("the browser did not return within %v; check that the provider allows the redirect URL %s",
			l.timeout, attempt.RedirectURL)
	case <-ctx.Done():
		return oauthflow.Token{}, context.Cause(ctx)
	}
}

// callback passes on the parameters of the first redirect that has the state. Other requests do not end the login,
// because any web page can send them.
func callback(state string, results chan<- url.Values) http.HandlerFunc {
	const page = "You can close this page. The terminal shows the result of trunkline login.\n"
	return func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		if r.URL.Path != "/callback" || subtle.ConstantTimeCompare([]byte(query.Get("state")), []byte(state)) != 1 {
			http.Error(w, "This request does not belong to the running trunkline login.", http.StatusBadRequest)
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Content-Length", fmt.Sprint(len(page)))
		fmt.Fprint(w, page)
		_ = http.NewResponseController(w).Flush() // the result closes the server; a browser that has left needs no page
		select {
		case results <- query:
		default:
		}
	}
}

// openBrowser does not wait for the browser, which may outlive this program.
func openBrowser(variable, authURL string) (err error) {
	for _, args := range browserCommands(variable, runtime.GOOS, authURL) {
		cmd := exec.Command(args[0], args[1:]...)
		if err = cmd.Start(); err == nil {
			return cmd.Process.Release()
		}
	}
	return err
}

// browserCommands returns the commands to try in order. $BROWSER is a path, which may contain spaces, or a program with
// arguments, of which %s stands for the URL.
func browserCommands(variable, system, authURL string) (commands [][]string) {
	args := strings.Fields(variable)
	if len(args) > 0 {
		commands = append(commands, []string{variable, authURL})
	}
	if i := slices.Index(args, "%s"); i > 0 {
		args[i] = authURL
		commands = append(commands, args)
	} else if len(args) > 1 {
		commands = append(commands, append(args, authURL))
	}
	switch system {
	case "darwin":
		return append(commands, []string{"open", authURL})
	case "windows":
		return append(commands, []string{"rundll32", "url.dll,FileProtocolHandler", authURL})
	}
	return append(commands, []string{"xdg-open", authURL})
}
