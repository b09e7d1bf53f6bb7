package errcode

import (
	"strings"
	"unicode"
)

// Quote returns a name as one word of a POSIX shell, for a command that a message suggests. It escapes with backslashes,
// because the text of an Error can have no apostrophes, and may be cut before a closing quote. A character that a
// terminal would not show becomes a question mark.
func Quote(name string) string {
	if name == "" {
		return `""`
	}
	var word strings.Builder
	for _, r := range name {
		switch {
		case !unicode.IsGraphic(r) || r == unicode.ReplacementChar:
			word.WriteString(`\?`)
		case unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("_@%+=:,./-", r):
			word.WriteRune(r)
		default:
			word.WriteByte('\\')
			word.WriteRune(r)
		}
	}
	return word.String()
}
