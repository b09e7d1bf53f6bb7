package answer

import "github.com/trunkline-mq/trunkline/protocol/record"

// Schedules is a part of a stream's schedules, in the order of their offsets. The counts are those of the whole stream.
type Schedules struct {
	Schedules []Schedule    `json:"schedules"`
	Next      record.Offset `json:"next,omitempty"` // where the next part begins; 0: this is the last one
	Waiting   int           `json:"waiting"`
	Stuck     int           `json:"stuck"`   // waiting ones with an Error
	Dropped   int64         `json:"dropped"` // removed by the stream's limits or retention while they waited
}

// Schedule is a message that waits for its time.
type Schedule struct {
	Subject string        `json:"subject"`
	Offset  record.Offset `json:"offset"`
	Pattern string        `json:"pattern"`
	Target  string        `json:"target"`
	Due     string        `json:"due"` // in RFC 3339
	Author  string        `json:"author"`
	Error   string        `json:"error,omitempty"` // why the due message is not stored yet
	Ends    string        `json:"ends,omitempty"`  // when the stream removes a repeating schedule, in RFC 3339
}

// Cancellation is the answer to SCHEDULE CANCEL.
type Cancellation struct {
	Subject   string `json:"subject"`
	Cancelled bool   `json:"cancelled"` // false: the subject has had no schedule
}
