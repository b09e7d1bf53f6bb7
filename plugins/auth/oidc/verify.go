package oidc

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth"
)

const (
	loginWaitMax = 1500 * time.Millisecond
	// waitersMax keeps logins with unknown keys from occupying all of the server's concurrent calls. Further logins
	// fail at once with a retriable error.
	waitersMax = 32
	// recheckPeriod is the age of the keys at which an already rejected key causes another download, because a provider
	// may publish a key late. It exceeds demandPeriod, so that such tokens do not use up the rate limit.
	recheckPeriod = 5 * time.Second
	failuresMax   = 4096
)

// verify checks a token's signature. Kafka clients give up after a rejection, and the key may be newer than the cache.
// Therefore only a download that began after the first failure can lead to a rejection.
func (c *keyCache) verify(ctx context.Context, t *token) error {
	arrival := c.state.Load()
	if arrival.verifies(t) {
		return nil
	}
	// A new key may have no id, or that of its predecessor. Then a failure proves nothing about other tokens.
	cause := "token " + t.text
	if arrival.lacksKeyID(t) {
		cause = "key " + t.header.KeyID
	}
	firstFailure := c.failures.record(cause, arrival.begun)
	s := arrival
	if s.keysRound <= firstFailure || time.Since(s.Downloaded) >= recheckPeriod {
		var isVerified bool
		s, isVerified = c.awaitKey(ctx, t, arrival)
		if isVerified {
			return nil
		}
	}
	switch {
	case s.keysRound <= firstFailure || !s.isUsable():
		return fmt.Errorf("no known key of %s verifies the token: %w", c.provider.Name, s.explain(s.downloadErr))
	case s.lacksKeyID(t):
		reason := fmt.Sprintf("the token's signature is from an unknown key (kid): expected %s, found %s", quote(s.ids()...), quote(t.header.KeyID))
		return auth.Reject("%s", strings.Join(append([]string{reason}, s.skipped.unreadable...), "; "))
	}
	return auth.Reject("the token's signature is invalid: no published key verifies it (kid %s, alg %s)", quote(t.header.KeyID), t.header.Algorithm)
}

// awaitKey requests a round, and waits for its result. A round that is already in flight may also bring the key.
func (c *keyCache) awaitKey(ctx context.Context, t *token, arrival *state) (last *state, isVerified bool) {
	trySend(c.demands)
	if !trySend(c.waiters) {
		return arrival, false
	}
	defer tryReceive(c.waiters)
	tried := arrival.keysRound
	last = c.await(ctx, loginWaitMax, func(s *state) bool {
		isVerified = s.keysRound != tried && s.verifies(t)
		tried = s.keysRound
		return isVerified || max(s.keysRound, s.finished) > arrival.begun
	})
	return last, isVerified
}

// failures remembers the round in which a key id or a token first failed. When it is full, it starts again, which only
// postpones rejections.
type failures struct {
	mu     sync.Mutex
	rounds map[[sha256.Size]byte]round // guarded by mu
}

func (f *failures) record(cause string, current round) (first round) {
	hash := sha256.Sum256([]byte(cause))
	f.mu.Lock()
	defer f.mu.Unlock()
	if first, ok := f.rounds[hash]; ok {
		return first
	}
	if f.rounds == nil || len(f.rounds) >= failuresMax {
		f.rounds = map[[sha256.Size]byte]round{}
	}
	f.rounds[hash] = current
	return current
}
