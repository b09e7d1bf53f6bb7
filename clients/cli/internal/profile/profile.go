// Package profile stores servers under names that the user chooses. Each is a YAML file in
// $XDG_CONFIG_HOME/trunkline/context that only its owner can read. Without the variable, the directory is in ~/.config,
// or in %APPDATA% on Windows. The name of the selected one is stored next to them.
//
// The package never connects to a server.
package profile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

// ErrUnknown is the error for a context that does not exist.
var ErrUnknown = errors.New("no such context")

// ErrExists is the error for a name that is taken.
var ErrExists = errors.New("exists already")

// Context is a server under a name.
type Context struct {
	URL         string `yaml:"url" json:"url"`
	Description string `yaml:"description,omitempty" json:"description"`
	Login       `yaml:",inline"`
	Registry    Registry `yaml:"schema_registry,omitempty" json:"schema_registry,omitzero"`
}

// Registry is a schema registry with its own login, in which NKeyFile and TLSFirst are not used.
type Registry struct {
	URL   string `yaml:"url" json:"url"`
	Login `yaml:",inline"`
}

// Login has credentials and the settings of TLS.
type Login struct {
	User         string `yaml:"user,omitempty" json:"user,omitempty"`
	Password     string `yaml:"password,omitempty" json:"password,omitempty"`
	PasswordFile string `yaml:"password_file,omitempty" json:"password_file,omitempty"`
	Token        string `yaml:"token,omitempty" json:"token,omitempty"`
	TokenFile    string `yaml:"token_file,omitempty" json:"token_file,omitempty"`
	NKeyFile     string `yaml:"nkey_file,omitempty" json:"nkey_file,omitempty"`
	CAFile       string `yaml:"ca_file,omitempty" json:"ca_file,omitempty"`
	CertFile     string `yaml:"cert_file,omitempty" json:"cert_file,omitempty"`
	KeyFile      string `yaml:"key_file,omitempty" json:"key_file,omitempty"`
	TLSFirst     bool   `yaml:"tls_first,omitempty" json:"tls_first,omitempty"`
}

// Redacted returns the context with *** instead of each secret.
func (c Context) Redacted() Context {
	c.URL = trunkline.RedactURL(c.URL)
	c.Registry.URL = trunkline.RedactURL(c.Registry.URL)
	for _, secret := range []*string{&c.Password, &c.Token, &c.Registry.Password, &c.Registry.Token} {
		if *secret != "" {
			*secret = "***"
		}
	}
	return c
}

// String returns the fields that are set, one on each line and without secrets.
func (l Login) String() string {
	if l == (Login{}) {
		return ""
	}
	text, _ := yaml.Marshal(Context{Login: l}.Redacted().Login) // it has only strings and a boolean
	return strings.ReplaceAll(string(text), "'***'", "***")
}

// Store is the directory that holds the contexts.
type Store struct {
	dir string // with a directory context in it; made when something is written
}

// Open returns the store for the user whose environment env reads. No file has to exist.
func Open(env func(string) string) (Store, error) {
	dir := env("XDG_CONFIG_HOME")
	if dir == "" {
		home, windows := env("HOME"), env("APPDATA")
		switch {
		case home != "":
			dir = filepath.Join(home, ".config")
		case windows != "":
			dir = windows
		default:
			return Store{}, errors.New("neither XDG_CONFIG_HOME nor HOME says where contexts are kept; set one of them")
		}
	}
	return Store{filepath.Join(dir, "trunkline")}, nil
}

