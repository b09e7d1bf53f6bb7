package table

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestRowEscapesWhatCouldControlATerminal(t *testing.T) {
	for _, tc := range []struct{ name, cell, want string }{
		{"letters, quotes and backslashes", `é "日" a\*`, `é "日" a\*`},
		{"escape", "\x1b[2J", `\x1b[2J`},
		{"C1 control", "\u009b2J", `\u009b2J`},
		{"spacing", "a\tb\r\n\f\v", `a\tb\r\n\f\v`},
		{"direction and line marks", "\u202e\u200f\u2028", `\u202e\u200f\u2028`},
		{"invalid UTF-8 and telnet's IAC", "\x9b\xff\xf4", `\x9b\xff\xf4`},
		{"escaped name", words.Name("\x1b"), `\x1b`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var b strings.Builder
			w := New(&b)
			w.Row(tc.cell, "next")
			if err := w.Flush(); err != nil || b.String() != tc.want+"  next\n" {
				t.Errorf("got %q, %v; want the cell %q", &b, err, tc.want)
			}
		})
	}
}

func TestPrinterEscapesTextsOutsideOfTables(t *testing.T) {
	const bad = "\x1b\xff\n\u202e"
	for name, render := range map[string]func(Printer){
		"topic": func(p Printer) { p.Topic(&answer.Topic{Name: bad, Settings: map[string]any{bad: bad}}) },
		"group": func(p Printer) {
			p.Group(&answer.GroupInfo{Records: &answer.RecordsInfo{DeadLetterError: bad}, MemberList: []answer.MemberInfo{{ID: bad}}}, nil)
		},
		"cluster": func(p Printer) {
			p.Cluster(&answer.Cluster{MetadataError: bad, Brokers: []answer.ClusterBroker{{Reason: bad}}}, "")
		},
		"findings": func(p Printer) {
			p.Findings([]answer.Finding{{State: bad, What: bad, Fix: bad}}, func(_, label string) string { return label })
		},
	} {
		var b strings.Builder
		render(Printer{Out: &b})
		if got := b.String(); !strings.Contains(got, `\x1b\xff\n\u202e`) || strings.ContainsAny(got, "\x1b\u202e") || !utf8.ValidString(got) {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestSettingFormatsValuesOfServerAndClient(t *testing.T) {
	var b strings.Builder
	w := New(&b)
	settings(w, map[string]any{"a.bytes": int64(1 << 20), "b.bytes": json.Number("1024"), "c.bytes": -1, "count": 1024})
	_ = w.Flush()
	if want := "  a.bytes  1MiB\n  b.bytes  1KiB\n  c.bytes  -1 (no limit)\n  count    1024\n"; b.String() != want {
		t.Errorf("got\n%swant\n%s", &b, want)
	}
}

func TestFlushLeavesOutOptionalColumnsUntilTableFits(t *testing.T) {
	for width, want := range map[int]string{0: "A  B  C\n1  2  3\n", 7: "A  B  C\n1  2  3\n", 6: "A  C\n1  3\n", 1: "A\n1\n"} {
		var b strings.Builder
		w := New(&b)
		w.Row("A", "B", "C")
		w.Row("1", "2", "3")
		Printer{Out: &b, Width: width}.flush(w, "ABSENT", "B", "C")
		if b.String() != want {
			t.Errorf("width %d: got %q, want %q", width, &b, want)
		}
	}
}
