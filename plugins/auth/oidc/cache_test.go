package oidc

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
)

func forgedToken() string { return oidctest.New(issuer).Token("robot", nil) }

func (f *fixture) expectDownloads(want int) {
	f.Helper()
	f.advance(0)
	if got := f.provider.Requests(oidctest.KeysPath); got != want {
		f.Errorf("%d downloads, want %d", got, want)
	}
}

func TestTokenOfANewKeyIsNeverRejected(t *testing.T) {
	for name, id := range map[string]string{"new id": "second", "same id": "first", "no id": ""} {
		start := func(f *fixture) {
			f.provider.RotateTo(oidctest.NewKey("first"))
			f.start()
		}
		run(t, name+" during an older download", func(f *fixture) {
			start(f)
			f.delay.Store(int64(time.Second))
			f.advance(refreshPeriod)
			f.provider.RotateTo(oidctest.NewKey(id))
			token := f.token()
			f.expect(token, unavailable, loginWaitMax)
			f.expect(token, accepted, 2*time.Second-loginWaitMax)
		})
		run(t, name+" at the rate limit", func(f *fixture) {
			start(f)
			for range demandBurst {
				f.expect(f.provider.BadTokens("robot")[3].Token, rejected, 0)
			}
			f.provider.RotateTo(oidctest.NewKey(id))
			f.expect(f.token(), unavailable, loginWaitMax)
			f.advance(demandPeriod - loginWaitMax)
			f.expect(f.token(), accepted, 0)
		})
		run(t, name+" during an outage", func(f *fixture) {
			start(f)
			f.provider.SetDown(true)
			f.provider.RotateTo(oidctest.NewKey(id))
			token := f.token()
			f.expect(token, unavailable, 0)
			f.expect(token, unavailable, 0)
			f.provider.SetDown(false)
			f.expect(token, accepted, 0)
		})
	}
}

func TestUnknownKeysHaveABoundedCost(t *testing.T) {
	run(t, "repeated token", func(f *fixture) {
		f.start()
		early, key := oidctest.New(issuer), oidctest.NewKey("late")
		early.RotateTo(key)
		for range 20 {
			f.expect(early.Token("robot", nil), rejected, 0)
		}
		f.expectDownloads(2)
		f.provider.RotateTo(key)
		f.advance(recheckPeriod)
		f.expect(f.token(), accepted, 0)
	})
	run(t, "many keys", func(f *fixture) {
		f.start()
		for end := time.Now().Add(10 * demandPeriod); time.Now().Before(end); {
			_, _ = f.login(forgedToken())
		}
		f.expectDownloads(1 + demandBurst + 10)
	})
	run(t, "many logins", func(f *fixture) {
		f.start()
		old := f.token()
		f.provider.Rotate()
		f.delay.Store(int64(time.Second))
		var logins sync.WaitGroup
		for range waitersMax {
			logins.Go(func() { f.expect(f.token(), accepted, time.Second) })
		}
		f.expectDownloads(2)
		f.expect(f.token(), unavailable, 0)
		f.expect(old, accepted, 0)
		logins.Wait()
	})
	var f failures
	for i := range failuresMax + 1 {
		f.record(fmt.Sprint(i), 1)
	}
	if len(f.rounds) > failuresMax {
		t.Errorf("%d failures are remembered", len(f.rounds))
	}
}

func TestAccessEndsOnTime(t *testing.T) {
	run(t, "expiry during a download", func(f *fixture) {
		f.delay.Store(int64(time.Second))
		f.start()
		f.expect(f.provider.Token("robot", claims{"exp": time.Now().Add(time.Second)}), rejected, time.Second)
	})
	run(t, "withdrawn key", func(f *fixture) {
		f.start()
		old := f.token()
		f.provider.Rotate()
		f.provider.WithdrawOldKeys()
		f.advance(refreshPeriod - time.Second)
		f.expect(old, accepted, 0)
		f.advance(time.Second)
		f.expect(old, rejected, 0)
	})
	run(t, "empty key set", func(f *fixture) {
		f.start()
		f.handlers.Store(oidctest.KeysPath, body(`{"keys":[]}`))
		f.advance(refreshPeriod)
		f.start()
		f.expect(f.token(), accepted, 0)
		if p := f.probe("no supported key", false); time.Since(p.KeysDownloaded) != refreshPeriod {
			f.Errorf("the keys are from %v", p.KeysDownloaded)
		}
		f.advance(keysAgeMax - refreshPeriod)
		f.expect(f.token(), unavailable, 0)
	})
	run(t, "outage of a day", func(f *fixture) {
		f.start()
		f.provider.SetDown(true)
		f.advance(keysAgeMax - time.Second)
		f.start()
		f.expect(f.token(), accepted, 0)
		if f.probe("status 503; the stored keys work until 2000-01-02T00:00:00Z", false).Browser == nil {
			f.Error("the endpoints were not stored")
		}
		f.advance(time.Second)
		f.expect(f.token(), unavailable, 0)
		f.start()
		f.probe("the stored keys expired", true)
		f.provider.SetDown(false)
		f.advance(retryBackoff.Max)
		f.expectDownloads(2)
		f.probe("", false)
	})
}

func TestInvalidKeyFileIsReportedAndReplaced(t *testing.T) {
	for _, row := range []struct{ old, new, want string }{
		{"{", "", "corrupt"},
		{"{", strings.Repeat(" ", 2*bodyBytesMax), "read the stored keys"},
		{issuer, "https://other.test", "another issuer"},
		{`"version":1`, `"version":2`, "format version"},
		{`"version":1`, `"version":1,"jwks_url":"https://other.test"`, "jwks_url"},
		{`"downloaded":"`, `"downloaded":"2001-01-01T00:00:00Z","old":"`, "in the future"},
	} {
		run(t, row.want, func(f *fixture) {
			f.start()
			path := f.plugin.caches[0].file.path()
			write(f.T, path, strings.Replace(string(must(os.ReadFile(path))), row.old, row.new, 1))
			f.provider.SetDown(true)
			f.start()
			f.probe(row.want, true)
			f.provider.SetDown(false)
			f.probe("", false)
		})
	}
}

func TestFailedWriteKeepsTheKeyFileUnlessItIsOutdated(t *testing.T) {
	for _, afterRestart := range []string{accepted, unavailable} {
		run(t, afterRestart, func(f *fixture) {
			f.start()
			old := f.token()
			if err := os.MkdirAll(f.plugin.caches[0].file.path()+vfs.TmpSuffix+"/obstacle", 0o700); err != nil {
				f.Fatal(err)
			}
			if afterRestart == unavailable {
				f.provider.Rotate()
				f.provider.WithdrawOldKeys()
			}
			f.probe("store the keys", false)
			f.expect(f.token(), accepted, 0)
			f.provider.SetDown(true)
			f.start()
			f.expect(old, afterRestart, 0)
		})
	}
}
