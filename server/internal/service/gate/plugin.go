package gate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// PluginTime limits a call to the auth plugin, including the wait for a free slot. It is below the HTTP port's time for a response.
	PluginTime = 4 * time.Second
	// pluginCallsMax limits the calls of one kind in flight, each of which holds copies of a secret.
	pluginCallsMax = 256
	// cacheTime is how long an identity is reused, because every HTTP request logs in.
	cacheTime = 5 * time.Second
	// cacheBytesMax limits the cached identities. Further ones are not cached.
	cacheBytesMax = 4 << 20
)

// plugin calls the auth plugin. A call holds neither a lane nor a processor of checks, so it delays no other login.
type plugin struct {
	auth auth.Authenticator // nil: there is none
	// Each kind of call has its own slots, so that those which wait for a provider delay no check of a token.
	checks, lists, grants slots

	mu         sync.Mutex
	cache      map[cacheKey]auth.Identity
	cacheBytes int
	cacheEnd   time.Time // of all entries
}

type cacheKey struct{ name, secret [sha256.Size]byte }

// slots limits the calls of one kind.
type slots struct{ *semaphore.Weighted }

func newPlugin(a auth.Authenticator) *plugin {
	newSlots := func() slots { return slots{semaphore.NewWeighted(pluginCallsMax)} }
	return &plugin{auth: a, checks: newSlots(), lists: newSlots(), grants: newSlots()}
}

// call runs f within the limits for time and concurrency.
func (s slots) call(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, PluginTime)
	defer cancel()
	if s.Acquire(ctx, 1) != nil {
		return errors.New("too many logins are waiting for the auth plugin")
	}
	defer s.Release(1)
	return f(ctx)
}

// authenticate returns the owner of a secret. The identity may have expired.
func (p *plugin) authenticate(ctx context.Context, c auth.Credentials) (auth.Identity, error) {
	key := cacheKey{sha256.Sum256([]byte(c.Name)), sha256.Sum256([]byte(c.Secret))}
	id, found := p.cached(key)
	if found {
		return id, nil
	}
	err := p.checks.call(ctx, func(ctx context.Context) (err error) {
		id, err = p.auth.Authenticate(ctx, c)
		return err
	})
	switch {
	case auth.IsRejected(err):
		return id, auth.Reject("%s", withoutSecret(err.Error(), c.Secret))
	case err != nil:
		return id, errors.New(withoutSecret(err.Error(), c.Secret))
	case len(id.Subject) > access.ClaimBytesMax:
		return id, auth.Reject("the subject has more than %d bytes", access.ClaimBytesMax)
	}
	p.store(key, id)
	return id, nil
}

// withoutSecret protects the log from a plugin that repeats a secret. It cuts the text there, because the secret's end may
// be missing. A very short secret could also be a part of a word, whose absence would reveal it.
func withoutSecret(text, secret string) string {
	const shortest, compared = 6, 32
	before, _, found := strings.Cut(text, secret[:min(len(secret), compared)])
	if !found || len(secret) < shortest {
		return text
	}
	return before + "(hidden)"
}

func (p *plugin) cached(key cacheKey) (auth.Identity, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !now.Before(p.cacheEnd) {
		p.cache = make(map[cacheKey]auth.Identity)
		p.cacheBytes = 0
		p.cacheEnd = now.Add(cacheTime)
	}
	id := p.cache[key]
	return id, now.Before(id.Expiry)
}

func (p *plugin) store(key cacheKey, id auth.Identity) {
	const entryBytes, stringBytes = 512, 16
	size := entryBytes + len(id.Issuer) + len(id.Subject) + len(id.Note)
	for _, group := range id.Groups {
		size += stringBytes + len(group)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cacheBytes+size <= cacheBytesMax {
		p.cacheBytes += size
		p.cache[key] = id
	}
}

// errUnavailable has no reason, because clients receive it before their login.
var errUnavailable = errcode.New(errcode.AuthUnavailable, "the auth plugin or its identity provider is unavailable",
	"try again; the audit log and trunkline doctor show the reason")

// Providers lists the identity providers of this broker. With probe, the plugin contacts them.
func (g *Gate) Providers(ctx context.Context, probe bool) (all []auth.Provider, _ error) {
	if g.plugin.auth == nil {
		return nil, nil
	}
	err := g.plugin.lists.call(ctx, func(ctx context.Context) (err error) {
		all, err = g.plugin.auth.Providers(ctx, probe)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list the identity providers: %w", err)
	}
	return all, nil
}
