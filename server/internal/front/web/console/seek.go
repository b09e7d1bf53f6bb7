package console

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// seek shows a preview. Its confirmation applies the offsets that were shown, also if the position was a relative time.
func (v *visit) seek(g answer.GroupInfo) *errcode.Error {
	positions, err := ask(v, request.Committed{Name: g.Name})
	if err != nil {
		return err
	}
	var topics []string
	for _, p := range positions.Partitions {
		topics = append(topics, p.Topic)
	}
	slices.Sort(topics)
	topic := v.r.Form.Get("topic")
	if topic == "" && len(topics) > 0 {
		topic = topics[0]
	}
	repeats := v.r.Form.Has("repeat")
	if v.r.PostForm.Has("previewed") { // the address may have the box of an earlier preview
		repeats = v.r.PostForm.Has("repeat")
	}
	input := url.Values{"topic": {topic}, "partition": {v.r.Form.Get("partition")}, "to": {v.r.Form.Get("to")}}
	dryRun := request.Seek{Name: g.Name, DryRun: true}
	if repeats {
		input.Set("repeat", "true")
		dryRun.Repeat = request.RepeatAlways
	}
	if v.r.PostForm.Has("preview") {
		return v.finish(nil, groupPath(g.Name)+"/seek?"+input.Encode())
	}
	v.set(data{"Topics": slices.Compact(topics), "Topic": topic, "Repeats": repeats, "Previewed": input.Encode()})
	if v.r.Form.Get("to") == "" {
		return v.show(nil)
	}
	dryRun.To, err = v.seekTargets(topic)
	if err != nil {
		return v.show(data{"Err": err})
	}
	var failure *errcode.Error
	if v.isPost() {
		failure = v.confirmSeek(g, input, dryRun.Repeat)
		if failure == nil {
			return v.finish(nil, groupPath(g.Name)+"?done=seek")
		}
	}
	preview, err := v.askSeek(dryRun)
	if err != nil {
		return v.show(data{"Err": cmp.Or(failure, err)})
	}
	return v.show(data{
		"Preview": preview, "Deletes": deletions(preview), "Err": failure,
		"IsForward":  !slices.ContainsFunc(preview.Moves, func(m answer.Move) bool { return m.To < m.From }),
		"IsInterest": v.client.SettingsOf(topic).Stream.Config.Retention == "interest",
	})
}

// seekTargets returns the addresses for the fields partition and to.
func (v *visit) seekTargets(topic string) ([]address.Address, *errcode.Error) {
	to, at, err := v.address(topic, "to")
	if err != nil {
		return nil, err
	}
	if at == nil {
		var r request.Seek
		err = r.AddAddresses([]string{to.String()}, "enter an offset, a time, earliest or latest")
		return r.To, err
	}
	var all []address.Address
	for _, id := range slices.Sorted(maps.Keys(at)) {
		if to.Partition != partition.None && to.Partition != id {
			return nil, errcode.New(errcode.BadArgs, "Partition and To name different partitions", "clear the field Partition")
		}
		all = append(all, address.Address{Topic: to.Topic, Partition: id, Position: address.Position{Kind: address.Offset, N: int64(at[id])}})
	}
	return all, nil
}

// confirmSeek applies the moves of a preview. input has the fields from which a preview would be made now.
func (v *visit) confirmSeek(g answer.GroupInfo, input url.Values, repeat request.Repeat) *errcode.Error {
	const hint = "nothing was changed; check the new preview, and confirm again"
	form := v.r.PostForm
	switch {
	case form.Has("previewed") && form.Get("previewed") != input.Encode():
		return errcode.New(errcode.ExpectationFailed, "you have changed the fields after the preview", hint)
	case !form.Has("move"):
		return errcode.New(errcode.BadArgs, "the form has no offsets", hint)
	}
	expect, _, _ := strings.Cut(form.Get("expect"), request.PreviewCountMark) // the offsets limit the deletions, also in a divided seek
	r := request.Seek{Name: g.Name, Expect: expect, Repeat: repeat, DryRun: true}
	if form.Has("forward") && repeat != request.RepeatAlways { // the group may have passed the offsets since the preview
		r.Repeat = request.RepeatNever
	}
	if err := r.AddAddresses(form["move"], hint); err != nil {
		return err
	}
	now, err := v.askSeek(r)
	if err != nil {
		return err
	}
	r.DryRun = false
	r.Force = form.Has("force")
	if deletions(now) > 0 {
		if err := v.checkConfirmed("group", groupName(g.Name), g.ID); err != nil {
			return err
		}
		if g.Members > 0 && !r.Force {
			return errcode.New(errcode.GroupActive, "the group has "+plural(g.Members, "member"), "stop them, or add force=true")
		}
		r.Force = true
	}
	_, err = v.askSeek(r)
	return err
}

// askSeek divides a seek of one topic into several requests if one command cannot hold the offsets of all its partitions.
func (v *visit) askSeek(r request.Seek) (answer.Moves, *errcode.Error) {
	moves, err := ask(v, r)
	if err == nil || err.Code != errcode.LineTooLong || len(r.To) < 2 {
		return moves, err
	}
	rest := r
	r.To, rest.To = r.To[:len(r.To)/2], r.To[len(r.To)/2:]
	moves, err = v.askSeek(r)
	if err != nil {
		return moves, err
	}
	more, err := v.askSeek(rest)
	moves.Moves = append(moves.Moves, more.Moves...)
	return moves, err
}

// deletions returns how many records a queue deletes because of some moves.
func deletions(moves answer.Moves) (n int64) {
	for _, m := range moves.Moves {
		n += m.Deletes
	}
	return n
}
