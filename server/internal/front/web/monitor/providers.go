package monitor

import (
	"context"
	"time"
)

var (
	providerUsable  = desc("auth_provider_usable", "1 if this broker can check tokens of the identity provider.", "provider")
	providerHealthy = desc("auth_provider_healthy", "1 if the identity provider has no known problem, such as a failed download.", "provider")
	providerKeysAge = desc("auth_provider_keys_age_seconds", "Time since this broker has last downloaded the keys of the identity provider.", "provider")
)

// collectProviders contacts no provider, and waits only briefly for the plugin.
func (c collector) collectProviders(out samples) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	providers, _ := c.Service.Gate().Providers(ctx, false) // plugin_up shows a failed plugin
	for _, p := range providers {
		out.gauge(providerUsable, number(!p.Unusable), p.Name)
		out.gauge(providerHealthy, number(p.Problem == "" && !p.Unusable), p.Name)
		if !p.KeysDownloaded.IsZero() {
			out.gauge(providerKeysAge, max(0, time.Since(p.KeysDownloaded).Seconds()), p.Name)
		}
	}
}
