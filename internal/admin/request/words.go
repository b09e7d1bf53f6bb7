package request

import (
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Words spells a request as a person would type it. The audit log shows changes in this form, and requests about
// groups travel to other brokers in it. It returns nil for the requests that need neither, or that only the text
// protocol has.
func Words(r Admin) []string {
	switch r := r.(type) {
	case CreateTopic:
		return append([]string{"TOPIC", "CREATE", r.Name}, r.written...)
	case AlterTopic:
		return append([]string{"TOPIC", "ALTER", r.Name}, r.written...)
	case TrimTopic:
		return []string{"TOPIC", "TRIM", r.To.String()}
	case CompactTopic:
		return []string{"TOPIC", "COMPACT", r.Name}
	case DeleteTopic:
		return []string{"TOPIC", "DELETE", r.Name}
	case ListGroups:
		return []string{"GROUP", "LIST"}
	case GroupInfo:
		return []string{"GROUP", "INFO", r.Name}
	case GroupLag:
		return []string{"GROUP", "LAG", r.Name}
	case Committed:
		return appendIf([]string{"COMMITTED", r.Name}, r.Topic != "", r.Topic)
	case CreateGroup:
		return append([]string{"GROUP", "CREATE", r.Name}, r.written.words()...)
	case AlterGroup:
		return append([]string{"GROUP", "ALTER", r.Name}, r.Settings.words()...)
	case Seek:
		return r.words()
	case Redrive:
		words := appendIf([]string{"GROUP", "REDRIVE", r.Name}, r.DryRun, "dry_run=true")
		return appendIf(words, r.Expect != "", "expect="+r.Expect)
	case DeleteGroup:
		return appendIf([]string{"GROUP", "DELETE", r.Name}, r.Force, "force=true")
	case DeletePositions:
		return []string{"GROUP", "DELETE", r.Name, "topic=" + r.Topic}
	case RestoreGroups:
		return []string{"GROUP", "RESTORE"}
	case AbortTransaction:
		return appendIf([]string{"TXN", "ABORT", r.Name}, r.Serial != 0, fmt.Sprint(r.Serial))
	case CancelSchedule:
		return []string{"SCHEDULE", "CANCEL", r.Stream, r.Subject}
	case Promote:
		return r.words()
	case Switch:
		return r.words()
	case ResumeMirror:
		return r.words()
	case Release:
		return []string{"TIER", "RELEASE", r.Topic}
	case Attach:
		return r.words()
	case Move:
		return r.words()
	}
	return nil
}

func appendIf(words []string, isWanted bool, word string) []string {
	if isWanted {
		return append(words, word)
	}
	return words
}

func (all Settings) words() (words []string) {
	for _, s := range all {
		words = append(words, s.Key+"="+s.Value)
	}
	return words
}

func (r *Seek) words() []string {
	words := []string{"GROUP", "SEEK", r.Name}
	for _, to := range r.To {
		words = append(words, to.String())
	}
	words = appendIf(words, r.From != "", "from="+r.From)
	words = appendIf(words, r.Repeat != RepeatBackward, "repeat="+string(r.Repeat))
	words = appendIf(words, r.Expect != "", "expect="+r.Expect)
	words = appendIf(words, r.DryRun, "dry_run=true")
	return appendIf(words, r.Force, "force=true")
}

func (r *Move) words() []string {
	var brokers []string
	for _, id := range r.To {
		brokers = append(brokers, fmt.Sprint(id))
	}
	words := []string{"CLUSTER", string(r.Action)}
	words = appendIf(words, r.Broker != AnyBroker, fmt.Sprint(r.Broker))
	words = appendIf(words, r.Topic != "", fmt.Sprintf("%s/%d", r.Topic, r.Partition))
	words = appendIf(words, len(brokers) > 0, "to="+strings.Join(brokers, ","))
	words = appendIf(words, r.DryRun, "dry_run=true")
	return appendIf(words, r.FewerRacks, "fewer_racks=true")
}

// CheckWords refuses names and values that could not be typed. Another broker would read them as other words or commands.
func CheckWords(words ...string) *errcode.Error {
	for _, word := range words {
		if word == "" || strings.ContainsFunc(word, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("%q is empty, or has a space or a control character", errcode.Clip(word)),
				"write names and values without them")
		}
	}
	return nil
}
