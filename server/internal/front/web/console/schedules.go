package console

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// dueTime formats a time of a schedule like the other times of the console.
func dueTime(rfc3339 string) string {
	at, err := time.Parse(time.RFC3339, rfc3339)
	if err != nil {
		return rfc3339
	}
	return at.UTC().Format(time.DateTime)
}

// schedulesFrom returns the schedules from the offset in a field of the form, and that offset.
func (v *visit) schedulesFrom(t topicRow, field string) (answer.Schedules, record.Offset, *errcode.Error) {
	from, err := request.ParseOptionalNumber(field, v.r.Form.Get(field))
	if err != nil {
		return answer.Schedules{}, 0, err
	}
	list, err := ask(v, request.ListSchedules{Stream: t.Name, From: record.Offset(from)})
	return list, record.Offset(from), err
}

func (v *visit) schedules(t topicRow) *errcode.Error {
	list, from, err := v.schedulesFrom(t, "from")
	if len(list.Schedules) > rowsMax {
		list.Next = list.Schedules[rowsMax].Offset
		list.Schedules = list.Schedules[:rowsMax]
	}
	return v.show(data{"List": list, "From": from, "Err": err})
}

var errScheduleEnded = errcode.New(errcode.ExpectationFailed,
	"the schedule has been published, replaced or cancelled meanwhile", "nothing was changed; open the list of schedules again")

// cancel identifies a schedule by its subject and its offset, because a new schedule replaces the one of its subject.
func (v *visit) cancel(t topicRow) *errcode.Error {
	subject := v.r.Form.Get("subject")
	if !v.client.MayCancel(t.Name, subject) {
		if err := v.client.Authorize(service.Produce, service.Topic(subject)); err != nil {
			return err
		}
	}
	list, offset, err := v.schedulesFrom(t, "offset")
	if err != nil {
		return err
	}
	if len(list.Schedules) == 0 || list.Schedules[0].Offset != offset || list.Schedules[0].Subject != subject {
		return v.show(data{"Err": errScheduleEnded})
	}
	if !v.isPost() {
		return v.show(data{"Schedule": list.Schedules[0]})
	}
	result, err := ask(v, request.CancelSchedule{Stream: t.Name, Subject: subject})
	if err == nil && !result.Cancelled {
		err = errScheduleEnded
	}
	return v.finish(err, topicPath(t.Name)+"/schedules?done=cancel")
}
