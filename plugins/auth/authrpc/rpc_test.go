package authrpc

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/internal/fixture"
)

// stub returns its fields. Redeem returns the text of its argument, unless the code is empty.
type stub struct {
	id        auth.Identity
	providers []auth.Provider
	err       error
}

func (s stub) Authenticate(context.Context, auth.Credentials) (auth.Identity, error) {
	return s.id, s.err
}

func (s stub) Providers(context.Context, bool) ([]auth.Provider, error) { return s.providers, s.err }

func (s stub) Redeem(_ context.Context, g auth.Grant) (string, error) {
	if g.Code == "" {
		return "", nil
	}
	return fmt.Sprint(g), s.err
}

func connect(t *testing.T, impl auth.Authenticator) *Client {
	server := grpc.NewServer()
	Register(server, impl)
	return NewClient(fixture.Pipe(t, server))
}

func TestClientCarriesAllFields(t *testing.T) {
	browser := &auth.Browser{AuthURL: "https://h/a", TokenURL: "https://h/t", ClientID: "c", Scopes: []string{"openid"}, UsesIDToken: true}
	want := stub{
		id:        auth.Identity{Provider: "p", Issuer: "i", Subject: "s", Groups: []string{"a", "b"}, Expiry: time.UnixMilli(1e14), Note: "n"},
		providers: []auth.Provider{{Name: "p", Issuer: "i", Browser: browser}, {Name: "q", Issuer: "j", Problem: "down", Unusable: true}},
	}
	cli := &auth.Browser{AuthURL: "https://h/a", TokenURL: "https://h/t", HasSecret: true, PublicSecret: "s"}
	want.providers = append(want.providers, auth.Provider{Name: "r", Issuer: "k", Note: "n", KeysDownloaded: time.UnixMilli(1e12), CLI: cli})
	c := connect(t, want)
	if id, err := c.Authenticate(t.Context(), auth.Credentials{}); !reflect.DeepEqual(id, want.id) {
		t.Error(id, err)
	}
	if all, err := c.Providers(t.Context(), true); !reflect.DeepEqual(all, want.providers) {
		t.Error(all, err)
	}
	g := auth.Grant{Provider: "p", Code: "c", RedirectURL: "r", Verifier: "v", Nonce: "n"}
	if secret, err := c.Redeem(t.Context(), g); secret != fmt.Sprint(g) {
		t.Error(secret, err)
	}
}

func TestErrorsKeepTheirMeaningAndHideTheSecret(t *testing.T) {
	secret := strings.Repeat("hunter2", 1000)
	for name, sent := range map[string]error{
		"rejection":         fmt.Errorf("check: %w", auth.Reject("%s is wrong", secret)),
		"outage":            errors.New("look up " + secret),
		"backend's status":  status.Error(codes.Unauthenticated, "the plugin's own password is wrong"),
		"backend's timeout": context.DeadlineExceeded,
	} {
		c := connect(t, stub{err: sent})
		_, loginErr := c.Authenticate(t.Context(), auth.Credentials{Secret: secret})
		_, redeemErr := c.Redeem(t.Context(), auth.Grant{Code: secret})
		for _, err := range []error{loginErr, redeemErr} {
			if err == nil || auth.IsRejected(err) != auth.IsRejected(sent) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	for code := codes.Canceled; code <= codes.Unauthenticated; code++ { // from a plugin without the SDK
		err := fromStatus(t.Context(), "call", status.Error(code, secret), secret)
		if auth.IsRejected(err) != (code == codes.Unauthenticated) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", code, err)
		}
	}
}

func TestClientRefusesInvalidResponses(t *testing.T) {
	for name, id := range map[string]auth.Identity{
		"no expiry":  {Provider: "p", Issuer: "i", Subject: "s"},
		"no subject": {Provider: "p", Issuer: "i", Expiry: time.Now()},
	} {
		if _, err := connect(t, stub{id: id}).Authenticate(t.Context(), auth.Credentials{}); !errors.Is(err, ErrBadAnswer) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, all := range map[string][]auth.Provider{
		"invalid name":     {{Name: "a:b", Issuer: "i"}},
		"repeated name":    {{Name: "p", Issuer: "i"}, {Name: "p", Issuer: "j"}},
		"no issuer":        {{Name: "p"}},
		"invalid endpoint": {{Name: "p", Issuer: "i", Browser: &auth.Browser{AuthURL: "file://h/a", TokenURL: "https://h/t"}}},
	} {
		if _, err := connect(t, stub{providers: all}).Providers(t.Context(), false); !errors.Is(err, ErrBadAnswer) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, size := range []int{0, auth.SecretBytesMax} {
		if _, err := connect(t, stub{}).Redeem(t.Context(), auth.Grant{Code: strings.Repeat("x", size)}); !errors.Is(err, ErrBadAnswer) {
			t.Errorf("a code of %d bytes: %v", size, err)
		}
	}
}

func TestRedeemIsOptional(t *testing.T) {
	if _, err := connect(t, struct{ auth.Authenticator }{}).Redeem(t.Context(), auth.Grant{}); !errors.Is(err, ErrPlugin) {
		t.Error(err)
	}
}

type exchanger struct{ stub }

func (e exchanger) Exchange(_ context.Context, g auth.Grant) (auth.Tokens, error) {
	return auth.Tokens{Secret: "s", RefreshToken: "after " + g.RefreshToken}, e.err
}

func TestRefreshTokenReachesOnlyAnExchangerAndNoError(t *testing.T) {
	g := auth.Grant{RefreshToken: "hunter2hunter2"}
	if got, err := connect(t, exchanger{}).Exchange(t.Context(), g); got.RefreshToken != "after "+g.RefreshToken {
		t.Error(got, err)
	}
	for _, plugin := range []auth.Authenticator{stub{}, exchanger{stub{err: auth.Reject("%s is old", g.RefreshToken)}}} {
		if _, err := connect(t, plugin).Exchange(t.Context(), g); !auth.IsRejected(err) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%T: %v", plugin, err)
		}
	}
}
