package topicsetting

import (
	"os"
	"strings"
	"testing"
)

const page = "../../docs/reference/settings.md"

func TestPageMatchesCurrentTable(t *testing.T) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(text), "\n"+Markdown()) {
		t.Errorf("%s has another table; it should be\n%s", page, Markdown())
	}
}

func TestHelpFitsTheTerminal(t *testing.T) {
	for line := range strings.Lines(Help(100)) {
		if len(line) > 101 || strings.TrimSpace(line) == "" {
			t.Errorf("%d columns: %q", len(line), line)
		}
	}
}
