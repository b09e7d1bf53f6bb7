//go:build linux || darwin

package program

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// readTarget reads the file of --write-config, and takes from it what the command line leaves out.
func (f *pluginFlags) readTarget() error {
	if f.config != "" && !strings.HasPrefix(strings.TrimSpace(f.config), "{") {
		return errors.New("--config is written into the file, so it must be a JSON object")
	}
	if isShipped(f.kind, f.name) {
		return fmt.Errorf("the server includes %s/%s, and would not start with another of that name; choose another name", f.kind, f.name)
	}
	plugins, err := config.ReadPlugins(f.target)
	if err != nil {
		return err
	}
	f.pinned, f.addsDir = plugins.Named[f.kind][f.name], plugins.Dir == ""
	switch {
	case !filepath.IsAbs(plugins.Dir): // empty, or relative to the server's working directory, which is unknown
		if f.dir == "" {
			return fmt.Errorf("%s has no absolute plugins.dir; name the plugin directory with --dir", f.target)
		}
	case f.dir == "":
		f.dir = plugins.Dir
	case !sameFile(f.dir, plugins.Dir):
		return fmt.Errorf("%s has plugins.dir %s, so the server would not find a plugin in %s; leave out --dir", f.target, plugins.Dir, f.dir)
	}
	return nil
}

func sameFile(a, b string) bool {
	one, errA := os.Stat(a)
	two, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(one, two)
}

// trialConfig returns the configuration for the trial start. Only a partitioner gets that of the server's file: another
// kind would open the backend that the server is using.
func (f *pluginFlags) trialConfig(dir, unique string) []byte {
	if f.config == "" && f.kind == sdk.KindPartitioner {
		return f.pinned.Config
	}
	return f.configure(dir, unique)
}

// isTrialConfig reports whether --config has a placeholder, so that it is only for the trial start.
func (f *pluginFlags) isTrialConfig() bool {
	return strings.Contains(f.config, "${CASE}") || strings.Contains(f.config, "${DATA}")
}

// pin enters a plugin into the file of --write-config. The hash of the replaced file stays if it was there, so the
// configuration fits before and after the exchange. Older hashes are removed.
func (f *pluginFlags) pin(l looked) error {
	pins := []string{l.SHA256}
	if slices.ContainsFunc(f.pinned.SHA256, func(pin string) bool { return strings.EqualFold(pin, l.Replaces) }) {
		pins = []string{l.Replaces, l.SHA256}
	}
	entry := config.Pin{Kind: l.Kind, Name: l.Name, Dir: filepath.Dir(l.Path), Plugin: config.Plugin{SHA256: pins, Config: []byte(f.config)}}
	if f.isTrialConfig() {
		entry.Config = nil
	}
	text, err := entry.Enter(f.target)
	if err == nil {
		err = replaceFile(f.target, text)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", f.target, err)
	}
	return nil
}

// replaceFile replaces the content of a file in one durable step, because a server may read it at any time. Owner,
// mode and symbolic links to the file stay.
func replaceFile(path string, text []byte) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	var old syscall.Stat_t
	if err := syscall.Stat(path, &old); err != nil {
		return err
	}
	to, err := os.CreateTemp(filepath.Dir(path), ".install-*")
	if err != nil {
		return err
	}
	_, err = to.Write(text)
	err = errors.Join(err, to.Chown(int(old.Uid), int(old.Gid)), to.Chmod(os.FileMode(old.Mode).Perm()), to.Sync(), to.Close())
	if err == nil {
		err = os.Rename(to.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(to.Name()))
	}
	return syncDir(filepath.Dir(path))
}
