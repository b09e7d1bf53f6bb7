//go:build linux || darwin

package program

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/plugins/sdk/plugintest"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/installed"
)

// installPlugin is trunkline-server plugin install.
func installPlugin(args []string, stdout, stderr io.Writer) int {
	f, ok := parsePlugin("install", args, stderr)
	if !ok {
		return exitUsage
	}
	kind, name := namedBy(f.file)
	f.kind, f.name = cmp.Or(f.kind, kind), cmp.Or(f.name, name)
	isInData := f.dir == "" && f.target == ""
	why := ""
	switch {
	case f.kind == "" || f.name == "":
		why = f.file + " does not say kind and name; add --kind and --name"
	case !pluginName().MatchString(f.name):
		why = fmt.Sprintf("%q: a plugin's name has 1 to 24 lowercase letters, digits, - and _, and begins with a letter or digit", f.name)
	case isInData && !config.IsInstallable(f.kind):
		why = "only partitioners and storage plugins go into the data directory; " +
			"name the server's configuration file with --write-config, or its plugins.dir with --dir"
	case f.config != "" && !json.Valid([]byte(f.config)):
		why = "--config is not valid JSON"
	}
	if why != "" {
		return f.fail(exitUsage, "%s", why)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if isInData {
		return f.installInData(ctx, stdout)
	}
	done, err := f.install(ctx)
	if errors.Is(err, plugintest.ErrKind) {
		return f.fail(exitUsage, "%v", err)
	}
	if err != nil {
		return f.fail(exitFailed, "%v; nothing was installed", err)
	}
	next := fmt.Sprintf("trunkline plugin reload %s/%s", f.kind, errcode.Quote(f.name))
	isNewAuth := f.kind == sdk.KindAuth && done.Replaces == "" && len(f.pinned.SHA256) == 0
	if isNewAuth {
		next = "set auth.plugin to " + f.name + ", and restart the server"
	}
	if f.target != "" && !f.json {
		done.warn(stderr)
		switch {
		case isNewAuth:
		case f.addsDir:
			next = "restart the server, which reads plugins.dir only at its start"
		default:
			next = "run " + next + ", in a cluster with --all"
		}
		_, _ = fmt.Fprintf(stderr, "%s/%s %s is installed, and entered in %s; now %s\n", f.kind, f.name, done.Version, f.target, next)
		return exitOK
	}
	done.print(stdout, stderr, f.json)
	if !f.json {
		_, _ = fmt.Fprintf(stderr, "%s/%s %s is installed; write these lines into the configuration (--write-config YAML does that), "+
			"then %s\n", f.kind, f.name, done.Version, next)
	}
	return exitOK
}

// pluginName matches the plugin names that the configuration accepts. They are also safe in file names.
func pluginName() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,23}$`) }

// errUnfit means that a file is not the plugin that was named, or no plugin at all.
var errUnfit = errors.New("it does not start as this plugin")

// install copies the file into the plugin directory under a temporary name, checks and starts this copy as the server
// would, and then renames it. So the installed file is the checked one, and the name always has either the old or the
// new file.
//
// The command does not ask the server for its plugin directory, because the server may run on another machine.
func (f *pluginFlags) install(ctx context.Context) (done looked, err error) {
	if f.target != "" {
		if err := f.readTarget(); err != nil {
			return done, fmt.Errorf("--write-config: %w", err)
		}
	}
	dir, err := filepath.Abs(f.dir)
	if err != nil {
		return done, err
	}
	path := filepath.Join(dir, host.ExecutableName(f.kind, f.name))
	copied, err := copyFileInto(dir, f.file)
	if err != nil {
		return done, err
	}
	defer func() { _ = os.Remove(copied) }() // it is gone where it got its name
	done, err = f.examine(ctx, copied)
	if err != nil {
		return done, err
	}
	done.Path = path
	old, err := lookAt(path)
	switch {
	case err == nil && old.SHA256 != done.SHA256:
		done.Replaces = old.SHA256
	case err != nil && !errors.Is(err, host.ErrNoExecutable):
		return done, err // it would take the place of something that no plugin can be
	}
	if f.target != "" {
		if err := f.pin(done); err != nil {
			return done, err
		}
	}
	if err := os.Rename(copied, path); err != nil {
		return done, err
	}
	return done, syncDir(dir)
}

// examine checks and starts the copy of a plugin.
func (f *pluginFlags) examine(ctx context.Context, copied string) (looked, error) {
	found, err := lookAt(copied)
	if err != nil {
		return found, err
	}
	found.Kind = f.kind
	found.Name = f.name
	found.Version, err = f.tryStart(ctx, copied)
	if found.Interpreter != "" && errors.Is(err, errUnfit) {
		err = fmt.Errorf("%w; a plugin is one file, and the files beside it are not installed", err)
	}
	return found, err
}

// copyFileInto is copyInto for a path.
func copyFileInto(dir, file string) (path string, err error) {
	from, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer func() { _ = from.Close() }() // only read
	return copyInto(dir, from)
}

// copyInto makes a durable copy of a file in dir, which only its owner may change.
func copyInto(dir string, from *os.File) (path string, err error) {
	if info, err := from.Stat(); err == nil && !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file", from.Name())
	}
	to, err := os.CreateTemp(dir, installed.CopyPrefix+"*")
	if err != nil {
		return "", err
	}
	_, err = io.Copy(to, from)
	if err = errors.Join(err, to.Chmod(0o755), to.Sync(), to.Close()); err != nil {
		return "", errors.Join(err, os.Remove(to.Name()))
	}
	return to.Name(), nil
}

// tryStart starts the executable as the server will, and returns its version.
func (f *pluginFlags) tryStart(ctx context.Context, path string) (version string, err error) {
	o := plugintest.Options{Kind: f.kind, Name: f.name, File: path, Config: f.trialConfig, Only: true, Started: func(v string) { version = v }}
	results, err := plugintest.Run(ctx, o)
	if err != nil {
		return "", err
	}
	for _, r := range results {
		if len(r.Failures) > 0 {
			return "", fmt.Errorf("%w: %s", errUnfit, strings.Join(r.Failures, "; "))
		}
	}
	return version, nil
}

// syncDir makes renames in a directory durable.
func syncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
