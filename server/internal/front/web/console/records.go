package console

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// parsePartition returns nil for an empty text.
func parsePartition(text string) (*partition.ID, *errcode.Error) {
	if text = strings.TrimSpace(text); text == "" {
		return nil, nil
	}
	id, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not a partition", request.Clip(text)), "partitions are numbered from 0")
	}
	return new(partition.ID(id)), nil
}

// position turns "15m ago", and a time as the console shows it, into a position of the protocol.
func position(text string) string {
	text = strings.TrimSuffix(strings.TrimSpace(text), " ago")
	for _, layout := range []string{time.DateTime, "2006-01-02 15:04"} {
		if at, err := time.Parse(layout, text); err == nil {
			return at.Format(time.RFC3339Nano)
		}
	}
	return text
}

// address returns a topic with the partition of the form, and the position in one of its fields.
func (v *visit) address(topic, field string) (addr address.Address, at records.Positions, err *errcode.Error) {
	addr = address.ParseLiteral([]byte(topic))
	id, err := parsePartition(v.r.Form.Get("partition"))
	if id != nil {
		addr.Partition = *id
	}
	if text := position(v.r.Form.Get(field)); text != "" && err == nil {
		addr.Position, at, err = records.ParseFrom(text)
	}
	return addr, at, err
}

// records shows a window of records, or the frame for a search. The parameter before pages backwards, and after forwards.
func (v *visit) records(t topicRow) *errcode.Error {
	form := v.r.Form
	if err := v.client.Authorize(service.Consume, service.Topic(t.Name)); err != nil {
		return v.show(data{"Err": err})
	}
	if form.Get("key") != "" || form.Get("text") != "" {
		return v.show(data{"Stream": topicPath(t.Name) + "/search/events" + link(form)})
	}
	field := "from"
	for _, edge := range []string{"before", "after"} {
		if form.Has(edge) {
			field = edge
		}
	}
	addr, at, err := v.address(t.Name, field)
	if err != nil {
		return v.show(data{"Err": err})
	}
	kind := addr.Position.Kind
	w, err := v.window(span{
		Address: addr, partitions: len(t.Partitions), at: at, rows: rowsMax, isBackward: field == "before" || kind == address.None || kind == address.Latest,
	})
	older, newer := w.edges()
	if older != "" {
		w.Older = link(form, "before", older, "after", "", "from", "")
	}
	if newer != "" {
		w.Newer = link(form, "after", newer, "before", "", "from", "")
	}
	return v.show(data{"Window": w, "Err": err})
}

func (v *visit) record() *errcode.Error {
	id, err := parsePartition(v.r.PathValue("partition"))
	if err != nil {
		return err
	}
	offset := v.r.PathValue("offset")
	page, err := v.gate.Records.Read(v.r.Context(), v.client, records.Query{Topic: v.r.PathValue("name"), Partition: id, From: offset, Limit: 1})
	switch {
	case err != nil:
		return err
	case len(page.Warnings) > 0:
		return page.Warnings[0]
	case len(page.Records) == 0 || fmt.Sprint(page.Records[0].Offset) != offset:
		return errcode.New(errcode.OffsetOutOfRange, "the partition has no record at this offset", "choose one of the topic's records")
	}
	return v.show(data{"Record": rowOf(page.Records[0], singleBytes)})
}

func rowOf(r *records.Record, bytesMax int) row {
	return row{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}.fill(&r.Record, bytesMax)
}

func (v *visit) tail(t topicRow) *errcode.Error {
	if err := v.client.Authorize(service.Consume, service.Topic(t.Name)); err != nil {
		return v.show(data{"Err": err})
	}
	return v.show(data{"Stream": topicPath(t.Name) + "/tail/events"})
}

func (v *visit) publish(t topicRow) *errcode.Error {
	if !v.isPost() {
		return v.show(nil)
	}
	form := v.r.PostForm
	id, err := parsePartition(form.Get("partition"))
	if err != nil {
		return v.show(data{"Err": err})
	}
	m := records.Message{
		Topic: t.Name, Partition: id, Key: bytesOrNil(form.Get("key")),
		Value:   []byte(strings.ReplaceAll(form.Get("value"), "\r\n", "\n")), // browsers send each line end as CR LF
		Headers: strings.FieldsFunc(form.Get("headers"), func(r rune) bool { return r == '\r' || r == '\n' }),
	}
	stored, err := v.gate.Records.Publish(v.r.Context(), v.client, m)
	next := fmt.Sprintf("%s/records/%d/%d", topicPath(t.Name), stored.Partition, stored.Offset)
	if !v.client.May(service.Consume, service.Topic(t.Name)) {
		next = topicPath(t.Name) + "/publish"
	}
	if stored.Duplicate {
		return v.finish(err, next+"?done=duplicate")
	}
	return v.finish(err, next+"?done=publish")
}

func bytesOrNil(text string) []byte {
	if text == "" {
		return nil
	}
	return []byte(text)
}
