// Package skeleton creates a new plugin: a Go module that compiles and passes the conformance tests of its kind. Its
// code is an example from plugins/sdk/examples with another name. Some kinds can also be one file in Python, which is
// KIND.py with another name.
//
// The package writes files and runs nothing. A store is of the kind that receives batches.
package skeleton

import (
	"cmp"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/dirent"
	"github.com/trunkline-mq/trunkline/plugins/sdk/examples"
)

var (
	//go:embed go.mod.txt
	goMod string
	//go:embed README.md.txt
	readme string
)

// exampleOf names the example that a new plugin of each kind starts from.
var exampleOf = map[string]string{"auth": "apikey", "metadata": "journal", "objects": "flat", "partitioner": "prefix", "storage": "onefile"}

// Kinds are the kinds of plugins there is a skeleton for.
func Kinds() []string { return slices.Sorted(maps.Keys(exampleOf)) }

// Errors for an invalid request.
var (
	// ErrKind is the error for a kind without a skeleton.
	ErrKind = errors.New("there is a skeleton of a partitioner, of storage, of metadata, of objects and of auth")
	// ErrName is the error for a name that a plugin cannot have.
	ErrName = errors.New("a plugin's name has 1 to 24 lowercase letters, digits, - and _, and begins with a letter or digit")
	// ErrNotEmpty is the error for a directory that has files in it.
	ErrNotEmpty = errors.New("the directory is not empty; name a new one with --dir")
	// ErrLang is the error for a language that has no skeleton of the kind.
	ErrLang = errors.New("there are skeletons in go, and of a partitioner, of objects and of auth in python")
	// ErrCheckout is the error for a checkout that would have no effect.
	ErrCheckout = errors.New("only a plugin in Go is built against a checkout; leave out --checkout")
	// ErrExists is the error for a script whose file exists.
	ErrExists = errors.New("it exists already; choose another name, or another directory with --dir")
)

// name matches the names that the server's configuration accepts.
func name() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,23}$`) }

// Plugin describes the plugin to create.
type Plugin struct {
	Kind, Name  string
	Checkout    string // of Trunkline, absolute; empty: Go downloads the module
	Version     string // required version of Trunkline's module; if empty, the first build selects the latest version
	Lang        string // empty: Go
	Interpreter string // for the first line of a script; empty: DefaultInterpreter
}

// Command returns the name that the plugin's executable must have.
func (p *Plugin) Command() string { return "trunkline-plugin-" + p.Kind + "-" + p.Name }

// Check returns ErrKind, ErrName, ErrLang or ErrCheckout for an invalid request.
func (p *Plugin) Check() error {
	switch {
	case !slices.Contains(Kinds(), p.Kind):
		return fmt.Errorf("%w, not of %q", ErrKind, p.Kind)
	case !name().MatchString(p.Name):
		return fmt.Errorf("%q: %w", p.Name, ErrName)
	case !slices.Contains(Langs(), cmp.Or(p.Lang, Go)), p.Lang == Python && scriptOf[p.Kind] == "":
		return fmt.Errorf("%w, but none of %s in %q; plugins/AUTHORING.md explains other languages", ErrLang, p.Kind, p.Lang)
	case p.Lang == Python && p.Checkout != "":
		return ErrCheckout
	}
	return nil
}

// Write writes the plugin into dir, and returns the names of the files. It makes dir if that is missing. For a Go module,
// dir must be empty.
func (p *Plugin) Write(dir string) ([]string, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	if p.Lang == Python {
		return p.writePython(dir)
	}
	entries, err := os.ReadDir(dir)
	entries = slices.DeleteFunc(entries, dirent.IsIncidental)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = os.MkdirAll(dir, 0o755)
	case err == nil && len(entries) > 0:
		err = fmt.Errorf("%s: %w", dir, ErrNotEmpty)
	}
	if err != nil {
		return nil, err
	}
	files, err := p.files()
	if err != nil {
		return nil, err
	}
	var written []string
	for _, f := range files {
		if err := os.WriteFile(filepath.Join(dir, f.name), []byte(f.text), 0o644); err != nil {
			return nil, err
		}
		written = append(written, f.name)
	}
	return written, nil
}

type file struct{ name, text string }

// files returns the files of the module. An example has its name in two places: the name of the command, and a constant.
func (p *Plugin) files() ([]file, error) {
	example := exampleOf[p.Kind]
	command := "trunkline-plugin-" + p.Kind + "-"
	rename := strings.NewReplacer(command+example, command+p.Name, "= "+strconv.Quote(example), "= "+strconv.Quote(p.Name))
	code, err := fs.Glob(examples.Source, example+"/*.go")
	if err != nil {
		return nil, err
	}
	files := []file{{"go.mod", p.fill(goMod)}, {"README.md", p.fill(readme)}}
	for _, name := range code {
		text, err := fs.ReadFile(examples.Source, name)
		if err != nil {
			return nil, err
		}
		files = append(files, file{path.Base(name), rename.Replace(string(text))})
	}
	return files, nil
}

// fill puts the plugin's own words into a text.
func (p *Plugin) fill(text string) string {
	const module = "github.com/trunkline-mq/trunkline"
	require := ""
	if p.Version != "" || p.Checkout != "" {
		require = fmt.Sprintf("\nrequire %s %s\n", module, cmp.Or(p.Version, "v0.0.0"))
	}
	if p.Checkout != "" {
		require += fmt.Sprintf("\nreplace %s => %s\n", module, modPath(p.Checkout))
	}
	return strings.NewReplacer("@KIND@", p.Kind, "@NAME@", p.Name, "@REQUIRE@\n", require, "@USE@", p.use()).Replace(text)
}

// use says how to use the plugin after its installation.
func (p *Plugin) use() string {
	if p.Kind == "auth" {
		return fmt.Sprintf("A server whose `auth.plugin` is `%[1]s` calls it for logins. Add users with `--identity %[1]s:sub=SUBJECT`.", p.Name)
	}
	if p.Kind == "objects" {
		return fmt.Sprintf("A server whose `tier.url` is `plugin://%s` keeps the old records of tiered topics there.", p.Name)
	}
	if p.Kind == "metadata" {
		return fmt.Sprintf("A server whose configuration says `metadata: %s` keeps its topics there. Choose it before there are any: none are carried over.",
			p.Name)
	}
	return fmt.Sprintf("Without `--dir`, the command installs it in the data directory, and reloads the server there.\n"+
		"To use it, create a topic with `%s=%s`.", p.Kind, p.Name)
}

// modPath is a path as go.mod takes it.
func modPath(p string) string {
	if strings.ContainsAny(p, " \t\"'`(),") {
		return fmt.Sprintf("%q", p)
	}
	return p
}
