package target

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/savedlogin"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// LoginFile returns the file in which trunkline login saves the tokens for the target.
func (t *Target) LoginFile(env func(string) string) (*savedlogin.File, error) {
	addresses, err := (&Target{URL: t.URL}).Addresses()
	if err != nil {
		return nil, err
	}
	store, err := profile.Open(env)
	return savedlogin.For(store, addresses), err
}

// WithoutCredentials returns the target of trunkline login, which has only the server and the TLS settings. Those of an
// earlier login are the defaults.
func (f *Flags) WithoutCredentials(env func(string) string) (*Target, error) {
	sources, err := f.sources(env)
	if err != nil {
		return nil, err
	}
	_, saved, _ := findSaved(env, sources) // a new login replaces a file that cannot be read
	if saved == nil {
		return transport(sources)
	}
	return savedTransport(sources, saved)
}

// TLSSettings returns the TLS settings of the target, with absolute paths.
func (t *Target) TLSSettings() (profile.Login, error) {
	settings := t.tls
	err := makeAbsolute(&settings)
	return settings, err
}

// UsesSavedLogin reports whether the credentials come from trunkline login.
func (t *Target) UsesSavedLogin() bool { return t.saved != nil }

// Refresh refreshes the token of a saved login if that is due, so that a slow provider does not use up the time for connecting.
func (t *Target) Refresh(ctx context.Context) {
	if t.saved != nil {
		_, _ = t.saved.Fresh(ctx) // the connection reports the error, if its server needs a login
	}
}

// findSaved returns the saved login for the server of some sources, or nil.
func findSaved(env func(string) string, sources []source) (*savedlogin.File, *savedlogin.Login, error) {
	t, err := transport(sources)
	if err != nil {
		return nil, nil, err
	}
	file, err := t.LoginFile(env)
	if err != nil { // there is no configuration directory, or Dial will refuse the URL
		return nil, nil, nil
	}
	saved, err := file.Load()
	return file, saved, err
}

// savedTransport adds the TLS settings of a login, so that a token which was obtained with TLS is never sent without TLS.
func savedTransport(sources []source, saved *savedlogin.Login) (*Target, error) {
	t, err := transport(append(slices.Clip(sources), source{Login: saved.TLS}))
	if err == nil && saved.UsesTLS {
		t.Options = append(t.Options, trunkline.WithTLS(nil))
	}
	return t, err
}

// combineWithSaved works like combine, but uses the saved login unless a source has a secret, another user or another certificate.
func combineWithSaved(env func(string) string, prompt Prompt, sources ...source) (*Target, error) {
	if slices.ContainsFunc(sources, func(s source) bool { return s.hasSecret() }) {
		return combine(prompt, sources...)
	}
	named := slices.IndexFunc(sources, func(s source) bool { return s.User != "" })
	file, saved, err := findSaved(env, sources)
	if err != nil && named < 0 {
		return nil, err
	}
	if saved == nil || named >= 0 && sources[named].User != saved.User {
		return combine(prompt, sources...)
	}
	t, err := savedTransport(sources, saved)
	if err != nil {
		return nil, err
	}
	if settings, err := t.TLSSettings(); err != nil || settings.CertFile != saved.TLS.CertFile {
		return combine(prompt, sources...)
	}
	t.origin = "the saved login"
	t.saved = file
	t.Options = append(t.Options, trunkline.WithTokenUser(saved.User), trunkline.WithTokenFunc(savedToken(file, saved.Cluster)))
	return t, nil
}

// savedToken returns a token function that serves only the brokers of one cluster.
func savedToken(file *savedlogin.File, cluster string) func(context.Context) (string, error) {
	refuse := func(what string) (string, error) {
		return "", &trunkline.ServerError{Code: errcode.NotAuthenticated, Text: what + "; " + logInAgain(file)}
	}
	return func(ctx context.Context) (string, error) {
		if server, ok := trunkline.TokenRecipient(ctx); ok && server.Trunkline.Cluster != cluster {
			return refuse("the login that is saved for " + file.Server + " is for another cluster than this server's")
		}
		l, err := file.Fresh(ctx)
		switch {
		case errors.Is(err, savedlogin.ErrEnded):
			return refuse(err.Error())
		case err != nil:
			return "", err
		case l.Cluster != cluster:
			return refuse("a login to another cluster has replaced the saved login")
		}
		return l.Token, nil
	}
}

func logInAgain(file *savedlogin.File) string {
	return fmt.Sprintf("run trunkline login -s %s", errcode.Quote(file.Server))
}
