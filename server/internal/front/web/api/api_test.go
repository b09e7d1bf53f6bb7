package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
)

// The test compares the methods, paths, parameters and bodies in openapi.yaml with the routes. Package httpapi
// validates the file itself, and validates real responses against it.
func TestDescriptionHasExactlyTheRoutes(t *testing.T) {
	type parameter struct {
		Name, In string
		Ref      string `yaml:"$ref"`
	}
	var doc struct {
		Paths      map[string]map[string]yaml.Node
		Components struct{ Parameters map[string]parameter }
	}
	if err := yaml.Unmarshal(description, &doc); err != nil {
		t.Fatal(err)
	}
	var described, served []string
	for path, item := range doc.Paths {
		delete(item, "parameters") // of the path
		for method, node := range item {
			var op struct {
				Parameters []parameter
				Body       any `yaml:"requestBody"`
			}
			if err := node.Decode(&op); err != nil {
				t.Fatal(err)
			}
			var names []string
			for _, p := range op.Parameters {
				if p.Ref != "" {
					p = doc.Components.Parameters[strings.TrimPrefix(p.Ref, "#/components/parameters/")]
				}
				if p.In == "query" {
					names = append(names, p.Name)
				}
			}
			described = append(described, fmt.Sprintln(strings.ToUpper(method), path, strings.Join(names, " "), op.Body != nil))
		}
	}
	for _, rt := range routes {
		served = append(served, fmt.Sprintln(rt.method, rt.path, rt.params, rt.hasBody))
	}
	slices.Sort(described)
	slices.Sort(served)
	if diff := cmp.Diff(described, served); diff != "" {
		t.Errorf("- openapi.yaml, + routes:\n%s", diff)
	}
}
