package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

// fileName is the name of a configuration file in the standard places.
const fileName = "trunkline.yaml"

// places lists where a configuration file is searched, in order, if the command line names none.
func places(env func(string) string) []string {
	var all []string
	if named := env("TRUNKLINE_CONFIG"); named != "" {
		return []string{named} // search nowhere else, so that a wrong name is reported
	}
	all = append(all, fileName)
	switch home := env("HOME"); {
	case env("XDG_CONFIG_HOME") != "":
		all = append(all, filepath.Join(env("XDG_CONFIG_HOME"), "trunkline", fileName))
	case home != "":
		all = append(all, filepath.Join(home, ".config", "trunkline", fileName))
	}
	return append(all, filepath.Join("/etc/trunkline", fileName))
}

// findFile returns the configuration file to read, or "".
func findFile(env []string) string {
	all := places(func(name string) string { return lookup(env, name) })
	if lookup(env, "TRUNKLINE_CONFIG") != "" {
		return all[0]
	}
	for _, path := range all {
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return ""
}

// fileReader takes the values of one file in.
type fileReader struct {
	*loader
	path   string
	source []byte
	line   map[string]int // of each key that was met
}

// readFile reads the values in a file. Unknown keys are faults, so that a misspelt setting is noticed. Each fault names
// its line.
func (l *loader) readFile(path string) {
	text, err := smallfile.Read(path)
	if err != nil {
		l.fault("configuration file: %v; name another with -c", err)
		return
	}
	l.readText(path, text)
}

func (l *loader) readText(path string, text []byte) {
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		l.fault("%s: not valid YAML: %s", path, yamlFault(err))
		return
	}
	if line := secondDocument(text); line > 0 {
		l.fault("%s:%d: a second YAML document begins here and would not be read; remove the line --- in front of it", path, line)
	}
	r := &fileReader{loader: l, path: path, source: text, line: map[string]int{}}
	switch root := resolved(&document); {
	case document.Kind == 0: // empty
	case root.Kind == yaml.MappingNode:
		r.group("", root)
	case root.Kind == yaml.ScalarNode && root.Tag == "!!null":
	default:
		r.faultAt(root.Line, "the file is not a YAML mapping; write key: value, one per line")
	}
}

// quotedInput matches the parts of a file that the errors of the YAML library repeat. A password without quotes can
// become an anchor, a key or a tagged value.
var quotedInput = regexp.MustCompile("(anchor )'.*'|(map key: ).*|\".*\"|`.*`")

// yamlFault returns an error of the YAML library on one line, and without the input that it repeats.
func yamlFault(err error) string {
	text := strings.Join(strings.Fields(strings.TrimPrefix(err.Error(), "yaml: ")), " ")
	return quotedInput.ReplaceAllString(text, "${1}${2}"+hidden)
}

// secondDocument returns the first line with content behind the first YAML document, 0 where there is none.
func secondDocument(text []byte) int {
	d := yaml.NewDecoder(bytes.NewReader(text))
	for count := 0; ; count++ {
		var n yaml.Node
		switch err := d.Decode(&n); {
		case errors.Is(err, io.EOF):
			return 0
		case err != nil: // the first document is valid
			separator := max(bytes.LastIndex(text, []byte("\n---")), bytes.LastIndex(text, []byte("\n...")))
			return bytes.Count(text[:separator+1], []byte("\n")) + 2
		case count > 0 && n.Kind != 0 && resolved(&n).Tag != "!!null":
			return resolved(&n).Line
		}
	}
}

func (r *fileReader) faultAt(line int, format string, args ...any) {
	r.fault("%s:%d: %s", r.path, line, fmt.Sprintf(format, args...))
}

// resolved returns the content of a document or the target of an alias.
func resolved(n *yaml.Node) *yaml.Node {
	switch {
	case n.Kind == yaml.DocumentNode && len(n.Content) == 1:
		return resolved(n.Content[0])
	case n.Kind == yaml.AliasNode && n.Alias != nil:
		return resolved(n.Alias)
	}
	return n
}

