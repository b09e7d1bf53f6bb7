package manual

import (
	"testing"
	"testing/fstest"
)

func TestBrokenLinksFindsMissingFilesAndHeadings(t *testing.T) {
	for _, test := range []struct {
		name, text string
		broken     bool
	}{
		{"file", "[x](../b.md)", false},
		{"heading with punctuation", "[x](../b.md#if-zookeepers-data-are-lost)", false},
		{"own heading", "# Own\n[x](#own)", false},
		{"address of a site", "[x](https://example.org/none.md)", false},
		{"code", "`f[i](x)`\n```go\ng[i](y)\n```\n", false},
		{"missing file", "[x](b.md)", true},
		{"missing heading", "[x](../b.md#other)", true},
		{"comment in an example", "[x](../b.md#comment)", true},
		{"text of two lines with code", "[`x`\ny](none.md)", true},
		{"file outside the tree", "[x](../../b.md)", true},
	} {
		broken, err := BrokenLinks(fstest.MapFS{
			"docs/a.md": {Data: []byte(test.text)},
			"b.md":      {Data: []byte("## If ZooKeeper's data are lost\n```yaml\n# comment\n```\n")},
		})
		if err != nil || (len(broken) > 0) != test.broken {
			t.Errorf("%s: %q, %v", test.name, broken, err)
		}
	}
}
