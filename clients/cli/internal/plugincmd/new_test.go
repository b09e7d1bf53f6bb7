package plugincmd

import "testing"

func TestFindPythonTakesTheFirstThatWorks(t *testing.T) {
	if got := findPython(t.Context(), "/nowhere/python3", "false", "env true", "true"); got != "env true" {
		t.Errorf("got %q", got)
	}
	if got := findPython(t.Context(), "false"); got != "" {
		t.Errorf("without the modules: %q", got)
	}
}
