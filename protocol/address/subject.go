package address

import (
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// TopicBytesMax bounds a topic's name: with the partition behind it, it is the name of a directory.
const TopicBytesMax = 249

// Subjects that are always live: reply subjects of NATS libraries and their service discovery.
const (
	inboxPrefix    = "_INBOX."
	inboxPattern   = inboxPrefix + ">"
	servicePattern = "$SRV.>"
)

// flaw is the reason for which a name is no topic name.
type flaw uint8

const (
	noFlaw flaw = iota
	flawEmpty
	flawLong
	flawByte
	flawInbox
	flawReserved
	// The following ones are allowed in Kafka. A topic with such a name is never created by a publish.
	flawToken
	flawOurs
)

const nameHint = "use tokens of A-Z a-z 0-9 _ - joined by single dots, at most 249 bytes, such as orders.eu"

// groupsTopic is the name of the server's own topic.
const groupsTopic = "__groups"

// ValidTopic returns nil for a name that a topic can have, and otherwise a BAD_NAME error with the reason.
func ValidTopic(name string) error {
	if findFlaw(name) >= flawToken {
		return nil
	}
	return ValidPlainTopic(name)
}

// IsPlain reports whether ValidPlainTopic accepts a name.
func IsPlain[T string | []byte](name T) bool { return findFlaw(name) == noFlaw }

// ValidPlainTopic is ValidTopic for a topic that is created on demand. It also refuses empty tokens and a leading __.
func ValidPlainTopic(name string) error {
	var what string
	switch findFlaw(name) {
	case noFlaw:
		return nil
	case flawEmpty:
		what = "a topic's name is empty"
	case flawLong:
		what = fmt.Sprintf("topic name %q… has %d bytes", errcode.Clip(name), len(name))
	case flawToken:
		what = fmt.Sprintf("topic name %q has an empty token", errcode.Clip(name))
	case flawByte:
		what = fmt.Sprintf("topic name %q has a character that is not allowed", errcode.Clip(name))
	case flawReserved:
		return errcode.New(errcode.BadName, fmt.Sprintf("topic name %q is reserved", name), "choose another name")
	case flawOurs:
		return errcode.New(errcode.BadName, fmt.Sprintf("topic name %q begins with __", errcode.Clip(name)), "choose another name, or create the topic first")
	case flawInbox:
		return errcode.New(errcode.BadName, fmt.Sprintf("topic name %q begins with _INBOX.", errcode.Clip(name)),
			"choose another name: these are for replies and never stored")
	}
	return errcode.New(errcode.BadName, what, nameHint)
}

func findFlaw[T string | []byte](name T) flaw {
	switch {
	case len(name) == 0:
		return flawEmpty
	case len(name) > TopicBytesMax:
		return flawLong
	}
	token, hasEmpty := 0, false
	for i := range len(name) {
		switch c := name[i]; {
		case c == '.':
			token, hasEmpty = 0, hasEmpty || token == 0
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_', c == '-':
			token++
		default:
			return flawByte
		}
	}
	switch {
	case string(name) == "." || string(name) == ".." || string(name) == groupsTopic:
		return flawReserved
	case len(name) >= len(inboxPrefix) && string(name[:len(inboxPrefix)]) == inboxPrefix:
		return flawInbox
	case hasEmpty || token == 0:
		return flawToken
	case len(name) >= 2 && name[0] == '_' && name[1] == '_':
		return flawOurs
	}
	return noFlaw
}

// Fold returns the same text for names that must not both exist: it replaces "." by "_". Kafka has the same rule,
// because its metrics cannot distinguish such names.
func Fold(name string) string { return strings.ReplaceAll(name, ".", "_") }

// IsLive reports whether a subject can never be a topic: replies, service discovery, subjects that match one of
// patterns, and invalid topic names.
func IsLive(subject []byte, patterns []string) bool {
	if f := findFlaw(subject); f != noFlaw && f < flawToken || Match(servicePattern, subject) {
		return true
	}
	for _, p := range patterns {
		if Match(p, subject) {
			return true
		}
	}
	return false
}

// HasWildcard reports whether a subject is a pattern: a token is *, or the last one is >.
func HasWildcard[T string | []byte](subject T) bool {
	for start := 0; start <= len(subject); {
		end := tokenEnd(subject, start)
		if end == start+1 && (subject[start] == '*' || subject[start] == '>' && end == len(subject)) {
			return true
		}
		start = end + 1
	}
	return false
}

// ValidSubject reports whether NATS takes the subject in a SUB: no blank or control byte, no empty token, and > only as
// the last token. * and > inside a longer token are ordinary.
func ValidSubject[T string | []byte](subject T) bool {
	for i := range len(subject) {
		if c := subject[i]; c <= ' ' || c == 0x7f {
			return false
		}
	}
	for start := 0; start <= len(subject); {
		end := tokenEnd(subject, start)
		if end == start || end == start+1 && subject[start] == '>' && end != len(subject) {
			return false
		}
		start = end + 1
	}
	return true
}

// Match reports whether a subject without wildcards matches a pattern. * matches one token, and > at the end matches
// one or more. A name with an empty token matches only itself.
func Match[P, S string | []byte](pattern P, subject S) bool {
	p, s := 0, 0
	for {
		if p > len(pattern) || s > len(subject) {
			return p > len(pattern) && s > len(subject)
		}
		pEnd, sEnd := tokenEnd(pattern, p), tokenEnd(subject, s)
		if sEnd == s {
			return len(subject) > 0 && string(pattern) == string(subject)
		}
		single := pEnd == p+1
		switch {
		case single && pattern[p] == '>' && pEnd == len(pattern):
			return ValidSubject(subject[s:])
		case single && pattern[p] == '*':
		case string(pattern[p:pEnd]) != string(subject[s:sEnd]):
			return false
		}
		p, s = pEnd+1, sEnd+1
	}
}

// Overlap reports whether there is a subject that matches both patterns.
func Overlap(a, b string) bool {
	for {
		tokenA, restA, moreA := strings.Cut(a, ".")
		tokenB, restB, moreB := strings.Cut(b, ".")
		switch {
		case tokenA == ">" && !moreA, tokenB == ">" && !moreB:
			return true
		case tokenA != tokenB && tokenA != "*" && tokenB != "*", moreA != moreB:
			return false
		case !moreA:
			return true
		}
		a, b = restA, restB
	}
}

func tokenEnd[T string | []byte](s T, start int) int {
	for start < len(s) && s[start] != '.' {
		start++
	}
	return start
}
