package group

import (
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Missed is a range of offsets whose records were deleted before a group read them.
type Missed struct {
	Partition
	Range
}

// Notice returns the error that the members get. The protocol fixes its first three words, which ParseMissed reads.
func (m Missed) Notice() *errcode.Error {
	first := address.AppendAddress(nil, m.Topic, m.ID, m.From)
	last := address.AppendAddress(nil, m.Topic, m.ID, m.To-1)
	return errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s to %s were deleted before the group read them", first, last),
		"the group continues with the remaining records")
}

// ParseMissed reads the text of a Notice. It returns false for any other text.
func ParseMissed(text string) (Missed, bool) {
	from, rest, _ := strings.Cut(text, " to ")
	to, _, _ := strings.Cut(rest, " ")
	first, errFirst := address.Parse([]byte(from))
	last, errLast := address.Parse([]byte(to))
	if errFirst != nil || errLast != nil || first.Position.Kind != address.Offset || last.Position.Kind != address.Offset {
		return Missed{}, false
	}
	offsets := Range{From: record.Offset(first.Position.N), To: record.Offset(last.Position.N) + 1}
	return Missed{Partition{Topic: string(first.Topic), ID: first.Partition}, offsets}, true
}
