package lint

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	ruleWidth = "a line of text has at most 120 columns"
	ruleCited = "a page that a comment cites exists"
)

// cited finds names of pages in comments.
var cited = regexp.MustCompile(`[A-Za-z][A-Za-z0-9_./-]*\.md\b`)

func TestPagesHaveShortLinesAndCitedPagesExist(t *testing.T) {
	pages := markdown(t)
	judge(t, []string{ruleWidth, ruleCited}, append(citations(tree(t), pages), prose(pages)...))
}

// ARCHITECTURE.md, CONTRIBUTING.md and the package comments may name a source file by a suffix of its path.
func TestSourceFilesOnThePagesExist(t *testing.T) {
	pages, files := markdown(t), tree(t)
	texts := map[string]string{"ARCHITECTURE.md": pages["server/ARCHITECTURE.md"], "CONTRIBUTING.md": pages["CONTRIBUTING.md"]}
	for _, s := range files {
		texts[s.path] = s.ast.Doc.Text()
	}
	sourceFile := regexp.MustCompile(`[a-z][a-z0-9_/]*\.go\b`)
	for place, text := range texts {
		for _, name := range sourceFile.FindAllString(text, -1) {
			isLibrary := name == "nats.go"
			if !isLibrary && !slices.ContainsFunc(files, func(s *source) bool { return strings.HasSuffix("/"+s.path, "/"+name) }) {
				t.Errorf("%s names %s, which does not exist", place, name)
			}
		}
	}
}

// citations finds comments that cite a missing page.
func citations(files []*source, pages map[string]string) []finding {
	var found []finding
	for _, s := range files {
		if s.generated {
			continue
		}
		for _, group := range s.ast.Comments {
			for _, name := range cited.FindAllString(group.Text(), -1) {
				if !exists(pages, s.pkg, name) {
					found = append(found, finding{rule: ruleCited, place: s.path, what: name + " does not exist"})
				}
			}
		}
	}
	return found
}

// exists reports whether a cited page exists: by its path from the root or from the package, or by its name alone.
func exists(pages map[string]string, pkg, name string) bool {
	for at := range pages {
		if at == name || at == path.Join(pkg, name) || path.Base(at) == name {
			return true
		}
	}
	return false
}

// markdown returns every page of the repository by its path.
func markdown(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{}
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel := filepath.ToSlash(strings.TrimPrefix(strings.TrimPrefix(name, root), string(filepath.Separator)))
		if d.IsDir() && rel != "" && (strings.HasPrefix(d.Name(), ".") || rel == "bin" || rel == "trunkline-data") {
			return filepath.SkipDir
		}
		if !d.IsDir() && strings.HasSuffix(rel, ".md") {
			text, err := os.ReadFile(name)
			if err != nil {
				return err
			}
			pages[rel] = string(text)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

// prose finds long lines outside tables and examples, one finding for each page with their number.
func prose(pages map[string]string) []finding {
	var found []finding
	for name, text := range pages {
		n, example := 0, false
		for line := range strings.Lines(text) {
			if strings.HasPrefix(strings.TrimSpace(line), "```") {
				example = !example
			}
			if !example && !strings.HasPrefix(line, "|") && utf8.RuneCountInString(strings.TrimRight(line, "\n")) > 120 {
				n++
			}
		}
		if n > 0 {
			found = append(found, finding{rule: ruleWidth, place: name, size: n, what: fmt.Sprintf("%d are longer", n)})
		}
	}
	return found
}
