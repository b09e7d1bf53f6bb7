package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

// ReadPlugins returns the directory and the third-party plugins that a file names. The environment does not count.
func ReadPlugins(path string) (Plugins, error) {
	if info, err := os.Stat(path); err != nil {
		return Plugins{}, err
	} else if !info.Mode().IsRegular() {
		return Plugins{}, fmt.Errorf("%s is not a regular file", path)
	}
	l := newLoader()
	if l.readFile(path); len(l.faults) > 0 {
		return Plugins{}, errors.New(strings.Join(l.faults, "; "))
	}
	return Plugins{Dir: l.values.GetString("plugins.dir"), Named: l.plugins}, nil
}

// Pin is the entry of one plugin in a configuration file.
type Pin struct {
	Kind, Name string
	Dir        string // becomes plugins.dir if the file has none
	Plugin            // an empty Config keeps that of the file
}

// errLayout means that a file is valid, but an edit would change more or less than one plugin's entry.
var errLayout = errors.New("anchors or keys with dots prevent the edit; leave out --write-config, and add the lines by hand")

// Enter returns the text of the file at path with the entry. It keeps the other keys and the comments.
func (p Pin) Enter(path string) ([]byte, error) {
	before, err := ReadPlugins(path)
	if err != nil {
		return nil, err
	}
	text, err := smallfile.Read(path)
	if err != nil {
		return nil, err
	}
	if text, err = p.edit(text, before.Dir == ""); err != nil {
		return nil, err
	}
	l := newLoader()
	l.readText(path, text)
	written := l.plugins[p.Kind][p.Name]
	if before.Named[p.Kind] == nil {
		before.Named[p.Kind] = map[string]Plugin{}
	}
	before.Named[p.Kind][p.Name] = Plugin{SHA256: p.SHA256, Config: written.Config}
	if len(l.faults) > 0 || !reflect.DeepEqual(l.plugins, before.Named) || len(p.Config) > 0 && !sameJSON(p.Config, written.Config) {
		return nil, errLayout
	}
	return text, nil
}

func sameJSON(a, b []byte) bool {
	var one, two any
	return json.Unmarshal(a, &one) == nil && json.Unmarshal(b, &two) == nil && reflect.DeepEqual(one, two)
}

func (p Pin) edit(text []byte, withDir bool) ([]byte, error) {
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	if document.Kind == 0 { // the parser drops the comments of a file without keys
		document = yaml.Node{Kind: yaml.DocumentNode, Content: []*yaml.Node{{}}}
		if text = bytes.TrimSpace(text); len(text) > 0 {
			out.Write(append(text, '\n'))
		}
	}
	plugins := ensureKey(document.Content[0], "plugins")
	if withDir {
		ensureKey(plugins, "dir").SetString(p.Dir)
	}
	entry := ensureKey(ensureKey(plugins, p.Kind), p.Name)
	pins := ensureKey(entry, "sha256")
	*pins = yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle, LineComment: pins.LineComment}
	for _, pin := range p.SHA256 {
		pins.Content = append(pins.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: pin})
	}
	if len(p.Config) > 0 {
		var config yaml.Node
		if err := yaml.Unmarshal(p.Config, &config); err != nil {
			return nil, fmt.Errorf("the plugin's configuration: %w", err)
		}
		*ensureKey(entry, "config") = *resolved(&config)
	}
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	err := errors.Join(e.Encode(&document), e.Close())
	return out.Bytes(), err
}

// ensureKey returns the value of a key in a mapping, and adds the key if it is missing. An empty value becomes a mapping.
func ensureKey(n *yaml.Node, key string) *yaml.Node {
	if n.Kind == 0 || n.Tag == "!!null" {
		n.Kind, n.Tag, n.Value = yaml.MappingNode, "", ""
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		if strings.EqualFold(n.Content[i].Value, key) {
			return n.Content[i+1]
		}
	}
	n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: key}, &yaml.Node{})
	return n.Content[len(n.Content)-1]
}
