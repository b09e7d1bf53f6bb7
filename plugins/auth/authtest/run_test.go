package authtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/auth/authrpc"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/internal/fixture"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "plugin" {
		sdk.Serve(sdk.Plugin{Kind: sdk.KindAuth, Name: "oidc", Version: "1", Auth: newOIDC(os.Args[2])})
	}
	m.Run()
}

func newOIDC(issuer string) *oidc.Authenticator {
	a, err := oidc.New(oidc.Options{Providers: []oidc.Provider{{Name: "corp", Issuer: issuer, Audience: oidc.List{oidctest.Audience}}}})
	if err != nil {
		panic(err)
	}
	return a
}

func directly(t *testing.T, issuer string) auth.Authenticator {
	a := newOIDC(issuer)
	t.Cleanup(func() { _ = a.Close() })
	return a
}

func throughPipe(t *testing.T, issuer string) auth.Authenticator {
	server := grpc.NewServer()
	authrpc.Register(server, directly(t, issuer))
	return authrpc.NewClient(fixture.Pipe(t, server))
}

func asProcess(t *testing.T, issuer string) (client auth.Authenticator) {
	fixture.Supervise(t, host.New(host.Spec{
		Kind: sdk.KindAuth, Name: "oidc", RunDir: fixture.RunDir(t), Command: []string{"/proc/self/exe", "plugin", issuer},
		OnUp: func(_ context.Context, inst *host.Instance) error {
			client = authrpc.NewClient(inst.Conn())
			return nil
		},
	}, host.Options{Logger: slog.New(slog.DiscardHandler), BreakerCrashes: 1}))
	return client
}

func TestOIDCPassesTheSuite(t *testing.T) {
	for way, open := range map[string]func(*testing.T, string) auth.Authenticator{"directly": directly, "pipe": throughPipe, "process": asProcess} {
		t.Run(way, func(t *testing.T) {
			p := oidctest.Start(t)
			Run(t, open(t, p.Issuer), auth.Credentials{Secret: p.Token("robot", nil)})
		})
	}
}

const validSecret = "correct horse"

// defective is a plugin with the defect that it names.
type defective string

func (d defective) Authenticate(ctx context.Context, c auth.Credentials) (auth.Identity, error) {
	id := auth.Identity{Provider: "p", Issuer: "i", Subject: "s", Expiry: time.Now().Add(time.Hour)}
	isWrong := c.Secret != validSecret
	switch {
	case d == "accepts empty" && c.Secret == "", d == "compares prefix" && strings.HasPrefix(c.Secret, validSecret):
	case d == "never rejects" && isWrong:
		return id, errors.New("wrong")
	case d == "quotes" && isWrong:
		return id, auth.Reject("%s is wrong", c.Secret)
	case isWrong, d == "rejects when cancelled" && ctx.Err() != nil:
		return id, auth.Reject("wrong")
	case d == "expired":
		id.Expiry = time.Unix(1, 0)
	case d == "other issuer":
		id.Issuer = "j"
	case d == "secret as subject":
		id.Subject = c.Secret
	}
	return id, nil
}

func (d defective) Providers(context.Context, bool) ([]auth.Provider, error) {
	p := auth.Provider{Name: "p", Issuer: "i", Unusable: d == "unusable"}
	if d == "no Redeem" {
		p.Browser = new(auth.Browser)
	}
	return []auth.Provider{p}, nil
}

type recorder struct {
	TB
	mu       sync.Mutex
	failures string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures += fmt.Sprintf(format+"\n", args...)
}

func TestSuiteFindsDefects(t *testing.T) {
	for plugin, want := range map[defective]string{
		"none":                   "",
		"accepts empty":          "an empty secret",
		"compares prefix":        "with a suffix",
		"never rejects":          "clients retry",
		"quotes":                 "must not contain it",
		"rejects when cancelled": "a cancelled call",
		"expired":                "in the future",
		"other issuer":           "with the issuer j",
		"secret as subject":      "must not contain the secret",
		"unusable":               "must be usable",
		"no Redeem":              "auth.Redeemer",
	} {
		r := &recorder{TB: t}
		Run(r, plugin, auth.Credentials{Secret: validSecret})
		if !strings.Contains(r.failures, want) || want == "" && r.failures != "" {
			t.Errorf("%s: %q, want %q", plugin, r.failures, want)
		}
	}
}
