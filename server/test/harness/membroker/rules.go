package membroker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
)

// Rules parses a list such as "produce topic:>, deny produce topic:a". The entry "all" allows every action on every
// resource.
func Rules(t *testing.T, list string) (all []access.Rule) {
	t.Helper()
	for text := range strings.SplitSeq(list, ", ") {
		switch text {
		case "":
		case "all":
			for _, action := range []access.Action{access.Produce, access.Consume, access.Create, access.Alter, access.Delete} {
				all = append(all, Rules(t, fmt.Sprintf("%[1]s topic:>, %[1]s group:>, %[1]s transaction:>, %[1]s cluster", action))...)
			}
		default:
			rule, deny := strings.CutPrefix(text, "deny ")
			action, name, _ := strings.Cut(rule, " ")
			on, err := access.ParseResource(name)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, access.Rule{Action: access.Action(action), On: on, Deny: deny})
		}
	}
	return all
}
