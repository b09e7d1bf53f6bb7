package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

// Plugins says where third-party plugins are, which of them may be started, and when one is considered broken.
type Plugins struct {
	Dir            string // empty: no third-party plugins
	BreakerCrashes int    // 0: a plugin is never given up
	BreakerWindow  time.Duration
	Named          map[string]map[string]Plugin // by kind and name
}

// Plugin is a plugin of a third party.
type Plugin struct {
	SHA256 []string        // accepted hashes of the executable, in hexadecimal; empty: it is installed in the data directory
	Config json.RawMessage // a JSON object; empty: none
}

// pluginKinds are the kinds of plugins there are.
func pluginKinds() []string { return []string{"storage", "partitioner", "metadata", "objects", "auth"} }

// IsInstallable reports whether plugins of a kind can be installed in the data directory. Topics select these kinds, whereas
// the configuration selects the others.
func IsInstallable(kind string) bool { return kind == "storage" || kind == "partitioner" }

// HasHashes reports whether a plugin is configured with a hash, and thus needs Dir.
func (p *Plugins) HasHashes() bool {
	for _, named := range p.Named {
		for _, one := range named {
			if len(one.SHA256) > 0 {
				return true
			}
		}
	}
	return false
}

// pluginName bounds a name: it is part of a file's name, of a socket's path, and of a topic's setting.
func pluginName() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,23}$`) }

func sha256Text() *regexp.Regexp { return regexp.MustCompile(`^[0-9a-fA-F]{64}$`) }

// pluginKeys returns the keys that apply to all plugins. Keys below plugins.<kind>.<name> can only be set in the file.
func pluginKeys() []key {
	return []key{
		{"plugins.dir", "", "", "Directory of third-party plugins, named trunkline-plugin-<kind>-<name>. " +
			"A plugin starts only if plugins.<kind>.<name>.sha256 matches its file. It receives plugins.<kind>.<name>.config. " +
			"A plugin that trunkline plugin install has put into the data directory needs neither this option nor sha256.",
			parsed("a directory or empty", func(c *Config, s string) error {
				c.Plugins.Dir = s
				if strings.ContainsRune(s, 0) {
					return errors.New("is not a directory name")
				}
				return nil
			})},
		{"plugins.breaker_crashes", 0, "", "Number of crashes within plugins.breaker_window after which a plugin stays stopped until it is reloaded. " +
			"With 0, the plugin is always restarted, with increasing backoff.",
			count(func(c *Config) *int { return &c.Plugins.BreakerCrashes }, 0, 1000)},
		{"plugins.breaker_window", "1m", "", "Time in which crashes are counted for plugins.breaker_crashes.",
			span(func(c *Config) *time.Duration { return &c.Plugins.BreakerWindow }, time.Second, 24*time.Hour)},
	}
}

// readPlugins reads the settings below plugins.<kind>. Only the plugin knows the keys of its own configuration, and
// their case matters.
func (r *fileReader) readPlugins(kind string, group *yaml.Node) {
	var named map[string]yaml.Node
	if err := group.Decode(&named); err != nil {
		r.faultAt(group.Line, "plugins.%s must be a mapping of plugins by name", kind)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(named)) {
		p, err := readPlugin(kind, name, named[name])
		if err != nil {
			r.faultAt(named[name].Line, "plugins.%s.%s: %v", kind, clipped(name), err)
			continue
		}
		if r.plugins[kind] == nil {
			r.plugins[kind] = map[string]Plugin{}
		}
		r.plugins[kind][name] = p
	}
}

func clipped(s string) string { return fmt.Sprintf("%.64s", s) }

func readPlugin(kind, name string, node yaml.Node) (Plugin, error) {
	var p Plugin
	if !pluginName().MatchString(name) {
		return p, errors.New("a plugin's name has 1 to 24 lowercase letters, digits, - and _, and begins with a letter or digit")
	}
	raw, err := yaml.Marshal(&node)
	if err != nil {
		return p, err
	}
	var said struct {
		SHA256         yaml.Node      `yaml:"sha256"`
		Config         map[string]any `yaml:"config"`
		ConfigFile     string         `yaml:"config_file"`
		ConfigVariable string         `yaml:"config_variable"`
	}
	dec := yaml.NewDecoder(bytes.NewReader(raw))
	dec.KnownFields(true)
	if err := dec.Decode(&said); err != nil && !errors.Is(err, io.EOF) {
		return p, errors.New("it accepts only sha256 (a string or a list of strings), config (a mapping), config_file and config_variable")
	}
	hasConfig := said.Config != nil || said.ConfigFile != "" || said.ConfigVariable != ""
	if isInstalled := said.SHA256.IsZero() && hasConfig && IsInstallable(kind); !isInstalled {
		if p.SHA256, err = readPins(said.SHA256); err != nil {
			return p, err
		}
	}
	if said.ConfigFile != "" {
		text, err := smallfile.Read(said.ConfigFile)
		if err != nil {
			return p, fmt.Errorf("config_file: %w", err)
		}
		if yaml.Unmarshal(text, &said.Config) != nil { // its error may repeat a secret
			return p, fmt.Errorf("config_file %s is not a mapping in YAML or JSON", said.ConfigFile)
		}
	}
	if said.ConfigVariable != "" {
		text := os.Getenv(said.ConfigVariable)
		if text == "" || yaml.Unmarshal([]byte(text), &said.Config) != nil {
			return p, errors.New("config_variable must name an environment variable with a mapping in YAML or JSON")
		}
	}
	if said.Config != nil {
		if p.Config, err = json.Marshal(said.Config); err != nil {
			return p, fmt.Errorf("config cannot be handed over as JSON: %w", err)
		}
	}
	return p, nil
}

// PluginConfig returns a JSON object in the form that the same configuration has after it was read from a file, so that
// both have one digest.
func PluginConfig(text string) (json.RawMessage, error) {
	var object map[string]any
	if yaml.Unmarshal([]byte(text), &object) != nil || object == nil { // its error may repeat a secret
		return nil, errors.New("it is not a JSON object")
	}
	return json.Marshal(object)
}

// readPins reads one hash or several: while an executable is being exchanged, the old and the new one are right.
func readPins(node yaml.Node) ([]string, error) {
	if node.IsZero() {
		return nil, errors.New("sha256 is missing; trunkline plugin verify FILE shows what to write")
	}
	var pins []string
	if node.Kind == yaml.ScalarNode {
		pins = []string{node.Value}
	} else if err := node.Decode(&pins); err != nil || len(pins) == 0 {
		return nil, errors.New("sha256 is neither a text nor a list of texts")
	}
	for _, pin := range pins {
		if !sha256Text().MatchString(pin) {
			return nil, fmt.Errorf("sha256 %s is not 64 hexadecimal digits; trunkline plugin verify FILE shows what to write", clipped(pin))
		}
	}
	return pins, nil
}

// applyPlugins copies the settings of named plugins to c.
func (l *loader) applyPlugins(c *Config) {
	if len(l.plugins) == 0 {
		return
	}
	c.Plugins.Named = l.plugins
	if c.Plugins.HasHashes() && c.Plugins.Dir == "" {
		l.fault("third-party plugins are configured, but plugins.dir is not set")
	}
}

// Reread returns the plugins as the configuration file names them now; everything else of them is as it was. The error
// is an *Error with every fault of the file.
func (c Config) Reread() (Plugins, error) {
	p := c.Plugins
	if c.File == "" {
		return p, nil
	}
	l := newLoader()
	l.readFile(c.File)
	p.Named = l.plugins
	if p.HasHashes() && p.Dir == "" {
		l.fault("third-party plugins are configured, but plugins.dir was not set when the server was started")
	}
	if len(l.faults) > 0 {
		return Plugins{}, &Error{Faults: l.faults}
	}
	return p, nil
}
