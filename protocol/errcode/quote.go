package errcode

import (
	"strings"
	"unicode"
)

// Quote returns a name as one word of a POSIX shell, for a command that a message suggests. It escapes with backslashes,
// because the text of an Error can have no apostrophes, and may be cut before a closing quote. A character that a
// terminal would not show becomes a question mark. A leading dash gets a space before it, so that the name is no flag.
func Quote(name string) string {
	if name == "" {
		return `""`
	}
	var word strings.Builder
	if name[0] == '-' && name != "-" {
		word.WriteString(`\ `)
	}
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

// Unquote returns the name that an argument of a command means, after the shell has read the word from Quote.
func Unquote(argument string) string {
	if strings.HasPrefix(argument, " -") {
		return argument[1:]
	}
	return argument
}
