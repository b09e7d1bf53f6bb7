package bridge

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Values are the fields of a message that templates can use.
type Values struct {
	Subject   string // of an imported message
	Topic     string // of an exported record
	Partition int32
	Key       []byte
	Header    func(name string) string // nil: no headers
}

// fieldKind says what a part of a template stands for.
type fieldKind uint8

const (
	fieldText fieldKind = iota
	fieldSubject
	fieldToken // what a wildcard has matched
	fieldHeader
	fieldTopic
	fieldPartition
	fieldKey
)

// use says where the result of a template is used, and so which characters it can have.
type use uint8

const (
	asTopic use = iota
	asSubject
	asKey
)

type part struct {
	kind  fieldKind
	text  string // the text, or the header's name
	token int    // index of the subject's token, from 0
	rest  bool   // the token and all after it
}

// Template is a text with fields in braces, such as "invoices.{key}". It is immutable.
type Template struct {
	parts []part
	use   use
}

const (
	importFields = "{subject}, {1} for what the first wildcard has matched, and {header.NAME}"
	exportFields = "{topic}, {partition}, {key} and {header.NAME}"
)

// Topic returns the template of the topic.
func (in *Import) Topic() (*Template, error) { return parseTemplate(in.To, asTopic, in.field) }

// KeyTemplate returns the template of the key, or nil if there is none.
func (in *Import) KeyTemplate() (*Template, error) {
	if in.Key == "" {
		return nil, nil
	}
	return parseTemplate(in.Key, asKey, in.field)
}

// SubjectTemplate returns the template of the subject.
func (out *Export) SubjectTemplate() (*Template, error) {
	return parseTemplate(out.Subject, asSubject, exportField)
}

func parseTemplate(text string, to use, field func(name string) (part, error)) (*Template, error) {
	t := &Template{use: to}
	for rest := text; rest != ""; {
		fixed, behind, found := strings.Cut(rest, "{")
		if fixed != "" {
			t.parts = append(t.parts, part{text: fixed})
		}
		if strings.Contains(fixed, "}") || found && !strings.Contains(behind, "}") {
			return nil, fmt.Errorf("%.64q has a brace without its counterpart", text)
		}
		if !found {
			break
		}
		var name string
		name, rest, _ = strings.Cut(behind, "}")
		p, err := field(name)
		if err != nil {
			return nil, err
		}
		t.parts = append(t.parts, p)
	}
	return t, nil
}

// field parses a field of an import. Numbers refer to the wildcards of the subject.
func (in *Import) field(name string) (part, error) {
	if name == "subject" {
		return part{kind: fieldSubject}, nil
	}
	if header, ok := strings.CutPrefix(name, "header."); ok && header != "" {
		return part{kind: fieldHeader, text: header}, nil
	}
	n, err := strconv.Atoi(name)
	if err != nil || n < 1 {
		return part{}, fmt.Errorf("there is no field {%.64s}; there are %s", name, importFields)
	}
	tokens := strings.Split(in.Subject, ".")
	wildcards := 0
	for i, token := range tokens {
		if token == "*" || token == ">" {
			if wildcards++; wildcards == n {
				return part{kind: fieldToken, token: i, rest: token == ">"}, nil
			}
		}
	}
	return part{}, fmt.Errorf("{%d} stands for what wildcard %d of subject has matched, but subject has %d wildcards", n, n, wildcards)
}

func exportField(name string) (part, error) {
	if header, ok := strings.CutPrefix(name, "header."); ok && header != "" {
		return part{kind: fieldHeader, text: header}, nil
	}
	names := []string{"topic", "partition", "key"}
	if i := slices.Index(names, name); i >= 0 {
		return part{kind: []fieldKind{fieldTopic, fieldPartition, fieldKey}[i]}, nil
	}
	return part{}, fmt.Errorf("there is no field {%.64s}; there are %s", name, exportFields)
}

// Fixed returns the text of a template without fields.
func (t *Template) Fixed() (string, bool) {
	if len(t.parts) == 1 && t.parts[0].kind == fieldText {
		return t.parts[0].text, true
	}
	return "", len(t.parts) == 0
}

// Expand appends the template with its fields filled in. In topics and subjects, characters that these cannot have
// become _, and so does an empty field.
func (t *Template) Expand(dst []byte, v Values) []byte {
	for i := range t.parts {
		p := &t.parts[i]
		start := len(dst)
		switch p.kind {
		case fieldText:
			dst = append(dst, p.text...)
			continue
		case fieldSubject:
			dst = append(dst, v.Subject...)
		case fieldToken:
			dst = append(dst, tokenOf(v.Subject, p.token, p.rest)...)
		case fieldTopic:
			dst = append(dst, v.Topic...)
		case fieldPartition:
			dst = strconv.AppendInt(dst, int64(v.Partition), 10)
		case fieldKey:
			dst = append(dst, v.Key...)
		case fieldHeader:
			if v.Header != nil {
				dst = append(dst, v.Header(p.text)...)
			}
		}
		if t.use == asKey {
			continue
		}
		if len(dst) == start {
			dst = append(dst, '_')
		}
		t.clean(dst[start:])
	}
	return dst
}

// Pattern returns a pattern for the subjects of records that differ from v only in their key and headers.
func (t *Template) Pattern(v Values) string {
	const mark = "\uFFFF" // no character, so a template does not contain it
	v.Key, v.Header = []byte(mark), func(string) string { return mark }
	tokens := strings.Split(string(t.Expand(nil, v)), ".")
	for i, token := range tokens {
		if strings.Contains(token, mark) {
			tokens[i] = "*"
		}
	}
	return strings.Join(tokens, ".")
}

// clean replaces characters that a topic or subject cannot have, and dots that would make an empty token.
func (t *Template) clean(value []byte) {
	for i, c := range value {
		switch {
		case c == '.':
			if i == 0 || i == len(value)-1 || value[i-1] == '.' {
				value[i] = '_'
			}
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_', c == '-':
		case t.use == asTopic, c <= ' ', c == 0x7f, c == '*', c == '>':
			value[i] = '_'
		}
	}
}

// tokenOf returns the token of a subject with this index, or "". With rest it returns everything from there on.
func tokenOf(subject string, index int, rest bool) string {
	for ; index > 0; index-- {
		_, after, ok := strings.Cut(subject, ".")
		if !ok {
			return ""
		}
		subject = after
	}
	if rest {
		return subject
	}
	token, _, _ := strings.Cut(subject, ".")
	return token
}

// plain removes the protocol's error code, which has no meaning in a configuration.
func plain(err error) error { return errors.New(errcode.From(err, errcode.BadName).Text()) }
