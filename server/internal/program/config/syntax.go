package config

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// oddSpaces look like a space in an editor, and are letters for YAML.
var oddSpaces = map[rune]string{
	'\u00a0': "a no-break space", '\u2007': "a figure space", '\u202f': "a narrow no-break space", '\u3000': "an ideographic space",
	'\u200b': "a zero-width space", '\ufeff': "a byte order mark",
}

// syntaxFault describes an error in YAML and names its line.
func syntaxFault(path string, text []byte, err error) string {
	line := faultyLine(text)
	if cause := spacingFault(text); cause != "" {
		return path + ":" + cause
	}
	what := strings.ReplaceAll(strings.TrimPrefix(err.Error(), "yaml: "), "\n", " ")
	if rest, ok := strings.CutPrefix(what, "line "); ok {
		_, what, _ = strings.Cut(rest, ": ") // its line is often that of the group before
	}
	for theirs, ours := range map[string]string{
		"mapping values are not allowed": "a key is indented too far, or a value with a colon needs quotes",
		"could not find expected ':'":    "a key has no colon and value after it",
		"did not find expected key":      "the line does not fit those above; indent the keys of a group alike",
		"did not find expected '-'":      "the line does not fit the list above",
		"found unexpected end of stream": "a quote or bracket that is opened here is not closed",
		"did not find expected ',' or":   "a list or group in brackets is not closed, or lacks a comma",
		"unknown anchor":                 "a value that begins with * needs quotes",
		"cannot start any token":         "a value that begins with this character needs quotes",
		"did not find expected alphabet": "a value that begins with * or & needs quotes",
	} {
		if strings.Contains(what, theirs) {
			what = ours
		}
	}
	return fmt.Sprintf("%s:%d: not valid YAML: %s", path, line, what)
}

// faultyLine is the line behind the longest beginning of text that is YAML.
func faultyLine(text []byte) int {
	lines := bytes.SplitAfter(text, []byte("\n"))
	for n, end := len(lines), len(text); n > 0; n-- {
		end -= len(lines[n-1])
		var document yaml.Node
		if yaml.Unmarshal(text[:end], &document) == nil {
			return n
		}
	}
	return 1
}

// spacingFault describes the first line that is not valid UTF-8, is indented by a tab, or contains a character that
// only looks like a space. It returns "" if there is none. Comments are ignored.
func spacingFault(text []byte) string {
	for i, line := range strings.Split(string(text), "\n") {
		if !utf8.ValidString(line) {
			return fmt.Sprintf("%d: the file is not UTF-8; save it with that encoding", i+1)
		}
		line, _, _ = strings.Cut(line, "#")
		if indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]; strings.Contains(indent, "\t") && strings.TrimSpace(line) != "" {
			return fmt.Sprintf("%d: the line is indented with a tab; YAML takes spaces only", i+1)
		}
		for _, c := range line {
			if name, odd := oddSpaces[c]; odd && (c != '\ufeff' || i > 0) {
				return fmt.Sprintf("%d: the line has %s (U+%04X), which looks like a space or like nothing; write a plain space", i+1, name, c)
			}
		}
	}
	return ""
}

// octalWarning says that YAML reads a number otherwise than people do; empty: it does not.
func octalWarning(name string, n *yaml.Node, value any) string {
	digits := strings.TrimLeft(n.Value, "+-")
	if n.Tag != "!!int" || len(digits) < 2 || digits[0] != '0' || strings.Trim(digits, "0123456789") != "" {
		return ""
	}
	return fmt.Sprintf("%s: %s is an octal number in YAML: %v is taken; write it without the leading 0", name, n.Value, value)
}
