package groupcmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

func TestSplitSeekKeepsOrderAndLimit(t *testing.T) {
	var all []string
	for p := range 2048 {
		all = append(all, fmt.Sprintf("%s/%d@1234567890", strings.Repeat("t", p%250), p))
	}
	for _, addresses := range [][]string{nil, all[:1], all, {strings.Repeat("t", 2*seekBytes), "u@1"}} {
		split := SplitSeek(addresses)
		for _, some := range split {
			if size := len(strings.Join(some, " ")); size > seekBytes && len(some) > 1 || size == 0 && len(addresses) > 0 {
				t.Errorf("a request has %d addresses of %d bytes", len(some), size)
			}
		}
		if !slices.Equal(slices.Concat(split...), addresses) || len(split) == 0 {
			t.Errorf("%d addresses became %d requests with others", len(addresses), len(split))
		}
	}
}

func TestGroupHelpNamesEverySetting(t *testing.T) {
	var settings group.Settings
	err := settings.Set("nothing", "") // lists the settings
	keys, ok := strings.CutPrefix(err.Hint, "there are ")
	if !ok {
		t.Fatal(err)
	}
	for key := range strings.SplitSeq(keys, ", ") {
		if !strings.Contains(groupSettingsHelp, "\n  "+key+" ") && !strings.HasPrefix(groupSettingsHelp, "  "+key+" ") {
			t.Errorf("the help lacks %s", key)
		}
	}
}
