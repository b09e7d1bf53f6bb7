//go:build linux || darwin

package server

import (
	"errors"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/installed"
)

// thirdParty returns a function with which the broker reads its third-party plugins: those in the data directory, and those in
// the configuration file, which take precedence.
func thirdParty(cfg config.Config) func() (pluginpool.ThirdParty, error) {
	return func() (pluginpool.ThirdParty, error) {
		configured, err := cfg.Reread()
		if err != nil {
			return pluginpool.ThirdParty{}, err
		}
		dir, dirErr := filepath.Abs(configured.Dir)
		data, dataErr := filepath.Abs(cfg.Data)
		list, listErr := installed.Read(data)
		if err := errors.Join(dirErr, dataErr, listErr); err != nil {
			return pluginpool.ThirdParty{}, err
		}
		all := pluginpool.ThirdParty{Named: map[string]map[string]pluginpool.ThirdPartyPlugin{}}
		add := func(kind, name string, p pluginpool.ThirdPartyPlugin) {
			if all.Named[kind] == nil {
				all.Named[kind] = map[string]pluginpool.ThirdPartyPlugin{}
			}
			all.Named[kind][name] = p
		}
		for _, p := range list {
			v := p.Current
			if inFile := configured.Named[p.Kind][p.Name].Config; inFile != nil {
				p.Config = inFile
			}
			add(p.Kind, p.Name, pluginpool.ThirdPartyPlugin{Path: p.Path(data, v), SHA256: []string{v.SHA256}, Version: v.Version, Config: p.Config})
		}
		for kind, named := range configured.Named {
			for name, p := range named {
				if len(p.SHA256) > 0 {
					add(kind, name, pluginpool.ThirdPartyPlugin{Path: filepath.Join(dir, host.ExecutableName(kind, name)), SHA256: p.SHA256, Config: p.Config})
				} else if _, isInstalled := list.Find(kind, name); !isInstalled {
					add(kind, name, pluginpool.ThirdPartyPlugin{Config: p.Config})
				}
			}
		}
		return all, nil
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
