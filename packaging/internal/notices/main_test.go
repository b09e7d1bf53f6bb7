package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestNoticesCoverTheLinkedFoldersAndNeedALicence(t *testing.T) {
	dir := t.TempDir()
	files := fstest.MapFS{}
	for _, name := range []string{"LICENSE", "a/LICENSE", "a/NOTICE.txt", "a/license.go", "a/used/COPYING", "a/unused/LICENSE", "b/b.go"} {
		files[name] = &fstest.MapFile{Data: []byte("<" + name + ">")}
	}
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	listed := func(module, name string) string {
		return fmt.Sprintf(`{"Dir":%q,"ImportPath":%q,"Module":{"Path":%q,"Version":"v1"}}`, filepath.Join(dir, name), name, module)
	}
	var out strings.Builder
	err := run(strings.NewReader(`{"ImportPath":"fmt"}`+listed("a", "a/used")+listed("a", "a")), &out)
	got := regexp.MustCompile("<.*>").FindAllString(out.String(), -1)
	if err != nil || !slices.Equal(got, []string{"<a/LICENSE>", "<a/NOTICE.txt>", "<a/used/COPYING>"}) {
		t.Errorf("%q, %v", got, err)
	}
	for _, input := range []string{"", listed("a", "a") + listed("b", "b")} {
		if run(strings.NewReader(input), io.Discard) == nil {
			t.Errorf("%q is accepted", input)
		}
	}
}
