package streams

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/setting"
)

// streamFlows are the parts of a StreamConfig with which the server renames and copies messages.
type streamFlows struct {
	Sources   []Source           `json:"sources,omitempty"`
	Transform *setting.Transform `json:"subject_transform,omitempty"`
	Republish *setting.Republish `json:"republish,omitempty"`
}

// Source selects the messages that a stream copies from another topic, its origin.
type Source struct {
	Name       string              `json:"name"`
	StartSeq   uint64              `json:"opt_start_seq,omitempty"`
	StartTime  *time.Time          `json:"opt_start_time,omitempty"`
	Filter     string              `json:"filter_subject,omitempty"`
	Transforms []setting.Transform `json:"subject_transforms,omitempty"`
}
