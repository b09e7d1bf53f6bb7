package request

import (
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

type (
	// ListSchedules asks for the schedules of a stream from an offset on.
	ListSchedules struct {
		Returns[answer.Schedules]
		Stream string
		From   record.Offset
	}
	// CancelSchedule removes the schedule of a subject.
	CancelSchedule struct {
		Returns[answer.Cancellation]
		Stream, Subject string
	}
)
