package console

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// lettersTime bounds the search for the dead letters on one page.
const lettersTime = 3 * time.Second

// letters shows the newest dead letters of a group. Other groups may share their topic, so it reads backwards until the
// page is full. The parameter before continues that.
func (v *visit) letters(g answer.GroupInfo) *errcode.Error {
	topic := g.Settings["dead_letter"]
	if topic == "" {
		return v.show(nil)
	}
	t, err := ask(v, request.TopicInfo{Name: topic})
	switch {
	case err != nil && err.Code == errcode.UnknownTopic: // the first dead letter creates it
		return v.show(nil)
	case err != nil:
		return v.show(data{"Err": err})
	}
	s := span{Address: address.ParseLiteral([]byte(topic)), partitions: len(t.Partitions), isBackward: true, rows: 4 * rowsMax}
	var rows []row
	older := v.r.Form.Get("before")
	for end := time.Now().Add(lettersTime); ; {
		if older != "" {
			_, s.at, err = records.ParseFrom(older)
		}
		if err != nil {
			return err
		}
		w, err := v.window(s)
		if err != nil {
			return v.show(data{"Err": err})
		}
		v.set(data{"Offline": w.Offline})
		rows = append(rows, slices.DeleteFunc(w.Rows, func(r row) bool { return r.group != g.Name })...)
		older, _ = w.edges()
		if older == "" || len(rows) >= rowsMax || time.Now().After(end) {
			break
		}
	}
	if (offers{v.client}).Seek(g) {
		waiting, _ := ask(v, request.Redrive{Name: g.Name, DryRun: true}) // after the rows, so that it includes all of them
		markRedriven(rows, waiting)
		v.set(data{"Waiting": waiting.Records + waiting.Deleted})
	}
	return v.show(data{"Rows": rows, "Older": older})
}

// markRedriven marks the dead letters before the oldest waiting letter of their partition. It needs a successful dry run.
func markRedriven(rows []row, waiting answer.Redriven) {
	if waiting.Preview == "" {
		return
	}
	for i, r := range rows {
		mayWait := func(oldest answer.PartitionPosition) bool {
			return oldest.Partition == r.Partition && oldest.Offset <= r.Offset
		}
		rows[i].IsRedriven = !slices.ContainsFunc(waiting.Oldest, mayWait)
	}
}

// redrive applies only to the dead letters that its preview has counted. After a refusal it shows a new preview.
func (v *visit) redrive(g answer.GroupInfo) *errcode.Error {
	var failure *errcode.Error
	if v.isPost() {
		var done answer.Redriven
		done, failure = ask(v, request.Redrive{Name: g.Name, Expect: v.r.PostForm.Get("expect")})
		if failure == nil && done.Records == 0 {
			return v.finish(nil, groupPath(g.Name)+"?done=redrive-none")
		}
		if failure == nil || failure.Code != errcode.ExpectationFailed {
			return v.finish(failure, groupPath(g.Name)+"?done=redrive")
		}
	}
	preview, err := ask(v, request.Redrive{Name: g.Name, DryRun: true})
	if err != nil {
		return v.show(data{"Err": err})
	}
	return v.show(data{"Preview": preview, "Err": failure})
}

// waitingLetters are the dead letters of a group that a redrive would read.
type waitingLetters struct {
	Group string
	Count int // negative: the user may not count them
}

// lettersIn returns the groups whose dead letters may wait in a topic, as far as the user can find that out in time.
func (v *visit) lettersIn(topic string) (all []waitingLetters) {
	ctx, cancel := context.WithTimeout(v.r.Context(), lettersTime)
	defer cancel()
	groups, _ := service.Do(ctx, v.client, request.ListGroups{}) // the page is useful without the warning
	for _, g := range groups.Groups {
		if g.GivenUp == 0 || ctx.Err() != nil {
			continue
		}
		info, _ := service.Do(ctx, v.client, request.GroupInfo{Name: g.Name})
		if info.Settings["dead_letter"] != topic {
			continue
		}
		waiting, err := service.Do(ctx, v.client, request.Redrive{Name: g.Name, DryRun: true})
		if err != nil {
			all = append(all, waitingLetters{g.Name, -1})
		} else if n := waiting.Records + waiting.Deleted; n > 0 {
			all = append(all, waitingLetters{g.Name, n})
		}
	}
	return all
}
