package buildinfo

import (
	"runtime/debug"
	"strings"
	"testing"
)

func TestVersion(t *testing.T) {
	own := strings.TrimSpace(number)
	const rev = "822e956abcde0123456789abcdef0123456789ab"
	for _, test := range []struct {
		name, linked, module, revision, modified string
		want                                     string
	}{
		{"linker", "v1.2.3-5-g822e956", "v1.2.4-0.20261218183747-822e956abcde", rev, "true", "v1.2.3-5-g822e956"},
		{"go install of a release", "", "v1.2.3", "", "", "1.2.3"},
		{"go install of a commit", "", "v0.0.0-20261218183747-822e956abcde", "", "", own + "+822e956abcde"},
		{"checkout", "", "v0.0.0-20261218183747-822e956abcde", rev, "false", own + "+822e956abcde"},
		{"checkout behind a tag", "", "v1.2.4-0.20261218183747-822e956abcde", rev, "false", own + "+822e956abcde"},
		{"checkout with changes", "", "v0.0.0-20261218183747-822e956abcde+dirty", rev, "true", own + "+822e956abcde.dirty"},
		{"checkout of a tag", "", "v1.2.3", rev, "false", "1.2.3"},
		{"checkout of a tag with changes", "", "v1.2.3+dirty", rev, "true", own + "+822e956abcde.dirty"},
		{"checkout, no version derived", "", "(devel)", rev, "false", own + "+822e956abcde"},
		{"sources without Git's files", "", "(devel)", "", "", own},
		{"nothing recorded", "", "", "", "", own},
	} {
		t.Run(test.name, func(t *testing.T) {
			info := &debug.BuildInfo{Main: debug.Module{Version: test.module}}
			if test.revision != "" {
				info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: test.revision}, {Key: "vcs.modified", Value: test.modified}}
			}
			if got := version(test.linked, info); got != test.want {
				t.Errorf("%q, want %q", got, test.want)
			}
			isKnown := strings.HasPrefix(test.name, "go install") || test.name == "checkout of a tag"
			if got := module(info); (got != "") != isKnown || got != "" && got != test.module {
				t.Errorf("module %q", got)
			}
		})
	}
	if got := module(nil); got != "" {
		t.Errorf("without build information: module %q", got)
	}
	if got := version("", nil); got != own {
		t.Errorf("without build information: %q", got)
	}
}

func TestCommitOfAnInstalledModule(t *testing.T) {
	for module, want := range map[string]string{
		"v0.0.0-20261218183747-822e956abcde": "822e956abcde", "v1.2.4-0.20261218183747-822e956abcde": "822e956abcde", "v1.2.3": "", "(devel)": "",
	} {
		if got, changed := commit(&debug.BuildInfo{Main: debug.Module{Version: module}}); got != want || changed {
			t.Errorf("%s: %q, %v, want %q", module, got, changed, want)
		}
	}
}
