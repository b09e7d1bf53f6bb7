package source

import (
	"os/exec"
	"strings"
	"testing"
)

func TestGoClientLinksNoSchemaLibrary(t *testing.T) {
	packages, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "../../../../clients/go/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"internal/payload/schema", "twmb/avro", "protocompile", "jsonschema", "google.golang.org/protobuf"} {
		if strings.Contains(string(packages), name) {
			t.Errorf("the Go client links %s", name)
		}
	}
}
