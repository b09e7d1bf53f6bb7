package transcript

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// section is what stands on a page under a heading, to the next one of its rank or above.
func section(t *testing.T, page, heading string) string {
	t.Helper()
	_, text, ok := strings.Cut("\n"+page, "\n"+heading+"\n")
	if !ok {
		t.Fatalf("there is no heading %q", heading)
	}
	rank := strings.Index(heading, " ")
	if next := regexp.MustCompile(fmt.Sprintf(`(?m)^#{1,%d} `, rank)).FindStringIndex(text); next != nil {
		text = text[:next[0]]
	}
	return text
}

func TestSpecUsesOnlyDefinedErrorCodes(t *testing.T) {
	for _, m := range regexp.MustCompile(`-ERR (?:ASYNC )?([A-Z]+_[A-Z_]+) '`).FindAllStringSubmatch(spec(t), -1) {
		if _, ok := errcode.Lookup(errcode.Code(m[1])); !ok {
			t.Errorf("%s is no code", m[1])
		}
	}
}

// verbs are all there are.
func verbs() []line.Verb {
	var all []line.Verb
	for v := line.Connect; v.String() != "?"; v++ {
		if v != line.OK && v != line.Err { // a client may send them; there is nothing to say of it
			all = append(all, v)
		}
	}
	return all
}

func TestTheSpecHasEveryVerbWithItsGrammar(t *testing.T) {
	page := spec(t)
	refused := section(t, page, "## Not supported yet")
	for _, v := range verbs() {
		if !v.Offered() {
			if !strings.Contains(page, "`"+v.String()+"`") {
				t.Errorf("%s is not offered to clients, and the page does not mention it", v)
			}
			continue
		}
		text := section(t, page, "### "+v.String())
		usage, _, _ := strings.Cut(v.Usage(), ", or ")
		if v == line.Connect {
			usage = "CONNECT {json}" // its usage is an example
		}
		if !strings.Contains(text, "`"+usage+"`") {
			t.Errorf("%s is described without its grammar %s", v, usage)
		}
		if strings.Contains(refused, "`"+v.String()+"`") {
			t.Errorf("%s is offered and stands among what is not", v)
		}
	}
}

func TestSpecLinksResolve(t *testing.T) {
	page := spec(t)
	anchors := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(page, -1) {
		anchors[strings.ReplaceAll(strings.ToLower(m[1]), " ", "-")] = true
	}
	links := regexp.MustCompile(`\]\(#([^)]*)\)`).FindAllStringSubmatch(page, -1)
	if len(links) == 0 {
		t.Fatal("there are no links")
	}
	for _, m := range links {
		if !anchors[m[1]] {
			t.Errorf("#%s leads nowhere", m[1])
		}
	}
}
