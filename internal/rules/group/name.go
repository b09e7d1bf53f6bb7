package group

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// nameBytesMax limits the id of a member, and the name of a group in all versions.
	nameBytesMax = 64
	// plainKeyBytesMax limits the names that are part of their key in the metadata store.
	// The metadata store allows keys of 1024 bytes, which have up to three for each byte.
	plainKeyBytesMax = 330
	// idBytesMax limits the name of a group before it is escaped.
	idBytesMax = 1024
)

func isWord(s string) bool {
	for i := range len(s) {
		if !isWordByte(s[i]) {
			return false
		}
	}
	return s != ""
}

func isWordByte(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '_' || c == '-'
}

// CheckMemberID returns an error unless id can be chosen as the id of a member: 1 to 64 of A-Z a-z 0-9 _ -.
func CheckMemberID(id string) *errcode.Error {
	if len(id) > nameBytesMax || !isWord(id) {
		return errcode.New(errcode.BadName, fmt.Sprintf("member id %.64q is not allowed", id), "use 1 to 64 of A-Z a-z 0-9 _ -")
	}
	return nil
}

// CheckName returns an error unless name can be the name of a group: the result of QueueName or FromKafka.
func CheckName(name string) *errcode.Error {
	if id := ToKafka(name); id != "" && len(id) <= idBytesMax && FromKafka(id) == name {
		return nil
	}
	return errcode.New(errcode.BadName, fmt.Sprintf("group name %q is not allowed", name[:min(len(name), nameBytesMax)]),
		"use 1 to 1024 of A-Z a-z 0-9 _ - and dots, such as billing, and %20 for a space; the group of SUB orders workers is orders:workers")
}

func isQueueName(name string) bool {
	pattern, queue, scoped := strings.Cut(name, ":")
	return scoped && address.ValidSubject(pattern) && isWord(strings.ReplaceAll(queue, "%", "_"))
}

// FromKafka returns the name of the group that Kafka's clients call id. The name of a queue's group stays. In other names,
// all bytes except A-Z a-z 0-9 _ - and dots are written as % and two hex digits. So is a leading dot, because of URLs.
func FromKafka(id string) string {
	if isQueueName(id) {
		return id
	}
	var name []byte
	for i := range len(id) {
		if c := id[i]; isWordByte(c) || c == '.' && i > 0 {
			name = append(name, c)
		} else {
			name = fmt.Appendf(name, "%%%02X", c)
		}
	}
	return string(name)
}

// ToKafka is the inverse of FromKafka.
func ToKafka(name string) string {
	if isQueueName(name) {
		return name
	}
	return UnescapeQueue(name)
}

// UnescapeQueue returns the name of a queue as the client has written it, from the part of QueueName behind the colon.
func UnescapeQueue(name string) string {
	text, err := url.PathUnescape(name)
	if err != nil {
		return name
	}
	return text
}

// QueueName returns the name of the group that SUB <pattern> <queue> joins. Two topics may have queues of one name, as in
// NATS.
func QueueName(pattern, queue string) string {
	name := append([]byte(pattern), ':')
	for i := range len(queue) {
		if c := queue[i]; isWordByte(c) {
			name = append(name, c)
		} else {
			name = fmt.Appendf(name, "%%%02X", c)
		}
	}
	return string(name)
}

// IsLong reports whether a valid name is too long to be the key of its group in the metadata.
func IsLong(name string) bool { return len(name) > plainKeyBytesMax }

// FromTyped returns the name of the group that a person means: by that name, or by the id that a Kafka program uses.
func FromTyped(text string) string {
	if CheckName(text) == nil {
		return text
	}
	return FromKafka(text)
}

// FromScript works like FromTyped for a text with characters beyond ASCII. It leaves other texts, so that a slip in the
// name of a new group or rule is refused.
func FromScript(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return text
	}
	return FromTyped(text)
}

// Display returns a name with its letters in place of escapes, if it is then still one harmless word for a terminal and a
// shell. FromTyped is its inverse.
func Display(name string) string {
	id := ToKafka(name)
	needsEscape := func(r rune) bool {
		if r <= unicode.MaxASCII {
			return !isWordByte(byte(r)) && r != '.' && r != ':'
		}
		return r == unicode.ReplacementChar || !unicode.IsPrint(r)
	}
	if strings.ContainsFunc(id, needsEscape) || FromScript(id) != name {
		return name
	}
	return id
}
