package command

import (
	"cmp"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func parseShowText(text string) (Show, *errcode.Error) {
	cmd := &line.Command{Verb: line.Show}
	for _, word := range strings.Fields(text)[1:] {
		cmd.Args = append(cmd.Args, []byte(word))
	}
	return ParseShow(cmd)
}

func TestParseShowReadsItsOwnSuggestions(t *testing.T) {
	for text, want := range map[string]Show{
		"show TOPICS":                  {"topics", "", 1},
		"SHOW topics Ord* PAGE=3":      {"topics", "Ord*", 3},
		"SHOW topic -dash page=2":      {"topic", "-dash", 2},
		"SHOW group shop.>:workers":    {"group", "shop.>:workers", 1},
		"SHOW clients 127.0.0.1:50000": {"clients", "127.0.0.1:50000", 1},
	} {
		for _, typed := range []string{text, want.String()} {
			if got, err := parseShowText(typed); err != nil || got != want {
				t.Errorf("%s: got %#v, %v", typed, got, err)
			}
		}
	}
}

func TestParseShowSuggestsTheLikelyCommand(t *testing.T) {
	for text, want := range map[string]string{
		"SHOW":                            "use SHOW topics, topic <name>,",
		"SHOW topcs":                      "did you mean SHOW topics?",
		"SHOW gruop billing":              "did you mean SHOW group billing?",
		"SHOW plugin":                     "did you mean SHOW plugins?",
		"SHOW orders":                     "use SHOW topic orders,",
		"SHOW topic":                      "use SHOW topic <name>, or SHOW topics",
		"SHOW group info billing":         "use SHOW group <name>, or SHOW groups",
		"SHOW cluster info":               "use SHOW cluster",
		"SHOW topics a b":                 "use SHOW topics [<filter>]",
		"SHOW topics page=0":              "page=1",
		"SHOW topics page=99999999999999": "page=1",
	} {
		if _, err := parseShowText(text); err == nil || !strings.Contains(err.Hint, want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

func TestShowMatchesPartsAndWildcards(t *testing.T) {
	for filter, want := range map[string]bool{
		"": true, "orders": true, "Orders": false, "shop.>": true, "sh*": true, "ord*": false, "*.eu": true, "*.e": false,
		"shop.*.eu": true, "shop.orders.eu*u": false, "*": true,
	} {
		if got := (Show{Word: filter}).Matches("x", "shop.orders.eu"); got != want {
			t.Errorf("%q: got %v", filter, got)
		}
	}
}

func TestShowPageSaysHowToReachTheOtherRows(t *testing.T) {
	for _, tc := range []struct {
		show      Show
		all, rows int
		note      string
	}{
		{Show{"topics", "", 1}, 0, 0, "no rows"},
		{Show{"topics", "x", 1}, 0, 0, "no rows match x; SHOW topics lists all"},
		{Show{"topics", "", 1}, 50, 50, ""},
		{Show{"topics", "", 1}, 51, 50, "rows left: 1; continue with SHOW topics page=2, or SHOW topics <filter>"},
		{Show{"topic", "t", 2}, 120, 50, "rows left: 20; continue with SHOW topic t page=3"},
		{Show{"topic", "t", 3}, 120, 20, ""},
		{Show{"topic", "t", 9}, 120, 0, "no more rows; the last page is SHOW topic t page=3"},
	} {
		if rows, note := ShowPage(tc.show, "rows", make([]int, tc.all)); len(rows) != tc.rows || note != tc.note {
			t.Errorf("%s of %d rows: got %d rows and %q", tc.show, tc.all, len(rows), note)
		}
	}
}

func TestTypedAdviceReplacesOnlyExactEquivalents(t *testing.T) {
	for text, want := range map[string]string{
		"see trunkline topic info a; wait":                        "see SHOW topic a; wait",
		`trunkline group lag a.\*:q --watch shows the lag`:        `SHOW group a.\*:q shows the lag`,
		"trunkline topic alter a --replicas 3 adds replicas":      "TOPIC ALTER a replicas=3 adds replicas",
		"trunkline topic alter a --replicas 3 --set min.insync=2": "TOPIC ALTER a replicas=3 min.insync=2",
		`trunkline topic alter \ -a --set min.insync=2`:           "",
		"trunkline topic trim a/0@latest":                         "",
	} {
		if got := TypedAdvice(text); got != cmp.Or(want, text) {
			t.Errorf("%s: got %s", text, got)
		}
	}
}
