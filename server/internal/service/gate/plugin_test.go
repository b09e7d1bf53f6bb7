package gate

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// scriptedPlugin acts as each secret says.
type scriptedPlugin struct {
	auth.Authenticator
	calls atomic.Int64
}

func (p *scriptedPlugin) Authenticate(ctx context.Context, c auth.Credentials) (auth.Identity, error) {
	p.calls.Add(1)
	id := auth.Identity{Provider: "corp", Issuer: "i", Subject: "robot", Expiry: time.Now().Add(time.Hour)}
	switch c.Secret {
	case "hang":
		<-ctx.Done()
		return id, ctx.Err()
	case "repeated-secret":
		return id, auth.Reject("%s is wrong", c.Secret)
	case "no time left":
		id.Expiry = time.Now().Add(time.Microsecond)
	case "long subject":
		id.Subject = strings.Repeat("a", 1<<16)
	case "other groups":
		id.Subject = "alice"
		id.Groups = []string{"/helpdesk", strings.Repeat("a", 1<<16)}
	case "overflow":
		id.Subject = "alice"
		id.Note = "groups are missing"
	}
	return id, nil
}

func (*scriptedPlugin) Redeem(ctx context.Context, _ auth.Grant) (string, error) {
	<-ctx.Done()
	return "", ctx.Err()
}

func gateWithPlugin(log slog.Handler) (*Gate, *scriptedPlugin) {
	p := new(scriptedPlugin)
	g := New(slog.New(log), p)
	g.Update(access.NewSet(&access.User{Name: "root", Password: access.NewPassword("secret")},
		&access.User{Name: "shop", Identities: []access.Identity{{Issuer: "i", Claim: "sub=robot"}}}), "")
	return g, p
}

func TestHangingPluginDelaysNoOtherLoginOfTheAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, p := gateWithPlugin(slog.DiscardHandler)
		begin := time.Now()
		var hanging sync.WaitGroup
		for _, proof := range []access.Proof{{Token: "valid"}, {User: "root", Password: "secret"}} {
			for range pluginCallsMax - 1 {
				hanging.Go(func() { _, _ = g.Redeem(t.Context(), "10.0.0.1:1", auth.Grant{}) })
				hanging.Go(func() {
					if _, err := g.LogIn(t.Context(), "10.0.0.1:1", access.Proof{Token: "hang"}); err != errUnavailable || time.Since(begin) > PluginTime {
						t.Errorf("a hanging login ends after %s with %v", time.Since(begin), err)
					}
				})
			}
			synctest.Wait()
			if _, err := g.LogIn(t.Context(), "10.0.0.1:1", proof); err != nil || time.Since(begin) > 0 {
				t.Errorf("%+v logs in after %s: %v", proof, time.Since(begin), err)
			}
		}
		if calls := p.calls.Load(); calls != pluginCallsMax+1 {
			t.Errorf("the plugin has had %d calls", calls)
		}
		hanging.Wait()
	})
}

func TestLogInReusesAnIdentityBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, p := gateWithPlugin(slog.DiscardHandler)
		for range 10 {
			if as, err := g.LogIn(t.Context(), "", access.Proof{Token: "valid"}); err != nil || as.Identity != "corp:sub=robot" {
				t.Fatal(as, err)
			}
			<-time.After(cacheTime / 5)
		}
		if calls := p.calls.Load(); calls != 2 {
			t.Errorf("the plugin has had %d calls", calls)
		}
	})
}

func TestLogInRecordsWhyItRefusesAnIdentity(t *testing.T) {
	for secret, want := range map[string]string{
		"repeated-secret": "reason=(hidden)", "no time left": "expired", "long subject": "more than 512 bytes", "overflow": "groups are missing",
		"other groups": `groups="[/helpdesk (1 more)]"`,
	} {
		var log bytes.Buffer
		g, _ := gateWithPlugin(slog.NewTextHandler(&log, nil))
		_, err := g.LogIn(t.Context(), "", access.Proof{Token: secret})
		if err == nil || err.Code != errcode.NotAuthenticated || !strings.Contains(log.String(), want) {
			t.Errorf("%s: got %v, and the log %s", secret, err, &log)
		}
	}
}

func TestLogInRecordsEachTokenOnceForEachHost(t *testing.T) {
	var log bytes.Buffer
	g, _ := gateWithPlugin(slog.NewTextHandler(&log, nil))
	for _, login := range [][2]string{{"10.0.0.1:1", "hunter1"}, {"10.0.0.1:2", "hunter1"}, {"10.0.0.2:1", "hunter1"}, {"10.0.0.1:1", "hunter2"}} {
		if _, err := g.LogIn(t.Context(), login[0], access.Proof{Token: login[1]}); err != nil {
			t.Fatal(err)
		}
	}
	if got := log.String(); strings.Count(got, "event=login user=shop") != 3 || !strings.Contains(got, "corp:sub=robot") || strings.Contains(got, "hunter") {
		t.Error(got)
	}
}
