package schema

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
)

// avroDefinitions lets several references define the same type, which the library refuses.
type avroDefinitions struct {
	signatures map[string]string // by full name
	conflicts  []string          // names with different definitions
}

// withoutRepeats replaces each definition that equals an earlier definition by its name.
func (d *avroDefinitions) withoutRepeats(text string) (string, error) {
	var tree any
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&tree); err != nil {
		return "", err
	}
	tree, _ = d.visit(tree, "")
	changed, err := json.Marshal(tree)
	return string(changed), err
}

// visit returns the replacement for a node, and its signature, in which each named type is only its full name.
func (d *avroDefinitions) visit(node any, namespace string) (replacement, signature any) {
	switch node := node.(type) {
	case string:
		return node, fullName(namespace, node)
	case []any:
		signatures := make([]any, len(node))
		for i := range node {
			node[i], signatures[i] = d.visit(node[i], namespace)
		}
		return node, signatures
	case map[string]any:
		return d.visitObject(node, namespace)
	}
	return node, node
}

func (d *avroDefinitions) visitObject(node map[string]any, namespace string) (replacement, signature any) {
	name, _ := node["name"].(string)
	kind, _ := node["type"].(string)
	isDefinition := kind == "record" || kind == "error" || kind == "enum" || kind == "fixed"
	if isDefinition {
		if own, ok := node["namespace"].(string); ok {
			namespace = own
		}
		name = fullName(namespace, name)
		namespace = name[:max(strings.LastIndex(name, "."), 0)]
	}
	conflicts := len(d.conflicts)
	members := maps.Clone(node)
	for _, key := range []string{"type", "fields", "items", "values"} {
		if child, ok := node[key]; ok {
			node[key], members[key] = d.visit(child, namespace)
		}
	}
	if !isDefinition {
		return node, members
	}
	delete(members, "name")
	delete(members, "namespace")
	text, _ := json.Marshal(members) // its values come from JSON
	switch earlier, isKnown := d.signatures[name]; {
	case !isKnown:
		d.signatures[name] = string(text)
	case earlier != string(text):
		d.conflicts = append(d.conflicts, name)
	case len(d.conflicts) == conflicts:
		return name, name
	}
	return node, name
}

// explain names the probable cause of an error of the library.
func (d *avroDefinitions) explain(err error) error {
	if len(d.conflicts) == 0 {
		return err
	}
	return fmt.Errorf("the type %s has two different definitions: %w", d.conflicts[0], err)
}
