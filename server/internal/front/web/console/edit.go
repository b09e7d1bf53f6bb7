package console

import (
	"bytes"
	"cmp"
	"net/url"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// editGrowth bounds the memory for a form and its page, as a multiple of the record's size.
const editGrowth = 32

// edit publishes a changed copy of a record. A form cannot carry all bytes, so the record is read again when the form
// returns, and whatever the user has not changed keeps its original bytes.
func (v *visit) edit(t topicRow) *errcode.Error {
	v.set(data{"HasRegistry": v.hasRegistry(), "Original": v.r.PathValue("partition") + "@" + v.r.PathValue("offset")})
	if v.isPost() && !v.r.PostForm.Has("tombstone") {
		v.r.Form.Del("tombstone") // the address must not select the box again when the form returns with an error
	}
	d, err := v.readDraft(t)
	if err != nil && !v.isPost() {
		return err
	} else if err != nil {
		return v.show(data{"Err": err}) // with the user's input
	}
	v.set(data{"Dropped": d.dropped, "KeyIsSubject": d.subjects != "", "IsNull": d.Value == nil, "HasHex": d.key.isHex || d.value.isHex || len(d.binary) > 0})
	v.set(data{"Replaces": strings.Contains(t.setting("cleanup"), "compact") || t.Stream.Config.PerSubject > 0 || d.isSchedule})
	if !v.isPost() {
		form := d.form()
		if v.r.Form.Has("tombstone") {
			form.Set("tombstone", "on")
		}
		return v.show(data{"Form": form})
	}
	return v.publishDraft(t, d, v.r.PostForm)
}

func (v *visit) readDraft(t topicRow) (*recordDraft, *errcode.Error) {
	r, err := v.readRecord()
	if err != nil {
		return nil, err
	}
	shown := len(r.DecodedKey.Or(r.Key)) + len(r.DecodedValue.Or(r.Value))
	for _, h := range r.Headers {
		shown += len(h.Key) + len(": \n") + len(h.Value)
	}
	if shown > singleBytes {
		return nil, errcode.New(errcode.TooLarge, "the console edits records of up to "+size(singleBytes),
			"use trunkline get --json and trunkline pub --records")
	}
	if !budget.FromContext(v.r.Context()).Try(editGrowth*shown + 2*int(v.r.ContentLength)) {
		return nil, budget.ErrFull
	}
	return newRecordDraft(r, t.setting("subjects")), nil
}

func (v *visit) publishDraft(t topicRow, d *recordDraft, form url.Values) *errcode.Error {
	if form.Get("original") != d.checksum() {
		return v.show(data{"Err": errcode.New(errcode.BadArgs, "another record has this address now", "open the record again")})
	}
	id, badPartition := parsePartition(form.Get("partition"))
	headers, badHeaders := d.editedHeaders(headerLines(form))
	key, badKey := d.key.edited(form, v.encode, &headers)
	var value records.Encoded
	var badValue *errcode.Error
	if !form.Has("tombstone") {
		value, badValue = d.value.edited(form, v.encode, &headers)
	} else {
		badValue = checkTombstone(t, key.Data)
		headers = withSchemaHeader(headers, "value", nil)
	}
	edited := record.Record{Key: key.Data, Value: value.Data, Headers: headers}
	if err := cmp.Or(badPartition, badKey, badValue, badHeaders, d.complete(&edited)); err != nil {
		return v.show(data{"Err": err})
	}
	searchesKey := form.Has("tombstone") && strings.Contains(t.setting("cleanup"), "compact") // the key may be in further partitions
	if id == nil && !searchesKey && key.Data != nil && bytes.Equal(key.Data, d.Key) {         // its producer may use another partitioner than the topic
		id = &d.Partition
	}
	to := records.Message{Topic: d.Topic, Partition: id}
	stored, err := v.gate.Records.PublishRecord(v.r.Context(), v.client, to, edited)
	return v.finishPublish(stored, key, err)
}
