package console

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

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
		return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not a partition", errcode.Clip(text)), "partitions are numbered from 0")
	}
	return new(partition.ID(id)), nil
}

// groupedOffset matches an offset with the commas that the console prints, also after a partition.
var groupedOffset = regexp.MustCompile(`^(\d+@)?\d{1,3}(,\d{3})+$`)

// position turns "15m ago", and a time or an offset as the console shows it, into a position of the protocol.
func position(text string) string {
	text = strings.TrimSuffix(strings.TrimSpace(text), " ago")
	if groupedOffset.MatchString(text) {
		return strings.ReplaceAll(text, ",", "")
	}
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
	text := strings.TrimSpace(v.r.Form.Get(field))
	text = position(strings.TrimPrefix(text, topic+"/")) // the full address of a record
	if text == "" || err != nil {
		return addr, nil, err
	}
	addr.Position, at, err = records.ParseFrom(text)
	if err != nil && strings.Contains(text, "@") {
		err = errcode.New(err.Code, fmt.Sprintf("%q is not the address of a record in this topic", errcode.Clip(text)),
			"enter an offset, an address such as 0@17, or a time")
	}
	return addr, at, err
}

// records shows a window of records, or the frame for a search. The parameter before pages backwards, and after forwards.
func (v *visit) records(t topicRow) *errcode.Error {
	form := v.r.Form
	if err := v.client.Authorize(service.Consume, service.Topic(t.Name)); err != nil {
		return v.show(data{"Err": err})
	}
	conditions := v.conditions()
	download := func(decode string) string {
		return topicPath(t.Name) + "/download" + link(form, "before", "", "after", "", "gaps", "", "unread", "", "order", "", "decode", decode)
	}
	v.set(data{"Conditions": conditions, "Download": download("")})
	if v.hasRegistry() {
		v.set(data{"DownloadDecoded": download("true")})
	}
	if form.Get("key") != "" || form.Get("text") != "" || len(conditions) > 0 {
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
	r, err := v.readRecord()
	if err != nil {
		return err
	}
	v.set(data{"Schemas": slices.Concat(schemaTexts("value", r.DecodedValue), schemaTexts("key", r.DecodedKey))})
	return v.show(data{"Record": v.rowOf(r, singleBytes), "Raw": contentOf(r.Value, listedBytes), "IsRawCut": len(r.Value) > listedBytes})
}

type schemaText struct{ Title, Text string }

// schemaTexts returns the schema of a decoded key or value, and then its references.
func schemaTexts(part string, d records.Decoded) (all []schemaText) {
	if d.Schema == nil {
		return nil
	}
	for _, source := range slices.Backward(d.Schema.Sources) {
		title := "Schema of the " + part
		if all != nil {
			title += ": the reference " + line([]byte(source.Name), lineBytes)
		} else if d.Schema.Subject != "" {
			title += ", from the subject " + line([]byte(d.Schema.Subject), lineBytes)
		}
		all = append(all, schemaText{title, contentOf([]byte(source.Text), singleBytes).Text})
	}
	return all
}

// readRecord returns the record that the path names.
func (v *visit) readRecord() (*records.Record, *errcode.Error) {
	id, err := parsePartition(v.r.PathValue("partition"))
	if err != nil {
		return nil, err
	}
	offset := v.r.PathValue("offset")
	q := records.Query{Topic: v.r.PathValue("name"), Partition: id, From: offset, Limit: 1, Decode: v.hasRegistry()}
	page, err := v.gate.Records.Read(v.r.Context(), v.client, q)
	switch {
	case err != nil:
		return nil, err
	case len(page.Warnings) > 0:
		return nil, page.Warnings[0]
	case len(page.Records) == 0 || fmt.Sprint(page.Records[0].Offset) != offset:
		return nil, errcode.New(errcode.OffsetOutOfRange, "the partition has no record at this offset", "choose one of the topic's records")
	}
	return page.Records[0], nil
}

func (v *visit) tail(t topicRow) *errcode.Error {
	if err := v.client.Authorize(service.Consume, service.Topic(t.Name)); err != nil {
		return v.show(data{"Err": err})
	}
	return v.show(data{"Stream": topicPath(t.Name) + "/tail/events"})
}
