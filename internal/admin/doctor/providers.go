package doctor

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// providers reports whether each broker can use each identity provider.
func (d *Report) providers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*Patience) // the brokers may wait for a provider that hangs
	defer cancel()
	all, err := ask(ctx, d.source, request.CheckProviders{})
	switch {
	case isNotSupported(err) || d.isForbidden("providers", err):
	case err != nil:
		d.Fail("providers", fixRetry, "check the identity providers: %v", err)
	default:
		d.addProviders(all)
	}
}

func (d *Report) addProviders(all *answer.Providers) {
	var known []answer.Provider
	for _, b := range all.Brokers {
		known = append(known, b.Providers...)
		if b.Error != "" {
			d.Fail("providers", "trunkline cluster info shows the brokers, and trunkline plugin ls their auth plugin",
				"broker %d cannot check its identity providers: %s", b.Broker, b.Error)
		}
	}
	known = append(known, all.Needed...)
	for i, p := range known {
		if indexOfIssuer(known, p.Issuer) == i {
			d.addProvider(p, all)
		}
	}
	if len(known) > 0 && !all.HasUsers {
		d.Warn("providers", "add an administrator with trunkline user add NAME --admin",
			"there are no users, so no token is checked, and everybody is admitted")
	}
}

func (d *Report) addProvider(p answer.Provider, all *answer.Providers) {
	const (
		fixMissing = "configure it on all brokers, or add the identities again to bind them to another issuer; see docs/guides/sso.md"
		fixProblem = "check the provider, its options, and the network between it and the broker"
	)
	working := 0
	for _, b := range all.Brokers {
		switch at := indexOfIssuer(b.Providers, p.Issuer); {
		case b.Error != "":
		case at < 0 && indexOfIssuer(all.Needed, p.Issuer) >= 0:
			d.Fail("providers", fixMissing, "users have identities of provider %s, but broker %d has no provider with the issuer %s",
				p.Name, b.Broker, p.Issuer)
		case at < 0:
			d.Warn("providers", "configure the same providers on all brokers", "broker %d lacks provider %s with the issuer %s", b.Broker, p.Name, p.Issuer)
		case b.Providers[at].Unusable:
			d.Fail("providers", fixProblem, "broker %d cannot check tokens of provider %s: %s", b.Broker, p.Name, b.Providers[at].Problem)
		case b.Providers[at].Problem != "":
			d.Warn("providers", fixProblem, "broker %d has a problem with provider %s: %s", b.Broker, p.Name, b.Providers[at].Problem)
		default:
			working++
		}
	}
	if working == len(all.Brokers) {
		d.OK("providers", "provider %s (%s) works on every broker", p.Name, p.Issuer)
	}
	if p.Note != "" {
		d.OK("providers", "provider %s: %s", p.Name, p.Note)
	}
}

func indexOfIssuer(all []answer.Provider, issuer string) int {
	return slices.IndexFunc(all, func(p answer.Provider) bool { return p.Issuer == issuer })
}
