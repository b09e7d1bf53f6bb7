package combined

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

const wrongLastSequence = "10071"

// expecting returns a row that reads a last sequence, and publishes with the expectation of that one plus excess.
func expecting(name string, excess int64, success model.Outcome) *action {
	send := func(c *call, drafts []*draft) (int64, error) {
		d := drafts[0]
		header, last, err := c.lastSequence(d.Subject)
		if err != nil {
			return 0, err
		}
		headers := textHeaders(d)
		headers[header] = strconv.FormatInt(last+excess, 10)
		offset, err := c.library().publish(d.Subject, headers, d.Value)
		if excess > 0 {
			return offset, ignore(err, wrongLastSequence)
		}
		return offset, err
	}
	return &action{
		name: name, run: writeIf, fits: isStream, narrow: true, needs: mayProduce | mayConsume,
		writer: &writer{send: send, success: success, bySubject: true},
	}
}

// lastSequence returns that of the stream or of a subject, and the header that expects it.
func (c *call) lastSequence(subject string) (header string, sequence int64, _ error) {
	found, err := c.library().message(c.topic.name, object{"last_by_subj": subject})
	if len(found) > 0 {
		sequence = found[0].Offset + 1
	}
	if err != nil || c.number%2 == 0 {
		return "Nats-Expected-Last-Subject-Sequence", sequence, err
	}
	var info struct {
		State struct {
			Last int64 `json:"last_seq"`
		}
	}
	err = c.api("STREAM.INFO."+c.topic.name, nil, &info)
	return "Nats-Expected-Last-Sequence", info.State.Last, err
}

// writeIf is write, and excuses a refusal that an open transaction or a concurrent writer explains.
func writeIf(c *call) error {
	mayBeOpen := slices.ContainsFunc(c.transactions, func(x *transaction) bool { return x.IsPending() })
	hasRivals := mayBeOpen || c.doubtful || c.topic.has(withImport) || hasSchedules(c.topic.kind) || c.topic.kind.limits.WorkQueue
	err := write(c)
	isDelayed := err != nil && strings.Contains(err.Error(), "open transaction")
	if mayBeOpen && isDelayed || hasRivals && hasCode(err, wrongLastSequence) {
		return errNothingToDo
	}
	return err
}
