package errcode

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

const page = "../ERRORS.md"

// TestMain accepts the flag -rewrite, which regenerates protocol/ERRORS.md from the table of error codes.
func TestMain(m *testing.M) {
	rewrite := flag.Bool("rewrite", false, "write protocol/ERRORS.md anew")
	flag.Parse()
	if *rewrite {
		if err := os.WriteFile(page, []byte(errorsPage()), 0o644); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}

// errorsPage is the documentation of the errors, made from the table.
func errorsPage() string {
	var b strings.Builder
	b.WriteString(`# Errors

The server reports an error as ` + "`-ERR CODE 'what happened; what to do'`" + `. Error codes are stable, but the texts
may change between versions.
` + "`trunkline errors CODE`" + ` prints the same advice as this page.

- **Retry**: the same request may succeed later.
- **Record**: whether the record of a failed publish is in the log. If the outcome is unknown, read the log to find
  out, or retry and accept a possible duplicate.
- **Closes**: the server closes the connection after the error.

| Code | Meaning | Retry | Record | Closes |
|---|---|---|---|---|
`)
	yes := map[bool]string{true: "yes"}
	for _, row := range Table {
		fmt.Fprintf(&b, "| [%s](#%s) | %s | %s | %s | %s |\n", row.Code, strings.ToLower(string(row.Code)), row.Text,
			yes[row.Retriable], map[Outcome]string{Definite: "not written", Unknown: "unknown"}[row.Outcome], yes[row.Closes])
	}
	for _, row := range Table {
		a := advice[row.Code]
		fmt.Fprintf(&b, "\n## %s\n\n%s\n\n%s\n", row.Code, wrapped(a.Cause), wrapped("**Fix.** "+a.Fix))
	}
	return b.String()
}

// wrapped breaks text into lines of at most 120 columns.
func wrapped(text string) string {
	var b strings.Builder
	column := 0
	for _, word := range strings.Fields(text) {
		switch {
		case column == 0:
		case column+1+len(word) > 120:
			b.WriteByte('\n')
			column = 0
		default:
			b.WriteByte(' ')
			column++
		}
		b.WriteString(word)
		column += len(word)
	}
	return b.String()
}

func TestErrorsPageMatchesTable(t *testing.T) {
	got, err := os.ReadFile(page)
	if err != nil || string(got) != errorsPage() {
		t.Errorf("write it anew with go test ./protocol/errcode -rewrite (%v)", err)
	}
}

func TestEveryCodeHasAdvice(t *testing.T) {
	for _, row := range Table {
		a, ok := row.Code.Advice()
		for _, s := range []string{a.Cause, a.Fix} {
			if !ok || len(s) < 10 || !strings.HasSuffix(s, ".") && !strings.HasSuffix(s, "?") || strings.Contains(s, "\n") {
				t.Errorf("%s: %q is no advice", row.Code, s)
			}
		}
		text, ok := Explain(row.Code)
		if strings.Contains(text, "closes the connection") != row.Closes {
			t.Errorf("%s: closing is explained otherwise than it is", row.Code)
		}
		for _, want := range []string{string(row.Code) + ": " + row.Text, a.Cause, a.Fix} {
			if !ok || !strings.Contains(text, want) {
				t.Errorf("%s is explained without %q:\n%s", row.Code, want, text)
			}
		}
		if strings.Contains(text, "retry    yes") != row.Retriable || strings.Contains(text, "record   unknown") != (row.Outcome == Unknown) {
			t.Errorf("%s is explained otherwise than it is:\n%s", row.Code, text)
		}
	}
	if len(advice) != len(Table) {
		t.Errorf("advice on %d codes, and there are %d", len(advice), len(Table))
	}
}

func TestAnUnknownCodeIsNotExplained(t *testing.T) {
	if text, ok := Explain("NO_SUCH_CODE"); ok || text != "" {
		t.Error(text)
	}
	if _, ok := Code("NO_SUCH_CODE").Advice(); ok {
		t.Error("there is advice on it")
	}
}

func TestUnknownCodeHasUnknownOutcome(t *testing.T) {
	if c := Code("FROM_LATER"); c.Outcome() != Unknown || c.Retriable() || c.Closes() {
		t.Errorf("outcome %v, retriable %v, closes %v", c.Outcome(), c.Retriable(), c.Closes())
	}
}
