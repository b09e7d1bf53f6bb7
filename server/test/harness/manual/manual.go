// Package manual finds the pages for users, and checks the links of pages.
package manual

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Pages returns the paths of the pages for users in the repository.
func Pages(repository fs.FS) []string {
	overviews, _ := fs.Glob(repository, "docs/*.md") // the patterns are valid
	inFolders, _ := fs.Glob(repository, "docs/*/*.md")
	return slices.Concat([]string{"README.md"}, overviews, inFolders)
}

// Read returns the text of a page. Examples inside numbered steps lose their indentation, as they do when a reader
// copies them from the rendered page.
func Read(t testing.TB, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return fenced.ReplaceAllStringFunc(string(text), func(block string) string {
		indentation, _, _ := strings.Cut(block, "```")
		return strings.ReplaceAll(block[len(indentation):], "\n"+indentation, "\n")
	})
}

var (
	fenced   = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	codeSpan = regexp.MustCompile("``.*?``|`[^`]*`")
	link     = regexp.MustCompile(`\]\(([^)]*)\)`)
	heading  = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInID  = regexp.MustCompile(`[^\pL\pN_ -]`)
)

// Links returns the targets of a page's relative links.
func Links(page string) []string {
	var targets []string
	for _, m := range link.FindAllStringSubmatch(codeSpan.ReplaceAllString(fenced.ReplaceAllString(page, ""), ""), -1) {
		if !strings.Contains(m[1], "://") {
			targets = append(targets, m[1])
		}
	}
	return targets
}

// BrokenLinks describes each relative link in the pages of a tree whose file or heading does not exist.
func BrokenLinks(tree fs.FS) (broken []string, _ error) {
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (strings.HasPrefix(d.Name(), ".") || name == "bin" || name == "trunkline-data"):
			return fs.SkipDir
		case path.Ext(name) != ".md":
			return nil
		}
		page, err := fs.ReadFile(tree, name)
		for _, target := range Links(string(page)) {
			if !Resolves(tree, name, target) {
				broken = append(broken, fmt.Sprintf("%s: %s", name, target))
			}
		}
		return err
	})
	return broken, err
}

// Resolves reports whether the file and the heading of a link on the page from exist.
func Resolves(tree fs.FS, from, target string) bool {
	file, anchor, _ := strings.Cut(target, "#")
	if file != "" {
		from = path.Join(path.Dir(from), file)
	}
	text, err := fs.ReadFile(tree, from)
	if err != nil || anchor == "" {
		return err == nil
	}
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(string(text), ""), -1) {
		if Anchor(m[1]) == anchor {
			return true
		}
	}
	return false
}

// Anchor returns the name by which links refer to a heading.
func Anchor(heading string) string {
	return strings.ReplaceAll(notInID.ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
}

// Block is a fenced example of a page.
type Block struct {
	Kind string // such as console or yaml
	File string // the name after the kind, under which the reader saves the text
	Text string
}

var example = regexp.MustCompile("(?ms)^```(\\w*) ?(\\S*)\n(.*?)^```$")

// Blocks returns the examples of a page in order.
func Blocks(t testing.TB, file string) []Block {
	t.Helper()
	var all []Block
	for _, m := range example.FindAllStringSubmatch(Read(t, file), -1) {
		all = append(all, Block{Kind: m[1], File: m[2], Text: m[3]})
	}
	return all
}
