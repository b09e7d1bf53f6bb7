package pluginpool

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/auth"
)

// authTimeout limits a call, including the wait for a process. It is less than reloadTimeout, because of Exchange.
const authTimeout = 15 * time.Second

// Auth is the auth plugin of a broker, across its processes. A reload fails no call.
type Auth struct {
	optional
	redeeming iolock.RWMutex // read-locked during Exchange
}

// NewAuth returns a plugin for Options.Auth. config is that of a shipped plugin.
func NewAuth(name string, config []byte) *Auth {
	a := &Auth{optional: optional{pluginID: pluginID{KindAuth, name}, config: config}}
	a.drain = func() {
		a.redeeming.Lock()
		defer a.redeeming.Unlock()
	}
	return a
}

// Auth returns the auth plugin, which is also an auth.Exchanger, or nil if none is configured.
func (p *Pool) Auth() auth.Authenticator {
	if p.opt.Auth == nil {
		return nil
	}
	return p.opt.Auth
}

// Authenticate implements auth.Authenticator.
func (a *Auth) Authenticate(ctx context.Context, c auth.Credentials) (auth.Identity, error) {
	return callAuth(ctx, a, func(ctx context.Context, plugin auth.Authenticator) (auth.Identity, error) {
		return plugin.Authenticate(ctx, c)
	})
}

// Providers implements auth.Authenticator.
func (a *Auth) Providers(ctx context.Context, probe bool) ([]auth.Provider, error) {
	return callAuth(ctx, a, func(ctx context.Context, plugin auth.Authenticator) ([]auth.Provider, error) {
		return plugin.Providers(ctx, probe)
	})
}

// Exchange implements auth.Exchanger. A reload waits for the call, because a provider accepts each grant only once.
func (a *Auth) Exchange(ctx context.Context, g auth.Grant) (auth.Tokens, error) {
	a.redeeming.RLock()
	defer a.redeeming.RUnlock()
	return callAuth(ctx, a, func(ctx context.Context, plugin auth.Authenticator) (auth.Tokens, error) {
		return auth.Exchange(ctx, plugin, g)
	})
}

// callAuth repeats a failed call if its process has been replaced. It does not wait for the successor of a process that
// crashed during the call, because the secret may have caused the crash.
func callAuth[T any](ctx context.Context, a *Auth, call func(context.Context, auth.Authenticator) (T, error)) (result T, _ error) {
	ctx, cancel := context.WithTimeout(ctx, authTimeout)
	defer cancel()
	for {
		inst, err := a.instance(ctx)
		if err != nil {
			return result, err
		}
		result, err = call(ctx, inst.Auth)
		if err == nil || auth.IsRejected(err) || ctx.Err() != nil {
			return result, err
		}
		if newest, isUp := a.inst.now(); !isUp || newest == inst {
			return result, err
		}
	}
}
