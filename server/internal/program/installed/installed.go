// Package installed keeps the plugins that trunkline plugin install has put into a data directory. The server only reads them.
//
// The folder has the programs, each under a name with its hash, and one list with the hashes that may run. Replacing the list is
// the only step that changes a version, so a crash leaves either the old or the new version.
package installed

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/host"
)

// listFormat is the version of the list's file.
const listFormat = 1

// CopyPrefix begins the name of a program that is still being copied or checked.
const CopyPrefix = ".install-"

// Folder returns the folder of the installed plugins in a data directory.
func Folder(data string) string { return filepath.Join(data, "installed") }

func listPath(data string) string { return filepath.Join(Folder(data), "plugins.json") }

// Version is one program of a plugin.
type Version struct {
	SHA256  string `json:"sha256"`
	Version string `json:"version"`
}

// Plugin is an installed plugin.
type Plugin struct {
	Kind     string  `json:"kind"`
	Name     string  `json:"name"`
	Current  Version `json:"current"`
	Previous Version `json:"previous,omitzero"` // zero: there is nothing to roll back to
	// Config applies to both versions, unless the broker's file has one. It may hold secrets.
	Config json.RawMessage `json:"config,omitempty"`
}

// Path returns the path of a version's program.
func (p *Plugin) Path(data string, v Version) string {
	return filepath.Join(Folder(data), fmt.Sprintf("%s.%.16s", host.ExecutableName(p.Kind, p.Name), v.SHA256))
}

// List has the installed plugins in the order of their last installations. Its methods do not change it.
type List []Plugin

type listFile struct {
	Format  int  `json:"format"`
	Plugins List `json:"plugins"`
}

// Read returns the plugins in a data directory, which need not exist.
func Read(data string) (List, error) {
	text, err := os.ReadFile(listPath(data))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var stored listFile
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if err == nil && stored.Format != listFormat {
		err = fmt.Errorf("it has format %d", stored.Format)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", listPath(data), err)
	}
	return stored.Plugins, nil
}

// Write replaces the list in a data directory durably. Only the owner may read it.
func (l List) Write(data string) error {
	text, err := json.Marshal(listFile{listFormat, l})
	if err != nil {
		return err
	}
	path := listPath(data)
	return vfs.ReplaceFile(vfs.OS(), path, text, vfs.ReplaceOptions{Mode: vfs.Private, SyncDirs: 2, Incomplete: path + vfs.NewSuffix})
}

// Prune deletes the programs in a data directory that the list does not name.
func (l List) Prune(data string) error {
	entries, err := os.ReadDir(Folder(data))
	for _, e := range entries {
		path := filepath.Join(Folder(data), e.Name())
		isNamed := func(p Plugin) bool { return p.Path(data, p.Current) == path || p.Path(data, p.Previous) == path }
		isProgram := strings.HasPrefix(e.Name(), host.ExecutablePrefix) || strings.HasPrefix(e.Name(), CopyPrefix)
		if isProgram && !slices.ContainsFunc(l, isNamed) {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

// Find returns a plugin, and whether it is installed.
func (l List) Find(kind, name string) (Plugin, bool) {
	if i := l.index(kind, name); i >= 0 {
		return l[i], true
	}
	return Plugin{Kind: kind, Name: name}, false
}

func (l List) index(kind, name string) int {
	return slices.IndexFunc(l, func(p Plugin) bool { return p.Kind == kind && p.Name == name })
}

// Install returns the list with a new version of a plugin. Installing the current version again keeps the previous one.
func (l List) Install(kind, name string, v Version, config json.RawMessage) List {
	p, _ := l.Find(kind, name)
	if v.SHA256 != p.Current.SHA256 {
		p.Previous = p.Current
	}
	p.Current = v
	p.Config = config
	others := slices.DeleteFunc(slices.Clone(l), func(other Plugin) bool { return other.Kind == kind && other.Name == name })
	return append(others, p)
}

// RollBack returns the list with the version before a plugin's last installation. It returns false if there is none.
func (l List) RollBack(kind, name string) (List, bool) {
	i := l.index(kind, name)
	if i < 0 || l[i].Previous.SHA256 == "" {
		return l, false
	}
	next := slices.Clone(l)
	next[i] = Plugin{Kind: kind, Name: name, Current: l[i].Previous, Config: l[i].Config}
	return next, true
}
