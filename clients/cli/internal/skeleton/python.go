package skeleton

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

var (
	//go:embed partitioner.py
	partitionerScript string
	//go:embed objects.py
	objectsScript string
	//go:embed auth.py
	authScript string
)

// scriptOf has the kinds that have a skeleton in Python.
var scriptOf = map[string]string{"auth": authScript, "objects": objectsScript, "partitioner": partitionerScript}

// The languages of a new plugin.
const (
	Go     = "go"
	Python = "python"
)

// Langs are the languages for which there is a skeleton.
func Langs() []string { return []string{Go, Python} }

// DefaultInterpreter is the program in the first line of the scripts.
const DefaultInterpreter = "/usr/bin/env python3"

// writePython writes the script into dir, and returns its name.
func (p *Plugin) writePython(dir string) ([]string, error) {
	text := strings.Replace(scriptOf[p.Kind], `NAME = "example"`, "NAME = "+strconv.Quote(p.Name), 1)
	if p.Interpreter != "" {
		text = strings.Replace(text, DefaultInterpreter, p.Interpreter, 1)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, p.Command())
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o755)
	if errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("%s: %w", path, ErrExists)
	}
	if err != nil {
		return nil, err
	}
	_, err = f.WriteString(text)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, errors.Join(err, os.Remove(path))
	}
	return []string{p.Command()}, nil
}
