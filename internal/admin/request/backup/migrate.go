package backup

import (
	"bytes"
	"encoding/json"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

// Runs are never rewritten. These functions give the parts of an older run their present form while it is restored.

// UnwrapUser returns the object of a user. Releases up to 0.7.0 put some users into an array, as [{…}] or [9,{…}].
func UnwrapUser(text json.RawMessage) json.RawMessage {
	return bytes.Trim(bytes.TrimPrefix(text, []byte("[9,")), "[]")
}

// VoidUnknownSchedules turns the schedules of a run from an earlier CLI into plain messages, and reports whether there
// may be any. Such a run lacks Schedules.From, below which a client may have written any author.
func (t *Topic) VoidUnknownSchedules() (mayHaveAny bool) {
	if !setting.ParseStream(t.Stream).Config.Schedules {
		return false
	}
	for i, l := range t.Logs {
		if l.Schedules.Cluster == "" && l.End > l.Start {
			t.Logs[i].Schedules = Schedules{From: l.End}
			mayHaveAny = true
		}
	}
	return mayHaveAny
}
