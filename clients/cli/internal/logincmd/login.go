package logincmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/savedlogin"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
)

// serverTimeout limits a request to the server, which may have to wait for its provider.
const serverTimeout = 15 * time.Second

// login is one run of trunkline login.
type login struct {
	shell     *shell.Shell
	provider  string
	noBrowser bool
	port      int
	timeout   time.Duration
}

func (l *login) run(ctx context.Context) error {
	if l.port < 0 || l.port > 65535 {
		return shell.Usage("--callback-port %d is not a port; a port is 1 to 65535", l.port)
	}
	if l.timeout <= 0 {
		return shell.Usage("--timeout must be longer than 0")
	}
	to, file, err := begin(l.shell)
	if err != nil {
		return err
	}
	saved, err := l.prepare(ctx, to)
	if err != nil {
		return err
	}
	l.shell.Note("logging in to %s at provider %s, %s", file.Server, words.Name(saved.Provider.Name), words.Name(saved.Provider.Issuer))
	isRemote := func(address string) bool { return oauthflow.CheckURL("http://"+address) != nil }
	if saved.UsesTLS {
		to.Options = append(to.Options, trunkline.WithTLS(nil))
	} else if slices.ContainsFunc(strings.Split(file.Server, ","), isRemote) {
		l.shell.Note("trunkline: warning: without TLS, others on the network can read the token; use tls:// in the server's URL")
	}
	flow := oauthflow.Client{Login: saved.Provider}
	if err := flow.CheckTokenURL(ctx); err != nil {
		return err
	}
	token, err := l.authorize(ctx, flow)
	if errors.Is(err, oauthflow.ErrClient) {
		return fmt.Errorf("%w; the client %s probably needs a secret, so ask an administrator to give trunkline login its own client, "+
			"with cli_client_id and perhaps cli_client_secret_file in auth.oidc", err, words.Name(saved.Provider.ClientID))
	} else if err != nil {
		return err
	}
	saved.SetToken(token)
	user, err := l.verify(ctx, to, saved)
	if err != nil {
		return err
	}
	if err := file.Save(ctx, saved); err != nil {
		return fmt.Errorf("save the login: %w", err)
	}
	return l.report(saved, user.Session.Identity)
}

// prepare asks the server for its providers, and returns a login that lacks only the results of the browser's visit.
func (l *login) prepare(ctx context.Context, to *target.Target) (*savedlogin.Login, error) {
	limit, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	list, err := to.Providers(limit)
	if err != nil {
		return nil, shell.AsUnconnected(err)
	}
	names := providerNames(list)
	name := l.provider
	switch {
	case len(names) == 0:
		return nil, errors.New("the server offers no login with a browser; an administrator adds a provider to auth.oidc, " +
			"and trunkline help login lists the other credentials")
	case name == "" && len(names) == 1:
		name = names[0]
	case name == "":
		if name, err = l.shell.Choose(ctx, "provider", names); err != nil {
			return nil, err
		}
	case !slices.Contains(names, name):
		return nil, shell.Usage("--provider %q is none of %s", name, strings.Join(names, ", "))
	}
	settings, err := to.TLSSettings()
	return &savedlogin.Login{Provider: list.Providers[slices.Index(names, name)], UsesTLS: list.UsesTLS, TLS: settings}, err
}

func providerNames(list *trunkline.ProviderList) (names []string) {
	for _, p := range list.Providers {
		names = append(names, words.Name(p.Name))
	}
	return names
}

// verify logs in at the server, and adds the user and the cluster to the login.
func (l *login) verify(ctx context.Context, to *target.Target, saved *savedlogin.Login) (*trunkline.User, error) {
	dial := func(user string) (*trunkline.Client, error) {
		return shell.Dial(ctx, to, trunkline.WithToken(saved.Token), trunkline.WithTokenUser(user), trunkline.WithoutRetry())
	}
	c, err := dial(l.shell.Server.Login.User)
	if choices := target.UserChoices(err); len(choices) > 0 {
		var name string
		if name, err = l.shell.Choose(ctx, "user", choices); err == nil {
			c, err = dial(name)
		}
	}
	if refusal, ok := errors.AsType[*trunkline.ServerError](err); ok && errors.Is(err, trunkline.ErrNotAuthenticated) {
		return nil, &trunkline.ServerError{Code: refusal.Code, Text: "the provider has issued a token, but the server refuses it: " + refusal.What() +
			"; ask an administrator to " + remedy(refusal.What(), saved.Token) + ". The server's audit log names the failed check"}
	} else if err != nil {
		return nil, err
	}
	defer c.Close()
	limit, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	user, err := c.UserInfo(limit, "")
	if err != nil {
		return nil, err
	}
	if user.Session == nil {
		return nil, errors.New("the server needs no login, so none was saved; trunkline user add NAME --admin adds its first user")
	}
	saved.User = user.Name
	saved.Cluster = c.Info().Trunkline.Cluster
	return user, nil
}

// remedy returns what an administrator must do about a refused token.
func remedy(refusal, token string) string {
	switch {
	case strings.Contains(refusal, "identity"):
		return "add your identity to a user"
	case strings.Count(token, ".") != 2:
		return "add the client's id to the provider's audience, because its access token is opaque"
	}
	return "check the provider's options"
}

func (l *login) report(saved *savedlogin.Login, identity string) error {
	sh := l.shell
	later := target.Flags{Server: sh.Server.Server, Context: sh.Server.Context}
	if to, err := later.Resolve(sh.Env, nil); err != nil || !to.UsesSavedLogin() {
		sh.Note("trunkline: warning: commands use the credentials in the environment, the URL or the context instead of this login")
	}
	if saved.RefreshToken == "" {
		sh.Note("the provider has issued no refresh token, so the login ends when its token expires; the scope offline_access may be missing")
	}
	if sh.JSON {
		return sh.PrintJSON(map[string]string{
			"server": saved.Server, "user": saved.User, "identity": identity, "provider": saved.Provider.Name, "issuer": saved.Provider.Issuer,
		})
	}
	_, err := fmt.Fprintf(sh.Out, "logged in to %s as user %s (%s)\n", saved.Server, words.Name(saved.User), words.Name(identity))
	return err
}