// group reads the keys of a mapping. Its nesting is bounded by that of the keys there are.
func (r *fileReader) group(prefix string, n *yaml.Node) {
	secret := "" // the last key with a secret in a {…} mapping, where a comma ends a value
	for i := 0; i+1 < len(n.Content); i += 2 {
		name, value := prefix+keyName(n.Content[i]), resolved(n.Content[i+1])
		line := n.Content[i].Line
		if secret != "" && !r.known(name) && !r.isGroup(name) {
			r.faultAt(line, "an unknown option follows %s; if it is a part of the value, put the value in quotes", secret)
			return
		}
		if n.Style&yaml.FlowStyle != 0 && isSecretKey(name) {
			secret = name
		}
		if first, twice := r.line[name]; twice && !r.known(name) && r.isGroup(name) {
			r.faultAt(line, "%s appears twice, first in line %d; put its options together", name, first)
			continue
		} else if twice {
			r.faultAt(line, "%s is set twice, first in line %d; leave one of them out", name, first)
			continue
		}
		r.line[name] = line
		r.key(name, line, value)
	}
}

func isSecretKey(name string) bool { return (&key{name: name}).shown("x") == hidden }

// keyName leaves out a value that has become part of its key for lack of a blank, because it may be a secret.
func keyName(n *yaml.Node) string {
	name := strings.ToLower(n.Value)
	if end := strings.IndexAny(name, ":="); end >= 0 {
		return name[:end+1]
	}
	return name
}

// deepest is how deep the keys nest, with one to spare for a fault to be named.
const deepest = 6

func (r *fileReader) key(name string, line int, value *yaml.Node) {
	null := value.Kind == yaml.ScalarNode && value.Tag == "!!null"
	mapping := value.Kind == yaml.MappingNode
	kind, below := strings.CutPrefix(name, "plugins.")
	switch {
	case below && slices.Contains(pluginKinds(), kind):
		r.readPlugins(kind, value)
	case isEntryList(name) && mapping, isKafkaList(name) && value.Kind == yaml.SequenceNode:
		r.value(name, line, value)
	case r.known(name) && null:
		r.faultAt(line, "%s has no value; write one, or leave the option out", name)
	case name == "replica.selector.class":
		r.faultAt(line, "%s is not supported; for Kafka's RackAwareReplicaSelector, set kafka.follower_fetch to true", name)
	case whyNoDefault(name) != "":
		r.faultAt(line, "%s", whyNoDefault(name))
	case r.takesText(name) && !(mapping && r.isGroup(name)):
		r.text(name, line, value)
	case mapping && len(value.Content) > 0 && strings.Count(name, ".") < deepest:
		r.group(name+".", value)
	case r.isGroup(name) && (null || mapping): // all its keys are commented out
	case r.isGroup(name):
		r.faultAt(line, "%s is a group of options, not a value; write the options below it, indented", name)
	case !r.known(name):
		r.faultAt(line, "unknown option %s%s", name, r.didYouMean(name))
	default:
		r.value(name, line, value)
	}
}

// value reads a key's value. Text that YAML would convert to a time or a fraction is kept, so that a fault can repeat
// it.
func (r *fileReader) value(name string, line int, n *yaml.Node) {
	var value any
	if err := n.Decode(&value); err != nil {
		r.faultAt(line, "%s cannot be read: %s", name, yamlFault(err))
		return
	}
	if n.Tag == "!!timestamp" || n.Tag == "!!float" {
		value = n.Value
	}
	if isEntryList(name) {
		if r.links == nil {
			r.links = make(map[string]*yaml.Node)
		}
		r.links[name] = n
	}
	r.store(name, line, value)
}

// takesText reports whether the value of a key is free text, such as a name, a path or a password.
func (l *loader) takesText(name string) bool {
	return name == "data" || slices.ContainsFunc(l.keys, func(k key) bool { return k.name == name && k.def == "" })
}

// text reads a value as it was typed, also if it looks like a number. A fault does not repeat it.
func (r *fileReader) text(name string, line int, n *yaml.Node) {
	isTagged := n.Style&yaml.TaggedStyle != 0 && n.Tag != "!!str"
	losesWord := isSecretKey(name) && n.Anchor != "" && !bytes.Contains(r.source, []byte("*"+n.Anchor)) // to an anchor that nothing uses
	if n.Kind != yaml.ScalarNode || isTagged || losesWord {
		r.faultAt(line, "%s is not one text; a value that begins with {, [, & or ! needs quotes", name)
		return
	}
	r.store(name, line, n.Value)
}

func (r *fileReader) store(name string, line int, value any) {
	r.values.SetDefault(name, value)
	r.origin[name] = r.path + ":" + strconv.Itoa(line)
	r.inFile[name] = true
}
