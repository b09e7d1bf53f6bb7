package gate

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func gateWith(log slog.Handler, users ...*access.User) *Gate {
	g := New(slog.New(log), nil)
	g.Update(access.NewSet(users...), "")
	return g
}

func TestFailedLoginsSlowDownOnlyTheirAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		token, stored := access.NewToken()
		g := gateWith(slog.DiscardHandler, &access.User{Name: "a", Token: stored})
		stranger, other := "[2001:db8::1]:1", "10.0.0.1:1"
		for g.checks.lane(other) == g.checks.lane(stranger) {
			g.checks = newChecks()
		}
		var mu sync.Mutex
		var guesses sync.WaitGroup
		outcomes := map[errcode.Code]int{}
		for i := range 1500 {
			guesses.Go(func() {
				_, err := g.LogIn(t.Context(), strings.Replace(stranger, "::1", "::"+string(rune('1'+i%9)), 1), access.Proof{Token: "guess"})
				mu.Lock()
				defer mu.Unlock()
				outcomes[err.Code]++
			})
		}
		synctest.Wait()
		begin := time.Now()
		if as, err := g.LogIn(t.Context(), other, access.Proof{Token: token}); err != nil || as.User != "a" || time.Since(begin) > 0 {
			t.Errorf("another address logs in as %q after %s: %v", as.User, time.Since(begin), err)
		}
		guesses.Wait()
		if checked := outcomes[errcode.NotAuthenticated]; checked > int(checkWait/failurePause)+1 || checked+outcomes[errcode.LimitExceeded] != 1500 {
			t.Errorf("outcomes: %v", outcomes)
		}
		if _, err := g.LogIn(t.Context(), stranger, access.Proof{Token: token}); err != nil {
			t.Errorf("the right token after the failures: %v", err)
		}
		_ = backoff.Sleep(t.Context(), reportPause)
	})
}

func TestAuditCountsSuppressedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		g := gateWith(slog.NewTextHandler(&log, nil))
		for range failureBurst + 7 {
			g.Refused(Actor{User: "a", Address: "there"}, errcode.New(errcode.NotAllowed, "no\nline", ""))
		}
		for range changeBurst + 1 {
			g.Changed(Actor{User: "b"}, "", errcode.TopicExists)
		}
		g.Changed(Actor{User: "a", Address: "there"}, "TOPIC DELETE t", "")
		_ = backoff.Sleep(t.Context(), reportPause)
		synctest.Wait()
		got := log.String()
		if strings.Count(got, "\n") != failureBurst+changeBurst+3 || !strings.Contains(got, "kind=refused count=7") ||
			!strings.Contains(got, `request="TOPIC DELETE t" outcome=OK`) {
			t.Errorf("the log ends with\n%s", got[len(got)-500:])
		}
	})
}

func TestSessionsOfAUserShareItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &access.User{Name: "slow", Quota: access.Quota{BytesIn: 10_000}}
		g := gateWith(slog.DiscardHandler, slow)
		transfer := func(d Direction, relayed bool) time.Duration {
			begin := time.Now()
			var all sync.WaitGroup
			for range 3 {
				all.Go(func() {
					s, _ := g.Open(Trusted("slow", ""), relayed, nil)
					defer s.Close()
					s.Pace(d, 20_000, func(pause time.Duration) bool { return backoff.Sleep(t.Context(), pause) == nil })
				})
			}
			all.Wait()
			return time.Since(begin).Round(time.Second)
		}
		if first, second := transfer(In, false), transfer(In, false); first != 5*time.Second || second != 6*time.Second {
			t.Errorf("60,000 bytes take %s, and on new sessions %s", first, second)
		}
		if out, relayed := transfer(Out, false), transfer(In, true); out != 0 || relayed != 0 {
			t.Errorf("the other direction takes %s, and relays take %s", out, relayed)
		}
		time.AfterFunc(2*time.Second, func() { g.Update(access.NewSet(&access.User{Name: "slow"}), "") })
		if took := transfer(In, false); took != 2*time.Second {
			t.Errorf("the wait ends after %s, and not with the quota", took)
		}
	})
}
