package format

import (
	"bytes"
	"fmt"
	"unicode"
	"unicode/utf8"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// AppendVisible appends text with escapes for the bytes that could control a terminal. Tabs and line ends stay, and JSON
// stays valid.
func AppendVisible(dst, text []byte) []byte {
	for len(text) > 0 {
		c, size := utf8.DecodeRune(text)
		isSpacing := c == '\t' || c == '\n' || bytes.HasPrefix(text, []byte("\r\n"))
		switch {
		case c < ' ' && !isSpacing, c == utf8.RuneError && size == 1:
			dst = fmt.Appendf(dst, `\x%02x`, text[0])
		case unicode.IsControl(c) && !isSpacing:
			dst = fmt.Appendf(dst, `\u%04x`, c)
		default:
			dst = append(dst, text[:size]...)
		}
		text = text[size:]
	}
	return dst
}

// AppendVisible is Append for a terminal. The pattern's own codes stay.
func (f *Format) AppendVisible(dst []byte, r *trunkline.Record) []byte {
	for _, p := range f.parts {
		field := Format{parts: []part{{verb: p.verb}}}
		dst = append(dst, p.text...)
		dst = AppendVisible(dst, field.Append(nil, r))
	}
	return dst
}
