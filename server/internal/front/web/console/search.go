package console

import (
	"bytes"
	"encoding/hex"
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
	return records.Query{
		Topic: v.r.PathValue("name"), Partition: id, From: position(form.Get("from")), Decode: v.hasRegistry(),
		Where: v.conditions(), Text: form.Get("text"), Selects: newSearch(form.Get("key"), form.Get("text")).selects,
	}, err
}

func (v *visit) hasRegistry() bool { return v.gate.Records.Schemas != nil }

// search finds records by their bytes, and by the forms in which the console shows these.
type search struct {
	keys, texts [][]byte // alternatives; none: every record
}

func newSearch(key, text string) search { return search{meanings(key), meanings(text)} }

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
	return append(all, []byte(input))
}

func (s search) selects(r *records.Record) bool {
	isKey := func(b []byte) bool { return matchesAny(b, s.keys, bytes.Equal) }
	if !isKey(r.Key) && !isKey(r.DecodedKey.JSON) && !isKey(bytes.Trim(r.DecodedKey.JSON, `"`)) {
		return false
	}
	return records.HasPart(r, func(b []byte) bool { return matchesAny(b, s.texts, bytes.Contains) })
}

func matchesAny(b []byte, wanted [][]byte, matches func(b, wanted []byte) bool) bool {
	return len(wanted) == 0 || slices.ContainsFunc(wanted, func(one []byte) bool { return matches(b, one) || matches(withLetters(b), one) })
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
