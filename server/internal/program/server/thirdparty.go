//go:build linux || darwin

package server

import (
	"fmt"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// thirdParty returns a function with which the broker reads the list of third-party plugins from the configuration file.
func thirdParty(cfg config.Config) func() (pluginpool.ThirdParty, error) {
	return func() (pluginpool.ThirdParty, error) {
		now, err := cfg.Reread()
		if err != nil {
			return pluginpool.ThirdParty{}, err
		}
		f := pluginpool.ThirdParty{Named: map[string]map[string]pluginpool.ThirdPartyPlugin{}}
		if now.Dir != "" {
			if f.Dir, err = filepath.Abs(now.Dir); err != nil {
				return f, fmt.Errorf("plugins.dir %s: %w", now.Dir, err)
			}
		}
		for kind, named := range now.Named {
			f.Named[kind] = map[string]pluginpool.ThirdPartyPlugin{}
			for name, p := range named {
				f.Named[kind][name] = pluginpool.ThirdPartyPlugin{SHA256: p.SHA256, Config: p.Config}
			}
		}
		return f, nil
	}
}

// logPluginChanges logs the plugins whose configuration has changed. HUP does not replace their processes; PLUGIN RELOAD
// does, one at a time.
func (s *Server) logPluginChanges() {
	named, err := thirdParty(s.cfg)()
	if err != nil {
		s.log.Error("plugins in the configuration cannot be read", "err", err)
		return
	}
	for _, c := range s.broker.Plugins().Changes(named) {
		do := "trunkline plugin reload " + c.Kind + "/" + errcode.Quote(c.Name)
		if c.What == "removed" {
			do = "restart the server"
		}
		s.log.Warn("the configuration of a plugin has changed; SIGHUP does not restart plugins", "kind", c.Kind, "name", c.Name, "change", c.What, "do", do)
	}
}
