package schema

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// A value is valid, compact JSON. It is read in place, because a tree would take many times its size.
type value string

// The kinds of values are named by their first byte.
const (
	kindObject = '{'
	kindArray  = '['
	kindString = '"'
	kindNull   = 'n'
	kindBool   = 't'
	kindNumber = '0'
)

const (
	valueBytes  = 16 // memory of a string header or an interface
	memberBytes = 64 // memory of one name in a set
)

func kindOf(first byte) byte {
	switch first {
	case kindObject, kindArray, kindString, kindNull:
		return first
	case 't', 'f':
		return kindBool
	}
	return kindNumber
}

func (v value) kind() byte { return kindOf(v[0]) }

// scan returns the length and the nesting depth of the JSON value at the start of text.
func scan[T value | []byte](text T) (length, deepest int) {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			for i++; i < len(text) && text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			depth++
			deepest = max(deepest, depth)
		case '}', ']':
			if depth == 0 {
				return i, deepest
			}
			depth--
		case ',', ':':
			if depth == 0 {
				return i, deepest
			}
		}
	}
	return len(text), deepest
}

// appendCompact validates JSON, and appends it without white space.
func appendCompact(out, text []byte) ([]byte, error) {
	if !utf8.Valid(text) {
		return nil, errNotUTF8
	}
	if _, depth := scan(text); depth > DepthMax {
		return nil, errDepth
	}
	buffer := bytes.NewBuffer(out)
	if err := json.Compact(buffer, text); err != nil {
		return nil, fmt.Errorf("the text is not valid JSON: %w", err)
	}
	return buffer.Bytes(), nil
}

// parse also charges for the copies that unescaping a string and decoding its base64 need later.
func (j *job) parse(text []byte) (value, error) {
	if !j.charge(5 * len(text)) {
		return "", j.err
	}
	compact, err := appendCompact(nil, text)
	return value(compact), err
}

// items yields the elements of an array, or in turn the names and the values of an object.
func (v value) items() iter.Seq2[int, value] {
	return func(yield func(int, value) bool) {
		rest := v[1:]
		for i := 0; len(rest) > 1; i++ {
			length, _ := scan(rest)
			if !yield(i, rest[:length]) {
				return
			}
			rest = rest[length+1:]
		}
	}
}

func (v value) members() iter.Seq2[string, value] {
	return func(yield func(string, value) bool) {
		var name string
		for i, item := range v.items() {
			if i%2 == 0 {
				name = item.text()
			} else if !yield(name, item) {
				return
			}
		}
	}
}

// member returns "" if the object has no such member.
func (v value) member(name string) value {
	for key, member := range v.members() {
		if key == name {
			return member
		}
	}
	return ""
}

func (v value) count() (n int) {
	for range v.items() {
		n++
	}
	if v.kind() == kindObject {
		return n / 2
	}
	return n
}

