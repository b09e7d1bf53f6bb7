package readme

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

func TestLinksResolveInTheRepositoryAndInPackages(t *testing.T) {
	t.Parallel()
	shipped := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "sh", filepath.Join(root, "packaging", "pages"), shipped).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for place, dir := range map[string]string{"the repository": root, "packages, which have only pages and configurations": shipped} {
		broken, err := manual.BrokenLinks(os.DirFS(dir))
		if err != nil || len(broken) > 0 {
			t.Errorf("broken links in %s: %v\n%s", place, err, strings.Join(broken, "\n"))
		}
	}
}

func TestIndexLinksToEveryPage(t *testing.T) {
	const index = "docs/README.md"
	links := manual.Links(read(t, index))
	for _, page := range pages {
		name, inManual := strings.CutPrefix(page, "docs/")
		if inManual && page != index && !slices.Contains(links, name) {
			t.Errorf("%s has no link to %s", index, page)
		}
	}
}

func TestSpecListsItsSections(t *testing.T) {
	spec := read(t, "protocol/SPEC.md")
	var list strings.Builder
	for i, m := range regexp.MustCompile(`(?m)^## (.*)$`).FindAllStringSubmatch(spec, -1) {
		fmt.Fprintf(&list, "%d. [%s](#%s)\n", i+1, m[1], manual.Anchor(m[1]))
	}
	if !strings.Contains(spec, "\n\n"+list.String()+"\n") {
		t.Errorf("the contents should be\n%s", list.String())
	}
}

var makeTarget = regexp.MustCompile("(?m)(?:`|^\\$ |^)make ([a-z/-]+)")

// The test uses make -n, so no target is built.
func TestMakeHasTheTargetsThatPagesName(t *testing.T) {
	t.Parallel()
	named := map[string]bool{}
	for _, page := range append([]string{"CONTRIBUTING.md"}, pages...) {
		for _, m := range makeTarget.FindAllStringSubmatch(read(t, page), -1) {
			named[m[1]] = true
		}
	}
	if !named["run"] || !named["test"] {
		t.Error("the pages do not name make run and make test")
	}
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "make", append([]string{"-n"}, slices.Sorted(maps.Keys(named))...)...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", cmd, err, out)
	}
}

func TestSettingsListTheDefaultsOfGroups(t *testing.T) {
	t.Parallel()
	_, tables, _ := strings.Cut(read(t, "docs/reference/settings.md"), "\n## Groups\n")
	listed := map[string]string{}
	for _, m := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| `?([^`|]*)`? \\|").FindAllStringSubmatch(tables, -1) {
		listed[m[1]] = m[2]
	}
	// A group shows only the settings that apply to it, so the one with the most comes first.
	console, defaults := harness.NewConsole(t, harness.Start(t).Client), map[string]string{"filter": ""}
	defaults["session_timeout"] = group.KafkaSession.String() // a group shows these two only when they are set
	defaults[group.HeartbeatSetting] = group.KafkaHeartbeat.String()
	for _, group := range [][2]string{{"t:a", "--set share=records --set ack=explicit"}, {"t:b", "--set share=records --set ack=none"}, {"c", ""}} {
		out, _ := console.Run(t, fmt.Sprintf("trunkline group create %[1]s %[2]s >/dev/null && trunkline group info %[1]s --json", group[0], group[1]))
		var info struct{ Settings map[string]string }
		if err := json.Unmarshal([]byte(out), &info); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		maps.Copy(defaults, info.Settings)
	}
	if !maps.Equal(listed, defaults) {
		t.Errorf("the page lists\n%v\nand the server has\n%v", listed, defaults)
	}
}

func TestPathsOnThePagesExist(t *testing.T) {
	found := 0
	for _, page := range pages {
		text := fence.ReplaceAllString(read(t, page), "")
		for _, m := range regexp.MustCompile("`((?:conf|docs|server|plugins|protocol|clients)/[A-Za-z0-9_./-]*|LICENSE)`").FindAllStringSubmatch(text, -1) {
			found++
			if _, err := os.Stat(filepath.Join(root, m[1])); err != nil {
				t.Errorf("%s: %v", page, err)
			}
		}
	}
	if found == 0 {
		t.Error("no paths found: the search is wrong")
	}
}
