package config

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// home is the user's home directory; empty: it is not known.
type home string

// path replaces a leading ~/ as a shell does. Files and units are read by no shell, and neither is --data=~/x.
func (h home) path(name, path string, fault func(format string, args ...any)) string {
	rest, ok := strings.CutPrefix(path, "~")
	switch {
	case !ok || rest != "" && rest[0] != filepath.Separator:
		return path
	case h == "":
		fault("%s: %s begins with the home directory, and HOME is not set; write the whole path", name, path)
		return path
	}
	return filepath.Join(string(h), rest)
}

// applyData expands the path of the data directory. It refuses to start if an earlier release has stored data under
// another reading of the path: with its "~", with a CR at its end, or as the number that YAML makes of 010.
func (l *loader) applyData(c *Config) {
	readings := []string{c.Data, c.Data + "\r"}
	if number, err := strconv.ParseInt(strings.ReplaceAll(c.Data, "_", ""), 0, 64); err == nil {
		readings = append(readings, strconv.FormatInt(number, 10))
	}
	c.Data = l.home.path("data", c.Data, l.fault)
	for _, literal := range readings {
		if filepath.Clean(literal) == filepath.Clean(c.Data) {
			continue
		}
		if _, err := os.Stat(filepath.Join(literal, "meta.properties")); err == nil {
			l.fault("data%s stands for %s, but there is data in a directory whose name is literally %q; move it to %s, or name it with ./ in front",
				l.from("data"), c.Data, literal, c.Data)
		}
	}
	if why := unexpanded(c.Data); why != "" {
		if _, err := os.Stat(filepath.Join(c.Data, "meta.properties")); err != nil { // else it was meant, or is in use since
			l.fault("data%s: %q %s; write the whole path, or ./ in front if the directory has that name", l.from("data"), c.Data, why)
		}
	}
}

// unexpanded returns why a path is probably a mistake, or "". Such a path contains something that a shell, systemd or a
// browser would have replaced.
func unexpanded(path string) string {
	if path == "" {
		return ""
	}
	switch first := path[0]; {
	case first == '"', first == '\'':
		return "begins with a quotation mark, which is taken as a part of the name"
	case first == '~' && path != "~" && !strings.HasPrefix(path, "~/"): // home.path has a fault for these
		return "begins with ~, which stands for your own home directory only in ~/"
	case first == '$', first == '%':
		return "begins with a variable, which is not replaced here"
	case first == ' ', first == '\t':
		return "begins with a space, which is taken as a part of the name"
	case strings.HasPrefix(path, "file:"):
		return "is a URL, not a path"
	}
	return ""
}

// lookup returns the last value of an environment variable.
func lookup(env []string, name string) (value string) {
	for _, entry := range env {
		if v, ok := strings.CutPrefix(entry, name+"="); ok {
			value = withoutCR(v)
		}
	}
	return value
}

// DataDir returns the data directory of a server that is started without flags in an environment.
func DataDir(env []string) (string, error) {
	l := newLoader()
	l.home = home(lookup(env, "HOME"))
	for _, k := range l.keys {
		l.values.SetDefault(k.name, k.def)
	}
	if file := l.home.path("config", findFile(env), l.fault); file != "" {
		l.readFile(file)
	}
	l.readEnv(env)
	dir := l.home.path("data", l.values.GetString("data"), l.fault)
	if len(l.faults) > 0 {
		return "", errors.New(strings.Join(l.faults, "; "))
	}
	return dir, nil
}
