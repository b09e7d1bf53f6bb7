package console

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// conditions returns the fields for conditions that the user has filled.
func (v *visit) conditions() []string {
	return slices.DeleteFunc(slices.Clone(v.r.Form["where"]), func(text string) bool { return strings.TrimSpace(text) == "" })
}

// query returns the search that the form describes, from its start.
func (v *visit) query() (records.Query, *errcode.Error) {
	form := v.r.Form
	id, err := parsePartition(form.Get("partition"))
	search := newSearch(form.Get("key"), form.Get("text"))
	q := records.Query{
		Topic: v.r.PathValue("name"), Partition: id, From: position(form.Get("from")), Clamps: true, Decode: v.hasRegistry(),
		Where: v.conditions(), Text: form.Get("text"), Selects: search.selects,
	}
	if len(search.keys) > 0 {
		q.Key = search.keys[0]
	}
	return q, err
}

func (v *visit) hasRegistry() bool { return v.gate.Records.Schemas != nil }

// search finds records by their bytes, and by the forms in which the console shows these.
type search struct {
	keys, texts [][]byte // alternatives; none: every record
	hasJSON     bool     // an input may be a piece of JSON
}

func newSearch(key, text string) search {
	return search{meanings(key), meanings(text), strings.ContainsAny(key+text, `"{[`)}
}

// meanings returns the bytes for which an input can stand.
func meanings(input string) (all [][]byte) {
	if input == "" {
		return nil
	}
	if digits, isHex := strings.CutPrefix(strings.TrimSpace(input), "0x"); isHex {
		if binary, err := hex.DecodeString(digits); err == nil && len(binary) > 0 {
			all = append(all, binary)
		}
	}
	all = append(all, []byte(input))
	if compact := withoutSpace(input); compact != input && strings.ContainsAny(input, `"{[`) {
		all = append(all, []byte(compact))
	}
	return all
}

// endOfString matches a piece of JSON that begins inside a string, such as `name": 1`.
var endOfString = regexp.MustCompile(`^[^"{\[]*[^"{\[\s:,]"\s*[:,}\]]`)

// withoutSpace removes the white space outside the strings of a piece of JSON.
func withoutSpace(piece string) string {
	var compact []byte
	inString := endOfString.MatchString(piece)
	for i := 0; i < len(piece); i++ {
		switch c := piece[i]; {
		case c == '\\' && i+1 < len(piece):
			compact = append(compact, c)
			i++
		case c == '"':
			inString = !inString
		case !inString && strings.IndexByte(jsonSpace, c) >= 0:
			continue
		}
		compact = append(compact, piece[i])
	}
	return string(compact)
}

const jsonSpace = " \t\r\n"

func (s search) selects(r *records.Record) bool {
	isKey := func(b []byte) bool { return s.matchesAny(b, s.keys, bytes.Equal) }
	if !isKey(r.Key) && !isKey(r.DecodedKey.JSON) && !isKey(bytes.Trim(r.DecodedKey.JSON, `"`)) {
		return false
	}
	return records.HasPart(r, func(b []byte) bool { return s.matchesAny(b, s.texts, bytes.Contains) })
}

func (s search) matchesAny(b []byte, wanted [][]byte, matches func(b, wanted []byte) bool) bool {
	has := func(b []byte) bool {
		return slices.ContainsFunc(wanted, func(one []byte) bool { return matches(b, one) || matches(withSlashes(withLetters(b)), one) })
	}
	if len(wanted) == 0 || has(b) {
		return true
	}
	var compact bytes.Buffer
	return s.hasJSON && bytes.ContainsAny(b, jsonSpace) && json.Compact(&compact, b) == nil && has(compact.Bytes())
}

// withSlashes replaces the escaped slashes that PHP writes in JSON. Without them it returns b.
func withSlashes(b []byte) []byte {
	if !bytes.Contains(b, []byte(`\/`)) {
		return b
	}
	return bytes.ReplaceAll(b, []byte(`\/`), []byte("/"))
}

// withLetters replaces JSON's escapes of visible characters by these. Without such escapes it returns b.
func withLetters(b []byte) []byte {
	if !bytes.Contains(b, []byte(`\u`)) {
		return b
	}
	text := make([]byte, 0, len(b))
	for len(b) > 0 {
		letter, size := readEscape(b)
		if utf16.IsSurrogate(letter) {
			low, more := readEscape(b[size:])
			letter, size = utf16.DecodeRune(letter, low), size+more
		}
		switch {
		case unicode.IsPrint(letter) && !strings.ContainsRune("\"\\\ufffd", letter):
			text = utf8.AppendRune(text, letter)
		case bytes.HasPrefix(b, []byte(`\\`)):
			size = 2
			text = append(text, b[:size]...)
		default:
			size = 1
			text = append(text, b[0])
		}
		b = b[size:]
	}
	return text
}

// readEscape reads an escape such as \u00e9 with which b begins, or returns twice 0.
func readEscape(b []byte) (_ rune, size int) {
	size = len(`\u00e9`)
	if len(b) < size || b[0] != '\\' || b[1] != 'u' {
		return 0, 0
	}
	n, err := strconv.ParseUint(string(b[2:size]), 16, 16)
	if err != nil {
		return 0, 0
	}
	return rune(n), size
}
