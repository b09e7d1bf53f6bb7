package readme

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

// pageInText matches the path of a page in a message, a help text, an alert or a comment.
var pageInText = regexp.MustCompile(`\b(docs|protocol|plugins)/[\w/-]+\.md(#[\w-]+)?`)

func TestPagesNamedOutsideTheManualExist(t *testing.T) {
	t.Parallel()
	tree := os.DirFS(root)
	found := 0
	check := func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".md") {
			return err
		}
		text, err := fs.ReadFile(tree, name)
		for _, target := range pageInText.FindAllString(string(text), -1) {
			found++
			if !manual.Resolves(tree, "README.md", target) {
				t.Errorf("%s names %s, which does not exist", name, target)
			}
		}
		return err
	}
	for _, top := range []string{"Containerfile", "Makefile", "mk", "clients", "conf", "internal", "packaging", "plugins", "protocol", "server/internal"} {
		if err := fs.WalkDir(tree, top, check); err != nil {
			t.Fatal(err)
		}
	}
	if found == 0 {
		t.Error("the search found no page")
	}
}
