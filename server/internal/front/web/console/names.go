package console

import (
	"regexp"
	"strings"
	"unicode"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

// groupName returns the name of a group or a transactional id as its client has written it. The name stays escaped if a
// page could not show it exactly, because it would then look like another name.
func groupName(name string) string {
	written := group.ToKafka(name)
	if pattern, queue, isQueue := strings.Cut(name, ":"); isQueue {
		written = pattern + ":" + group.UnescapeQueue(queue)
	}
	isInvisible := func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) }
	if strings.ContainsFunc(written, isInvisible) || strings.Join(strings.Fields(written), " ") != written {
		return name
	}
	return written
}

var escapedName = regexp.MustCompile(`[-.\w]*(%[0-9A-F]{2}[-.\w]*)+`)

// unescapeNames applies groupName within a message about groups or transactions. It is not for advice, because commands
// need the escaped names.
func unescapeNames(text string) string { return escapedName.ReplaceAllStringFunc(text, groupName) }
