package config

import (
	"fmt"
	"slices"
	"strings"
)

// reloadable lists the keys that a running server takes over when it is sent HUP. All others need a restart.
func reloadable() []string {
	all := []string{
		"http_profiles", "tls.cert_file", "tls.key_file", "tls.ca_file", "cluster.ca_file",
		"cluster.balance", "cluster.replace_after", "cluster.move_rate", "cluster.avoid_slow_disk", "cleaner.memory", "cleaner.rate",
		"topics.auto_create", "topics.auto_create_max", "topics.defaults.partitions",
		"limits.connections", "limits.subscriptions", "limits.pending", "limits.pending_total", "limits.write_deadline", "limits.transaction_timeout",
		"limits.lame_duck_grace", "limits.lame_duck_spread", bridgesKey, mirrorsKey, "log.level", "auth.anonymous_user", "auth.timeout",
		"auth.session_max", insecureKey,
	}
	for _, k := range topicDefaultKeys() {
		all = append(all, k.name)
	}
	return all
}

// Source is where a configuration came from: it can be read again.
type Source struct {
	args, env []string
	said      map[string]string // every key's value, as it was written
}

// Change is a key whose value has changed. Secret values are hidden.
type Change struct {
	Key, Old, New string
	Restart       bool // a running server cannot take it over
}

// Reading is a configuration that was read again.
type Reading struct {
	Config  Config
	Changes []Change // in the order of the keys
	said    map[string]string
}

// Open reads args, the command line without the program's name, env, as os.Environ gives it, and the file that they name.
// The Source reads the same again. The error is ErrHelp or an *Error.
func Open(args, env []string) (Config, *Source, error) {
	c, l, err := loadAll(args, env)
	if err != nil {
		return c, nil, err
	}
	return c, &Source{args: args, env: env, said: l.said()}, nil
}

// Read reads the configuration again and lists the differences from the last accepted one. The error is an *Error with
// every fault; the caller then changes nothing.
//
// A reload applies everything or nothing, even if only one key needs a restart. Otherwise the server would differ from
// its file.
func (s *Source) Read() (Reading, error) {
	c, l, err := loadAll(s.args, s.env)
	if err != nil {
		return Reading{}, err
	}
	r := Reading{Config: c, said: l.said()}
	for _, k := range l.keys {
		old, now := s.said[k.name], r.said[k.name]
		if old != now {
			turnsTLS := k.name == "tls.cert_file" && (old == "" || now == "")
			r.Changes = append(r.Changes, Change{k.name, k.shown(old), k.shown(now), turnsTLS || !slices.Contains(reloadable(), k.name)})
		}
	}
	return r, nil
}

// Accept makes r the reading with which later ones are compared.
func (s *Source) Accept(r Reading) { s.said = r.said }

// said returns every key's value as it was written, or its default.
func (l *loader) said() map[string]string {
	all := make(map[string]string, len(l.keys))
	for _, k := range l.keys {
		all[k.name] = fmt.Sprint(l.values.Get(k.name))
	}
	return all
}

// hidden replaces secret values.
const hidden = "(hidden)"

// shown is a value as it may be printed and logged.
func (k *key) shown(value string) string {
	hasLogin := k.name == schemasURLKey && strings.Contains(value, "@")
	if hasLogin || slices.Contains(secretKeys(), k.name) && value != "" || isEntryList(k.name) && value != "[]" {
		return hidden
	}
	return value
}