// text returns the content of a string, and the JSON of any other value.
func (v value) text() string {
	if v.kind() != kindString {
		return string(v)
	}
	if !strings.Contains(string(v), `\`) {
		return string(v[1 : len(v)-1])
	}
	var text string
	_ = json.Unmarshal([]byte(v), &text) // a value is valid
	return text
}

// checkInput refuses JSON that would be changed silently, and numbers that are too expensive to calculate with.
func (j *job) checkInput(v value) error {
	if err := j.stepOver(len(v)); err != nil {
		return err
	}
	switch v.kind() {
	case kindNumber:
		_, _, err := splitNumber(string(v))
		return err
	case kindString:
		return checkSurrogates(string(v))
	case kindArray:
		for i, item := range v.items() {
			if err := j.checkInput(item); err != nil {
				return inItem(i, err)
			}
		}
	case kindObject:
		seen := map[string]bool{}
		var name string
		for i, item := range v.items() {
			if i%2 == 0 {
				name = item.text()
				if seen[name] {
					return inField(name, errDuplicate)
				}
				j.charge(memberBytes)
				seen[name] = true
			}
			if err := j.checkInput(item); err != nil {
				return inField(name, err)
			}
		}
		j.release(len(seen) * memberBytes)
	}
	return nil
}

// checkSurrogates refuses escapes that encoding/json would replace with U+FFFD.
func checkSurrogates(quoted string) error {
	escape := func(at int) rune {
		if !strings.HasPrefix(quoted[at:], `\u`) {
			return 0
		}
		code, _ := strconv.ParseUint(quoted[at+2:at+6], 16, 16)
		return rune(code)
	}
	for i := 0; i < len(quoted); i++ {
		if quoted[i] != '\\' {
			continue
		}
		if first := escape(i); utf16.IsSurrogate(first) {
			if utf16.DecodeRune(first, escape(i+6)) == utf8.RuneError {
				return fmt.Errorf("%s is only half of a Unicode surrogate pair", quoted[i:i+6])
			}
			i += 6
		}
		i++
	}
	return nil
}

// splitNumber returns a JSON number as signed digits times a power of ten. The digits have no zeros at either end, so
// they are empty for zero.
func splitNumber(number string) (digits string, exponent int, err error) {
	if at := strings.IndexAny(number, "eE"); at >= 0 {
		exponent, err = strconv.Atoi(number[at+1:])
		number = number[:at]
	}
	if err != nil || len(number) > DigitsMax+len("-0.") || exponent > DigitsMax || exponent < -DigitsMax {
		return "", 0, errDigits
	}
	number, negative := strings.CutPrefix(number, "-")
	whole, fraction, _ := strings.Cut(number, ".")
	digits = strings.TrimRight(whole+fraction, "0")
	exponent += len(whole) - len(digits)
	digits = strings.TrimLeft(digits, "0")
	if negative && digits != "" {
		digits = "-" + digits
	}
	return digits, exponent, nil
}

func isNumber(text string) bool {
	return strings.Trim(text, "+-.0123456789eE") == "" && json.Valid([]byte(text))
}

// unquoteNumber returns the number that a string contains, and any other value unchanged.
func (v value) unquoteNumber() value {
	if v.kind() == kindString {
		if text := v.text(); isNumber(text) {
			return value(text)
		}
	}
	return v
}

// scaled returns the digits of a number times 10^scale, or "" unless that is a whole number.
func (v value) scaled(scale int) string {
	if v.kind() != kindNumber {
		return ""
	}
	digits, exponent, err := splitNumber(string(v))
	switch {
	case err == nil && digits == "":
		return "0"
	case err != nil || exponent+scale < 0:
		return ""
	}
	return digits + strings.Repeat("0", exponent+scale)
}

func (v value) signed(bits int) (int64, error) {
	n, err := strconv.ParseInt(v.scaled(0), 10, bits)
	if err != nil {
		lowest := int64(-1) << (bits - 1)
		return 0, expected(fmt.Sprintf("a whole number from %d to %d", lowest, ^lowest), v)
	}
	return n, nil
}

func (v value) unsigned(bits int) (uint64, error) {
	n, err := strconv.ParseUint(v.scaled(0), 10, bits)
	if err != nil {
		return 0, expected(fmt.Sprintf("a whole number from 0 to %d", uint64(math.MaxUint64)>>(64-bits)), v)
	}
	return n, nil
}

// float returns the bits of the nearest IEEE 754 number of 4 or 8 bytes. It does not round an integer.
func (v value) float(bytes int) (uint64, error) {
	if v.kind() != kindNumber && v != `"NaN"` && v != `"Infinity"` && v != `"-Infinity"` {
		return 0, expected("a number", v)
	}
	text := v.text()
	f, err := strconv.ParseFloat(text, 8*bytes)
	if err != nil || f == 0 && v.scaled(0) != "0" {
		return 0, fmt.Errorf("%s is out of range for a floating-point number of %d bits", brief(text), 8*bytes)
	}
	if v.kind() == kindNumber && !strings.ContainsAny(text, ".eE") {
		exact := strconv.FormatFloat(f, 'f', 0, 64)
		if text != exact && text != strconv.FormatFloat(f, 'f', -1, 8*bytes) {
			return 0, fmt.Errorf("%s would be rounded to %s in a floating-point number of %d bits", brief(text), exact, 8*bytes)
		}
	}
	if math.IsNaN(f) {
		f = math.Float64frombits(0x7ff8 << 48) // the NaN that Java and Python write
	}
	if bytes == 4 {
		return uint64(math.Float32bits(float32(f))), nil
	}
	return math.Float64bits(f), nil
}

func (v value) boolean() (uint64, error) {
	switch v {
	case "false":
		return 0, nil
	case "true":
		return 1, nil
	}
	return 0, expected("true or false", v)
}

func (v value) bytes() ([]byte, error) {
	if v.kind() != kindString {
		return nil, expected("a string in base64", v)
	}
	text := v.text()
	encoding := base64.StdEncoding
	if strings.ContainsAny(text, "-_") {
		encoding = base64.URLEncoding
	}
	data, err := encoding.DecodeString(text)
	if err != nil {
		return nil, errors.New("the string is not valid base64, which is how bytes are written")
	}
	return data, nil
}
