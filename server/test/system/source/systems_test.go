package source

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// listed is a package as go list describes it.
type listed struct {
	Dir, ImportPath string
	GoFiles         []string
	ImportMap       map[string]string
}

// The test type-checks both programs and their dependencies for each system, which takes seconds, whereas an uncached
// build takes minutes. On these systems the server only reports that it needs Linux.
func TestProgramsCompileForEverySystem(t *testing.T) {
	t.Parallel()
	for _, target := range []string{"darwin/amd64", "darwin/arm64", "windows/amd64", "windows/arm64"} {
		t.Run(target, func(t *testing.T) {
			system, arch, _ := strings.Cut(target, "/")
			list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-json=Dir,ImportPath,GoFiles,ImportMap",
				"github.com/trunkline-mq/trunkline/clients/trunkline", "github.com/trunkline-mq/trunkline/server/trunkline-server")
			list.Env = append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0")
			out, err := list.Output()
			if err != nil {
				t.Fatal(err)
			}
			checkTypes(t, out, arch)
		})
	}
}

// checkTypes checks packages, each of which comes behind those that it imports.
func checkTypes(t *testing.T, list []byte, arch string) {
	t.Helper()
	done := map[string]*types.Package{"unsafe": types.Unsafe}
	files := token.NewFileSet()
	for d := json.NewDecoder(bytes.NewReader(list)); ; {
		var p listed
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatal(err)
		}
		if p.ImportPath == "unsafe" {
			continue
		}
		var parsed []*ast.File
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			parsed = append(parsed, f)
		}
		ours := strings.HasPrefix(p.ImportPath, "github.com/trunkline-mq/")
		config := types.Config{
			Importer: importer{done, p.ImportMap}, IgnoreFuncBodies: !ours, Sizes: types.SizesFor("gc", arch),
			Error: func(err error) {
				if ours {
					t.Error(err)
				}
			},
		}
		done[p.ImportPath], _ = config.Check(p.ImportPath, files, parsed, nil) // Error has reported it
	}
}

// importer finds packages that were checked.
type importer struct {
	done   map[string]*types.Package
	mapped map[string]string // import paths of vendored packages
}

func (i importer) Import(path string) (*types.Package, error) {
	if to, ok := i.mapped[path]; ok {
		path = to
	}
	if p := i.done[path]; p != nil {
		return p, nil
	}
	return nil, errors.New("not listed: " + path)
}
