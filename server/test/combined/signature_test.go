package combined

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// knownFault is the signature of a fault of the server that is not corrected yet. A finding must match all fields that
// are set.
type knownFault struct {
	name     string
	symptoms []model.Symptom
	detail   string  // a regular expression
	kind     anyOf   // of the topic
	cluster  bool    // a lone server does not have it
	seenBy   anyOf   // the action that shows it
	causes   []anyOf // rows that wrote, removed or changed the record
	after    []anyOf // rows that have preceded, in this order; a fault also follows the steps during it
	during   anyOf   // an active fault
	spreads  bool    // the model cannot follow its consequences, so it ends the scenario
}

// anyOf lists names of rows, with | between them.
type anyOf string

func (a anyOf) names() []string { return strings.Split(string(a), "|") }

func (a anyOf) matches(rows ...string) bool {
	return a == "" || slices.ContainsFunc(a.names(), func(name string) bool { return slices.Contains(rows, name) })
}

func (k *knownFault) matches(f *finding) bool {
	if !slices.Contains(k.symptoms, f.Symptom) || !regexp.MustCompile(k.detail).MatchString(f.Detail) {
		return false
	}
	if !k.kind.matches(f.topic.kind.name) || !k.seenBy.matches(f.row) || !k.during.matches(f.faults...) {
		return false
	}
	if k.cluster && f.brokers == 1 {
		return false
	}
	for _, cause := range k.causes {
		if !cause.matches(f.Causes...) {
			return false
		}
	}
	awaited := k.after
	for _, e := range f.history {
		for _, rows := range [][]string{e.rows, e.disturbances} {
			if len(awaited) > 0 && awaited[0].matches(rows...) {
				awaited = awaited[1:]
			}
		}
	}
	return len(awaited) == 0
}

func findKnown(f *finding) *knownFault {
	for _, k := range knownFaults {
		if k.matches(f) && k.name != *showFault {
			return k
		}
	}
	return nil
}

func TestSignaturesNameExistingRows(t *testing.T) {
	rows := []string{"", "audit", "limit", withSubject}
	for _, row := range allRows() {
		if slices.Contains(rows, row) {
			t.Errorf("two rows have the name %q", row)
		}
		rows = append(rows, row)
	}
	for _, k := range knownFaults {
		for _, field := range slices.Concat(k.causes, k.after, []anyOf{k.kind, k.seenBy, k.during}) {
			for _, name := range field.names() {
				if !slices.Contains(rows, name) {
					t.Errorf("%s: there is no row %q", k.name, name)
				}
			}
		}
	}
}
