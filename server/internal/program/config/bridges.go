package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/trunkline-mq/trunkline/internal/config/configlist"
	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// These are the only keys whose values are lists of groups.
const (
	bridgesKey = "bridges"
	mirrorsKey = "mirrors"
	oidcKey    = "auth.oidc"
)

func isEntryList(name string) bool {
	return name == bridgesKey || name == mirrorsKey || name == oidcKey
}

// Links are the processes that copy data from or to other systems.
type Links struct {
	Bridges []bridge.Config
	Mirrors []bridge.Mirror
}

func linkKeys() []key {
	return []key{
		{bridgesKey, []any{}, "",
			"Bridges to NATS servers. Each bridge copies streams and subjects into topics, and topics to subjects. See docs/guides/bridges.md.", bridges()},
		{mirrorsKey, []any{}, "", "Mirrors of Kafka, JetStream or Trunkline clusters. " +
			"Each mirror keeps read-only copies with the same offsets. See docs/reference/mirrors.md.", mirrors()},
	}
}

func bridges() kind {
	return entryList("docs/guides/bridges.md", bridge.Parse, func(c *Config) *[]bridge.Config { return &c.Bridges })
}

func mirrors() kind {
	return entryList("docs/reference/mirrors.md", bridge.ParseMirrors, func(c *Config) *[]bridge.Mirror { return &c.Mirrors })
}

// entryList reads a list. A text, as in the environment, contains the list in YAML.
func entryList[T any](page string, parse func(any) ([]T, error), field func(*Config) *[]T) kind {
	return kind{"a list; the page " + page + " has an example", func(c *Config, value any) error {
		if text, ok := value.(string); ok {
			value = []any{}
			if err := yaml.Unmarshal([]byte(text), &value); err != nil {
				return errors.New("is not valid YAML")
			}
		}
		if hasHidden(value) {
			return fmt.Errorf("contain %s, which stands for a value that config show does not print; write the value itself", hidden)
		}
		all, err := parse(value)
		if len(all) > 0 {
			*field(c) = all
		}
		return err
	}}
}

// warnOfBridgeFiles reports unusable files with logins. They are no fault, because a bridge waits for them.
func (l *loader) warnOfBridgeFiles(c *Config) {
	all := slices.Clone(c.Bridges)
	for _, m := range c.Mirrors {
		all = append(all, m.Connection())
	}
	for _, b := range all {
		err := b.CheckFiles()
		for _, f := range []struct{ key, path string }{{"password_file", b.PasswordFile}, {"token_file", b.TokenFile}, {"server_file", b.ServerFile}} {
			if err == nil && f.path != "" {
				_, err = secretfile.Read(f.key, f.path, secretfile.LineBytesMax)
			}
		}
		if err != nil {
			l.warnings = append(l.warnings, fmt.Sprintf("bridge %s cannot connect: %v", b.Name, err))
		}
	}
}

// locateEntryFault moves the origin of a list to the line that a fault is about, if the list comes from the file.
func (l *loader) locateEntryFault(key string, err error) {
	var fault *configlist.PathError
	if !errors.As(err, &fault) || !l.inFile[key] {
		return
	}
	origin, n := l.origin[key], l.links[key]
	for _, step := range fault.Path {
		var name *yaml.Node
		if name, n = child(resolved(n), step); n == nil {
			return
		}
		l.origin[key] = origin[:strings.LastIndexByte(origin, ':')+1] + strconv.Itoa(name.Line)
	}
}

// child returns a key of a mapping and its value, or twice an item of a list, counted from 1. It returns nil if there is none.
func child(n *yaml.Node, step string) (name, value *yaml.Node) {
	for i, one := range n.Content {
		switch {
		case n.Kind == yaml.SequenceNode && strconv.Itoa(i+1) == step:
			return one, one
		case n.Kind == yaml.MappingNode && i%2 == 0 && strings.EqualFold(one.Value, step):
			return one, n.Content[i+1]
		}
	}
	return nil, nil
}

// secrets are the keys of a bridge that are not printed.
func secrets() []string { return []string{"password", "token", "nkey_text", "creds_text", "key_text"} }

// withoutSecrets returns a copy of the value of bridges that can be printed.
func withoutSecrets(value any) any {
	switch v := value.(type) {
	case []any:
		all := make([]any, len(v))
		for i := range v {
			all[i] = withoutSecrets(v[i])
		}
		return all
	case map[string]any:
		group := maps.Clone(v)
		for key, one := range v {
			text, isText := one.(string)
			switch {
			case slices.Contains(secrets(), strings.ToLower(key)), isText && bridge.IsFileContent(text):
				group[key] = hidden
			case (strings.EqualFold(key, "nats") || strings.EqualFold(key, "server")) && isText && bridge.Redacted(text) != text:
				group[key] = hidden
			default:
				group[key] = withoutSecrets(one)
			}
		}
		return group
	}
	return value
}

func hasHidden(value any) bool {
	switch v := value.(type) {
	case []any:
		return slices.ContainsFunc(v, hasHidden)
	case map[string]any:
		for _, one := range v {
			if one == hidden || hasHidden(one) {
				return true
			}
		}
	}
	return false
}