// CheckName returns an error for an invalid name.
func CheckName(name string) error {
	if !regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}$`).MatchString(name) {
		return fmt.Errorf("%q is not a valid context name; use letters, digits, _ . and -", name)
	}
	return nil
}

const suffix = ".yaml"

func (s Store) file(name string) string { return filepath.Join(s.dir, "context", name+suffix) }

func (s Store) selectedFile() string { return filepath.Join(s.dir, "selected") }

// Names lists the contexts in order.
func (s Store) Names() ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(s.dir, "context"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), suffix); ok && CheckName(name) == nil {
			names = append(names, name)
		}
	}
	return names, nil
}

// checkSpelling is CheckName, but also refuses a name under which a file system that ignores case finds another context.
func (s Store) checkSpelling(name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	if _, err := os.Lstat(s.file(name)); err != nil {
		return nil // the caller finds the same
	}
	names, err := s.Names()
	if err != nil || slices.Contains(names, name) {
		return err
	}
	return fmt.Errorf("%s differs only in case from another context, and this file system ignores case; trunkline context ls lists them", name)
}

// Get returns a context, or ErrUnknown.
func (s Store) Get(name string) (Context, error) {
	if err := s.checkSpelling(name); err != nil {
		return Context{}, err
	}
	text, err := smallfile.Read(s.file(name))
	if errors.Is(err, fs.ErrNotExist) {
		return Context{}, fmt.Errorf("%w: %s; trunkline context ls lists them", ErrUnknown, name)
	}
	if err != nil {
		return Context{}, err
	}
	var c Context
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(&c); err != nil {
		return Context{}, fmt.Errorf("context file %s cannot be read: %s; fix it, or make the context again", s.file(name), plain(err))
	}
	if c.URL == "" {
		return Context{}, fmt.Errorf("context file %s has no url; fix it, or make the context again", s.file(name))
	}
	if info, err := os.Stat(s.file(name)); err == nil && info.Mode()&0o077 != 0 && c != c.Redacted() && runtime.GOOS != "windows" {
		return Context{}, fmt.Errorf("context file %s has a secret, and other users have access to it; run chmod 600 on it", s.file(name))
	}
	return c, nil
}

// plain puts the parser's message on one line, and removes Go's type names and the values, which may be secrets.
func plain(err error) string {
	text := strings.TrimPrefix(strings.TrimPrefix(err.Error(), "yaml: "), "unmarshal errors:\n")
	text = regexp.MustCompile(` (in|into) (type )?\S*profile\.\w+|'[^ ]+' referenced| \x60.*\x60`).ReplaceAllString(text, "")
	return strings.Join(strings.Fields(text), " ")
}

// Add keeps a new context. ErrExists where the name is taken.
func (s Store) Add(name string, c Context) error {
	if err := s.checkSpelling(name); err != nil {
		return err
	}
	if _, err := os.Lstat(s.file(name)); err == nil {
		return fmt.Errorf("context %s %w; remove it first, or choose another name", name, ErrExists)
	}
	text, err := yaml.Marshal(c)
	if err != nil {
		return err
	}
	return WritePrivate(s.file(name), text)
}

// Remove deletes a context and reports whether it was selected. It returns ErrUnknown if the context does not exist.
func (s Store) Remove(name string) (selected bool, err error) {
	if err := s.checkSpelling(name); err != nil {
		return false, err
	}
	err = os.Remove(s.file(name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("%w: %s; trunkline context ls lists them", ErrUnknown, name)
	}
	if err != nil {
		return false, err
	}
	now, err := s.Selected()
	if err != nil || now != name {
		return false, err
	}
	return true, os.Remove(s.selectedFile())
}

// Select makes a context the default. It returns ErrUnknown if the context does not exist.
func (s Store) Select(name string) error {
	if _, err := s.Get(name); err != nil {
		return err
	}
	return WritePrivate(s.selectedFile(), []byte(name+"\n"))
}

// Selected returns the name of the selected context, or "".
func (s Store) Selected() (string, error) {
	text, err := smallfile.Read(s.selectedFile())
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(text)), err
}

// LoginDir returns the directory for the tokens of trunkline login.
func (s Store) LoginDir() string { return filepath.Join(s.dir, "login") }

// WritePrivate replaces a file as a whole. Only its owner can read the new file.
func WritePrivate(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*") // readable by its owner alone
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name())
	}
	return err
}
