// Command notices writes the licences of the modules that programs link. It reads the output of go list -deps -json for them.
// Equal input gives equal bytes.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const preface = `Third-party notices

The Trunkline programs that come with this file contain the Go modules below, without changes. The source code of each
is available at the address that its name gives, and with "go mod download NAME@VERSION".

They also contain Go's runtime and standard library (https://go.dev), under the same licence as golang.org/x/sys.

The container image has Mozilla's list of CA certificates, from golang.org/x/crypto/x509roots/fallback. That list is
under the Mozilla Public License 2.0 (https://mozilla.org/MPL/2.0/).
`

func main() {
	if err := run(os.Stdin, os.Stdout); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "notices:", err)
		os.Exit(1)
	}
}

// linkedPackage has the field names of go list.
type linkedPackage struct {
	Dir        string
	ImportPath string
	Module     *module // nil in the standard library
}

type module struct {
	Path, Version string
	Main          bool
}

func run(in io.Reader, out io.Writer) error {
	files := make(map[string]string) // by their headings
	for packages := json.NewDecoder(in); packages.More(); {
		var p linkedPackage
		if err := packages.Decode(&p); err != nil {
			return err
		}
		if p.Module == nil || p.Module.Main {
			continue
		}
		found, err := p.notices()
		if err != nil {
			return err
		}
		maps.Copy(files, found)
	}
	if len(files) == 0 {
		return errors.New("the input lists no modules")
	}
	text := []byte(preface)
	rule := strings.Repeat("=", 80)
	for _, heading := range slices.Sorted(maps.Keys(files)) {
		content, err := os.ReadFile(files[heading])
		if err != nil {
			return err
		}
		text = fmt.Appendf(text, "\n%s\n%s\n%[1]s\n\n%[3]s", rule, heading, content)
	}
	_, err := out.Write(text)
	return err
}

var noticeName = regexp.MustCompile(`(?i)^(licen[cs]e|copying|copyright|notice|patents)`)

// notices returns the files of the package and of its parent folders in the module, by their headings.
func (p linkedPackage) notices() (map[string]string, error) {
	files := make(map[string]string)
	dir := p.Dir
	for folder := filepath.Join(".", strings.TrimPrefix(p.ImportPath, p.Module.Path)); ; folder = filepath.Dir(folder) {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			if name := entry.Name(); noticeName.MatchString(name) && !entry.IsDir() && filepath.Ext(name) != ".go" {
				heading := fmt.Sprintf("%s %s: %s", p.Module.Path, p.Module.Version, filepath.Join(folder, name))
				files[heading] = filepath.Join(dir, name)
			}
		}
		if folder == "." {
			break
		}
		dir = filepath.Dir(dir)
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("%s has no licence file", p.ImportPath)
	}
	return files, nil
}
