package words

import (
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Effect describes what a move of a group's position does to the records.
func Effect(m answer.Move) string {
	bound := ""
	if m.AtMost {
		bound = "at most "
	}
	var parts []string
	if m.Skips > 0 {
		parts = append(parts, "skips "+bound+Records(m.Skips))
	}
	if m.Repeats > 0 {
		parts = append(parts, "reads "+bound+Records(m.Repeats)+" again")
	}
	switch {
	case len(parts) > 0:
		return strings.Join(parts, ", and ")
	case m.From < 0:
		return "begins here"
	case m.From == m.To:
		return "no change"
	}
	return "skips and repeats no records"
}
