package address

import (
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
)

// Bounds of the subjects that a topic records.
const (
	recordedMax      = 2000
	recordedBytesMax = 128 << 10 // total size of the patterns, so that the topic fits into one value of the metadata store
)

// ParseRecorded splits the value of the topic setting "subjects" into its patterns. It returns false if a topic cannot
// record these.
func ParseRecorded(value string) (patterns []string, ok bool) {
	if value == "" {
		return nil, true
	}
	patterns = strings.Split(value, ",")
	if len(patterns) > recordedMax || len(value) > recordedBytesMax {
		return nil, false
	}
	var earlier patterntree.Tree[int]
	overlapping := make(map[int]bool)
	for i, p := range patterns {
		if !ValidSubject(p) || namesReserved(p) {
			return nil, false
		}
		earlier.Collect(p, overlapping)
		if len(overlapping) > 0 {
			return nil, false
		}
		earlier.Add(p, i)
	}
	return patterns, true
}

// namesReserved reports whether a pattern names subjects of the server or of replies. Patterns that begin with a wildcard do not
// match these subjects. JetStream's advisories may be recorded.
func namesReserved(pattern string) bool {
	first, _, _ := strings.Cut(pattern, ".")
	return first == "$JS" && !strings.HasPrefix(pattern, "$JS.EVENT.") || first == "$SYS" || first == "$SRV" || first == "_INBOX"
}

// Records reports whether a topic with a pattern records a subject. A wildcard at the start of the pattern does not stand for
// the subjects of servers and for replies.
func Records[T string | []byte](pattern string, subject T) bool {
	if !Match(pattern, subject) {
		return false
	}
	wild := pattern[0] == '*' && (len(pattern) == 1 || pattern[1] == '.') || pattern == ">"
	return !wild || subject[0] != '$' && !Match(inboxPattern, subject)
}

// RecordsSome reports whether a topic with patterns records subjects that match a subject or pattern.
func RecordsSome(patterns []string, subject string) bool {
	for _, p := range patterns {
		if Overlap(p, subject) && (HasWildcard(subject) || Records(p, subject)) {
			return true
		}
	}
	return false
}
