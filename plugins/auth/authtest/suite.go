// Package authtest contains the conformance tests for auth plugins. An implementation must pass them directly, through gRPC,
// and as a process. Its providers must be reachable. The tests send many wrong secrets, which can lock an account.
package authtest

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth"
)

// TB is the part of *testing.T that the tests use.
type TB interface {
	Context() context.Context
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
}

// Case is one thing that the server relies on.
type Case struct {
	Name string
	Run  func(t TB, plugin auth.Authenticator)
}

// Run runs every case on t. To run them separately, range over Cases.
func Run(t TB, plugin auth.Authenticator, valid auth.Credentials) {
	for _, c := range Cases(valid) {
		t.Logf("%s", c.Name)
		c.Run(t, plugin)
	}
}

// patience limits one case. It is long, because speed is not tested.
const patience = 2 * time.Minute

// Cases returns the suite. The plugin must accept valid. If its secret is empty, the cases that need it are left out.
func Cases(valid auth.Credentials) (all []Case) {
	add := func(name string, test func(trial, context.Context)) {
		all = append(all, Case{name, func(t TB, plugin auth.Authenticator) {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			test(trial{t, plugin, valid}, ctx)
		}})
	}
	add("lists the same providers with and without a probe", trial.testProviders)
	add("wrong secrets are rejected with a reason", trial.testWrongSecrets)
	add("a wrong code is rejected, if it offers a login with a browser", trial.testWrongCode)
	if valid.Secret != "" {
		add("a valid secret has an identity at a listed provider", trial.testIdentity)
		add("a changed secret is rejected", trial.testChangedSecrets)
		add("concurrent calls get their own results", trial.testConcurrency)
		add("a cancelled call is not a rejection", trial.testCancellation)
	}
	return all
}

// trial is one run of a case.
type trial struct {
	TB
	plugin auth.Authenticator
	valid  auth.Credentials
}

func (t trial) providers(ctx context.Context, probe bool) []auth.Provider {
	all, err := t.plugin.Providers(ctx, probe)
	if err != nil || len(all) == 0 {
		t.Errorf("Providers must list at least one provider; got %d and the error %v", len(all), err)
	}
	return all
}

func (t trial) testProviders(ctx context.Context) {
	issuers := make(map[string]string)
	for _, p := range t.providers(ctx, false) {
		if !auth.IsProviderName(p.Name) || issuers[p.Name] != "" || p.Issuer == "" {
			t.Errorf("a provider needs a valid and unique name, and an issuer; got %+v", p)
		}
		issuers[p.Name] = p.Issuer
	}
	probed := t.providers(ctx, true)
	for _, p := range probed {
		if issuers[p.Name] != p.Issuer || len(probed) != len(issuers) {
			t.Errorf("a probe must not change names or issuers; got %v, and then %+v", issuers, probed)
		}
		if p.Unusable {
			t.Errorf("the provider %s must be usable for the tests; its problem is %q", p.Name, p.Problem)
		}
	}
}

// checkRejection checks the error for a wrong secret or code.
func (t trial) checkRejection(what, secret string, err error) {
	const quotedBytesMin = 8 // shorter texts occur by chance
	switch {
	case err == nil:
		t.Errorf("%s must be rejected, but is accepted", what)
	case len(secret) >= quotedBytesMin && strings.Contains(err.Error(), secret):
		t.Errorf("the error for %s must not contain it", what)
	case !auth.IsRejected(err) || err.Error() == "":
		t.Errorf("%s must be rejected with a reason, because clients retry after other errors; got %q", what, err)
	}
}

func (t trial) tryWrong(ctx context.Context, what, secret string) {
	_, err := t.plugin.Authenticate(ctx, auth.Credentials{Name: t.valid.Name, Secret: secret})
	t.checkRejection(what, secret, err)
}

func (t trial) testWrongSecrets(ctx context.Context) {
	t.tryWrong(ctx, "an empty secret", "")
	t.tryWrong(ctx, "a random secret", rand.Text())
	t.tryWrong(ctx, "a token without claims", "e30.e30.")
	t.tryWrong(ctx, "a secret with special characters", "\x00\r\n\"'%s*ü鍵")
	t.tryWrong(ctx, "a secret of the largest size", strings.Repeat("x", auth.SecretBytesMax))
}

func (t trial) testWrongCode(ctx context.Context) {
	for _, p := range t.providers(ctx, true) {
		if p.Browser == nil {
			continue
		}
		redeemer, ok := t.plugin.(auth.Redeemer)
		if !ok {
			t.Errorf("the provider %s has a Browser, so the plugin must implement auth.Redeemer", p.Name)
			return
		}
		g := auth.Grant{Provider: p.Name, Code: rand.Text(), RedirectURL: "http://127.0.0.1/callback", Verifier: rand.Text() + rand.Text(), Nonce: rand.Text()}
		_, err := redeemer.Redeem(ctx, g)
		t.checkRejection("a random code", g.Code, err)
	}
}

func (t trial) identity(ctx context.Context) (auth.Identity, bool) {
	id, err := t.plugin.Authenticate(ctx, t.valid)
	if err == nil {
		err = id.Check()
	}
	if err != nil {
		t.Errorf("the valid secret must have an identity; got %v", err)
	}
	return id, err == nil
}

func (t trial) testIdentity(ctx context.Context) {
	begin := time.Now()
	id, ok := t.identity(ctx)
	switch {
	case !ok:
	case strings.Contains(fmt.Sprint(id), t.valid.Secret):
		t.Errorf("the identity must not contain the secret")
	case !id.Expiry.After(begin):
		t.Errorf("the expiry must be in the future; got %v", id.Expiry)
	case !slices.ContainsFunc(t.providers(ctx, false), func(p auth.Provider) bool { return p.Name == id.Provider && p.Issuer == id.Issuer }):
		t.Errorf("Providers must list the provider %s with the issuer %s", id.Provider, id.Issuer)
	}
}

func (t trial) testChangedSecrets(ctx context.Context) {
	t.identity(ctx) // fills any cache
	letters := []rune(t.valid.Secret)
	t.tryWrong(ctx, "the first half of the valid secret", string(letters[:len(letters)/2]))
	t.tryWrong(ctx, "the valid secret with a suffix", t.valid.Secret+"AAAA")
}

func (t trial) testConcurrency(ctx context.Context) {
	want, ok := t.identity(ctx)
	if !ok {
		return
	}
	var calls sync.WaitGroup
	for range 16 {
		calls.Go(func() { t.tryWrong(ctx, "a random secret", rand.Text()) })
		calls.Go(func() {
			if id, ok := t.identity(ctx); ok && id.Subject != want.Subject {
				t.Errorf("a secret must always have the same subject; got %q and %q", want.Subject, id.Subject)
			}
		})
	}
	calls.Wait()
}

func (t trial) testCancellation(ctx context.Context) {
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := t.plugin.Authenticate(cancelled, t.valid); auth.IsRejected(err) {
		t.Errorf("a cancelled call must not reject a valid secret; got %v", err)
	}
	t.identity(ctx)
}
