package topiccmd

import (
	"os"
	"path/filepath"
	"testing"
)

func TestReadSettingsTakesFilesAsPeopleSaveThem(t *testing.T) {
	for saved, want := range map[string]string{ // an empty result stands for an error
		"a=1\nb=2\n":                "a=1\nb=2\n",
		"\ufeffa=1\r\nb=2\r\n":      "a=1\nb=2\n",
		"\xff\xfe/\x00\r\x00\n\x00": "/",
		"/\n":                       "/",
		"\n":                        "",
		"":                          "",
	} {
		path := filepath.Join(t.TempDir(), "a=b")
		if err := os.WriteFile(path, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := readSettings(nil, []string{"partitioner.x=" + path})
		if got["partitioner.x"] != want || (err != nil) != (want == "") {
			t.Errorf("%q: %q, %v", saved, got, err)
		}
	}
}
