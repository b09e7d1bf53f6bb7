package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// providersFor returns the providers that a change needs. A removal needs none, so it also works while the plugin is down.
func (a userAdmin) providersFor(ctx context.Context, change *request.IdentityChange) ([]auth.Provider, *errcode.Error) {
	if change == nil || len(change.Add) == 0 {
		return nil, nil
	}
	if err := a.needAdmin(a.svc.users.Load(), ""); err != nil {
		return nil, err
	}
	providers, err := a.svc.gate.Providers(ctx, false)
	if err != nil {
		return nil, errcode.New(errcode.AuthUnavailable, err.Error(), "nothing was changed; trunkline plugin ls shows the auth plugin")
	}
	return providers, nil
}

// changeIdentities applies a change, which may be nil. It binds each added identity to the present issuer of its provider.
func changeIdentities(u *access.User, change *request.IdentityChange, providers []auth.Provider) *errcode.Error {
	if change == nil {
		return nil
	}
	if change.Replaces {
		u.Identities = nil
	}
	for _, id := range change.Add {
		at := slices.IndexFunc(providers, func(p auth.Provider) bool { return p.Name == id.Provider })
		if at < 0 {
			return errUnknownProvider(id.Provider, providers)
		}
		id.Issuer = providers[at].Issuer
		u.AddIdentity(id)
	}
	for _, id := range change.Remove {
		if err := u.RemoveIdentity(id); err != nil {
			return err
		}
	}
	if len(u.Identities) == 0 {
		u.Identities = nil // as after decoding
	}
	return nil
}

func errUnknownProvider(name string, providers []auth.Provider) *errcode.Error {
	hint := "add it to auth.oidc on all brokers, and restart them; see docs/guides/sso.md"
	var names []string
	for _, p := range providers {
		names = append(names, p.Name)
	}
	if len(names) > 0 {
		hint = "use " + strings.Join(names, " or ") + ", or " + hint
	}
	return errcode.New(errcode.BadArgs, fmt.Sprintf("this broker has no identity provider %s", name), hint)
}

// session describes the caller's login, or returns nil if that does not expire.
func (c *Caller) session() *answer.Session {
	l := c.as.Load()
	if l.Expires.IsZero() {
		return nil
	}
	return &answer.Session{Identity: l.Identity, Expires: l.Expires.UTC(), RemainingMS: max(0, time.Until(l.Expires).Milliseconds())}
}

// testToken says which user a token selects, or which check it fails.
func (a userAdmin) testToken(ctx context.Context, r request.TestToken) (answer.TokenTest, *errcode.Error) {
	if err := a.needAdmin(a.svc.users.Load(), ""); err != nil {
		return answer.TokenTest{}, err
	}
	return a.svc.gate.Explain(ctx, r.Token, r.User), nil
}

var callProviders = call.New[call.NoArgs, answer.BrokerProviders](call.Service, "providers")

// probeProviders makes this broker contact its identity providers.
func (s *Service) probeProviders(ctx context.Context) answer.BrokerProviders {
	result := answer.BrokerProviders{Broker: int32(s.opt.BrokerID)}
	providers, err := s.gate.Providers(ctx, true)
	if err != nil {
		result.Error = err.Error()
	}
	for _, p := range providers {
		result.Providers = append(result.Providers, answer.Provider{Name: p.Name, Issuer: p.Issuer, Problem: p.Problem, Unusable: p.Unusable, Note: p.Note})
	}
	return result
}

// checkProviders makes all brokers contact their identity providers, unless nothing here indicates that there are any.
func (a clusterAdmin) checkProviders(ctx context.Context, _ request.CheckProviders) (answer.Providers, *errcode.Error) {
	users := a.svc.users.Load()
	result := answer.Providers{HasUsers: !users.IsEmpty(), Needed: neededProviders(users.Users())}
	if a.svc.opt.Auth == nil && len(result.Needed) == 0 {
		return result, nil
	}
	ctx, cancel := context.WithTimeout(ctx, gate.PluginTime+time.Second)
	defer cancel()
	state, _ := a.broker.Peers().State()
	others := slices.DeleteFunc(slices.Clone(state.Members), func(m broker.Member) bool { return int(m.ID) == a.svc.opt.BrokerID })
	result.Brokers = make([]answer.BrokerProviders, len(others)+1)
	var asks sync.WaitGroup
	for i, m := range others {
		asks.Go(func() {
			one, err := broker.AskPatiently(ctx, a.broker.Peers(), callProviders, m.ID, call.NoArgs{})
			if err != nil {
				one = answer.BrokerProviders{Broker: m.ID, Error: err.Error()}
			}
			result.Brokers[i] = one
		})
	}
	result.Brokers[len(others)] = a.svc.probeProviders(ctx)
	asks.Wait()
	slices.SortFunc(result.Brokers, func(x, y answer.BrokerProviders) int { return cmp.Compare(x.Broker, y.Broker) })
	return result, nil
}

// identityWarnings names the issuers that some users need, and that this broker lacks.
func (s *Service) identityWarnings(ctx context.Context, users []*access.User) (all []string) {
	needed := neededProviders(users)
	if len(needed) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	providers, err := s.gate.Providers(ctx, false)
	if err != nil {
		return []string{"users with identities may be unable to log in: " + err.Error()}
	}
	for _, n := range needed {
		if !slices.ContainsFunc(providers, func(p auth.Provider) bool { return p.Issuer == n.Issuer }) {
			all = append(all, fmt.Sprintf("identities of provider %s cannot log in here, because no provider has the issuer %s; add it to auth.oidc",
				n.Name, n.Issuer))
		}
	}
	return all
}

// neededProviders returns a provider for each issuer to which an identity is bound.
func neededProviders(users []*access.User) (all []answer.Provider) {
	for _, u := range users {
		for _, id := range u.Identities {
			if !slices.ContainsFunc(all, func(p answer.Provider) bool { return p.Issuer == id.Issuer }) {
				all = append(all, answer.Provider{Name: id.Provider, Issuer: id.Issuer})
			}
		}
	}
	return all
}
