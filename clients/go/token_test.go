package trunkline

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

const (
	endlessLogin = "< +OK\n> USER INFO\n< DATA 2\n< {}\n"
	loginExpired = "< -ERR NOT_AUTHENTICATED 'the login has expired; log in again'\ncut"
	usersListed  = "> USER LIST\n< DATA 2\n< []\n"
)

func helloWithToken(token string) string {
	return infoWith(`,"auth_required":true`) + connectWith(fmt.Sprintf(`,"auth_token":%q`, token))
}

// numberedTokens returns the tokens t1, t2 and so on, or the error for a number.
func numberedTokens(failures map[int32]error) Option {
	var calls atomic.Int32
	return WithTokenFunc(func(ctx context.Context) (string, error) {
		if _, ok := ctx.Deadline(); !ok {
			return "", errors.New("the context has no deadline")
		}
		n := calls.Add(1)
		return fmt.Sprintf("t%d\n", n), failures[n]
	})
}

func TestClientReconnectsAfterExpiryAndOutages(t *testing.T) {
	at := scripted.Start(t,
		helloWithToken("t1")+endlessLogin+"> USER DELETE al\n"+loginExpired,
		infoWith(`,"auth_required":true`),
		helloWithToken("t3")+"< -ERR AUTH_UNAVAILABLE 'no keys'\ncut",
		helloWithToken("t4")+endlessLogin+"> USER DELETE al\n< +OK")
	c := dialRetrying(t, at, numberedTokens(map[int32]error{2: errors.New("the provider is down")}))
	if err := c.DeleteUser(testContext(t), "al"); err != nil { // it is repeated only if it was certainly not carried out
		t.Error(err)
	}
}

func dialRetrying(t *testing.T, at string, opts ...Option) *Client {
	t.Helper()
	c, err := Dial(testContext(t), at, append(opts, WithBackoff(0, 0))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestRefusedRenewalDoesNotPreventReconnect(t *testing.T) {
	const session = `{"session":{"remaining_ms":1}}`
	renewed := make(chan struct{})
	at := scripted.Start(t,
		helloWithToken("t1")+fmt.Sprintf("< +OK\n> USER INFO\n< DATA %d\n< %s\n> AUTH t2\n< -ERR NOT_AUTHENTICATED 'wrong'\ncut", len(session), session))
	dialRetrying(t, at, numberedTokens(nil), WithHooks(Hooks{Disconnected: func(d Disconnected) {
		if errors.Is(d.Err, ErrNotAllowed) {
			t.Errorf("the connection has ended with a final error: %v", d.Err)
		}
		close(renewed)
	}}))
	<-renewed
}

func TestTokenFuncEndsRetriesWithErrNotAuthenticated(t *testing.T) {
	at := scripted.Start(t, helloWithToken("t1")+endlessLogin+"> USER LIST\n"+loginExpired, infoWith(`,"auth_required":true`))
	c := dialRetrying(t, at, numberedTokens(map[int32]error{2: ErrNotAuthenticated}))
	if _, err := c.Users(testContext(t)); !errors.Is(err, ErrNotAuthenticated) || !errors.Is(err, ErrNotAllowed) {
		t.Error(err)
	}
}

func TestExpiredStaticTokenIsExplained(t *testing.T) {
	token := "h." + base64.RawURLEncoding.EncodeToString([]byte(`{"exp":60}`)) + ".s"
	at := scripted.Start(t, helloWithToken(token)+"< +OK\n> USER LIST\n"+loginExpired, helloWithToken(token)+"< -ERR NOT_AUTHENTICATED 'wrong'")
	_, err := dialRetrying(t, at, WithToken(token)).Users(testContext(t))
	if !errors.Is(err, ErrNotAuthenticated) || !strings.Contains(err.Error(), "the token expired at 1970-01-01T00:01:00Z") {
		t.Error(err)
	}
}

func TestExpiredStaticTokenIsFinalAlsoIfItReplacesATokenFunc(t *testing.T) {
	token := "h." + base64.RawURLEncoding.EncodeToString([]byte(`{"exp":60}`)) + ".s"
	at := scripted.Start(t, helloWithToken(token)+"< +OK\n> USER LIST\n"+loginExpired, helloWithToken(token)+"< -ERR NOT_AUTHENTICATED 'wrong'")
	_, err := dialRetrying(t, at, numberedTokens(nil), WithToken(token)).Users(testContext(t))
	if !errors.Is(err, ErrNotAuthenticated) || errors.Is(err, ErrNoToken) {
		t.Error(err)
	}
}

func TestDialRefusesMalformedTokenFromFunc(t *testing.T) {
	for token, want := range map[string]string{"": "empty", "s3cret\r\nQUIT": "white space", strings.Repeat("s3cret", TokenBytesMax): "32 KiB"} {
		get := func(context.Context) (string, error) { return token, nil }
		_, err := Dial(testContext(t), scripted.Start(t, infoWith(`,"auth_required":true`)), WithTokenFunc(get))
		if !errors.Is(err, ErrNoToken) || !errors.Is(err, ErrConnect) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestTokenFuncIsNotCalledForServerWithoutUsers(t *testing.T) {
	at := scripted.Start(t, infoWith("")+connectWith("")+endlessLogin+usersListed)
	if _, err := dial(t, at, numberedTokens(map[int32]error{1: ErrNotAuthenticated})).Users(testContext(t)); err != nil {
		t.Error(err)
	}
}

func TestTestTokenSendsLongTokenWithoutShowingIt(t *testing.T) {
	token := strings.Repeat("s3cret..", TokenBytesMax/8)
	request := "> USER TEST " + token + " al\n"
	at := scripted.Start(t, infoWith("")+connectWith("")+"< +OK\n"+request+"< -ERR AUTH_UNAVAILABLE 'no keys'\n"+request+"< DATA 1\n< {")
	var log bytes.Buffer
	c := dialRetrying(t, at, WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))))
	_, err := c.TestToken(testContext(t), token, "al")
	c.Close()
	if !errors.Is(err, ErrProtocol) || strings.Contains(err.Error()+log.String(), "s3cret") {
		t.Errorf("%.200v\n%.500s", err, &log)
	}
}

func TestProvidersSendsNoCredentials(t *testing.T) {
	for answer, want := range map[string]int{"DATA 4\n< [{}]": 1, "DATA 2\n< []": 0, "-ERR NOT_SUPPORTED 'x'": 0} {
		list, err := Providers(testContext(t), "s3cret@"+scripted.Start(t, infoWith("")+"> PROVIDERS\n< "+answer))
		if err != nil || len(list.Providers) != want {
			t.Errorf("%s: %+v, %v", answer, list, err)
		}
	}
}

func TestTokenFuncWorksWithFakeServer(t *testing.T) {
	ctx := testContext(t)
	_, c := fake(t, nil, numberedTokens(nil), WithoutRetry())
	if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.PublishSync(ctx, "t", &Message{}); err != nil {
		t.Fatal(err)
	}
	consumer, err := c.NewConsumer(ctx, []string{"t@earliest"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := consumer.Poll(ctx, 1); err != nil {
		t.Error(err)
	}
}
