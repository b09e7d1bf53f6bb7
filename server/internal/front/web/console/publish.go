package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// part is the key or the value in the form for publishing.
type part struct {
	name    string // of its field, and the prefix of the other two
	text    string
	schema  string // a subject, or # and an id or a GUID, and perhaps inHeader; empty: the text is not encoded
	message string // for Protobuf
}

// inHeader ends the name of a schema whose id goes into a header instead of a prefix.
const inHeader = " in header"

// schemaOf returns the name with which the form selects the schema of a decoded key or value.
func schemaOf(d records.Decoded) string {
	name := "#" + cmp.Or(d.GUID, strconv.Itoa(d.SchemaID))
	if d.InHeader {
		return name + inHeader
	}
	return name
}

func partOf(form url.Values, name string) part {
	text := strings.ReplaceAll(form.Get(name), "\r\n", "\n") // browsers send each line end as CR LF
	return part{name, text, strings.TrimSpace(form.Get(name + "_schema")), strings.TrimSpace(form.Get(name + "_message"))}
}

func (p part) addTo(form url.Values) {
	form.Set(p.name, p.text)
	form.Set(p.name+"_schema", p.schema)
	form.Set(p.name+"_message", p.message)
}

// encode returns the bytes of a part. An empty key is no key.
func (v *visit) encode(p part, model records.Decoded) (none records.Encoded, _ *errcode.Error) {
	switch {
	case p.name == "key" && p.text == "":
		return none, nil
	case p.schema == "" && p.message != "":
		return none, errcode.New(errcode.BadArgs, "the "+p.name+" has a Protobuf message, but no schema", "enter the subject of its schema")
	case p.schema == "":
		return records.Encoded{Data: []byte(p.text)}, nil
	}
	name, isInHeader := strings.CutSuffix(p.schema, inHeader)
	choice := schema.Choice{Subject: name, Message: p.message}
	if rest, ok := strings.CutPrefix(name, "#"); ok {
		if id, err := strconv.Atoi(rest); err == nil && id > 0 {
			choice.ID = id
			choice.Subject = schema.SubjectOf(v.r.PathValue("name"), p.name)
		} else if strings.Count(rest, "-") == 4 {
			choice.GUID = rest
		}
	}
	encoded, err := v.gate.Records.Encode(v.r.Context(), choice, []byte(p.text), isInHeader, model)
	if err != nil {
		hint := cmp.Or(err.Hint, "correct it, or clear its schema to publish it unchanged")
		return none, errcode.New(err.Code, "the "+p.name+" cannot be encoded: "+err.What, hint)
	}
	return encoded, nil
}

// withSchemaHeader replaces the headers that name the schema of a part. With a nil value, it only removes them.
func withSchemaHeader(headers []record.Header, part string, value []byte) []record.Header {
	name := schema.HeaderOf(part)
	headers = slices.DeleteFunc(headers, func(h record.Header) bool { return string(h.Key) == name })
	if value == nil {
		return headers
	}
	return append(headers, record.Header{Key: []byte(name), Value: value})
}

// checkTombstone refuses a tombstone that would delete nothing.
func checkTombstone(t topicRow, key []byte) *errcode.Error {
	if _, isBucket := natsbucket.Of(t.Name, t.setting("subjects")); isBucket {
		return errcode.New(errcode.BadArgs, "the clients of a bucket would take a tombstone for an empty value", "delete the key on the page of the bucket")
	}
	if key == nil {
		return errcode.New(errcode.BadArgs, "a tombstone needs a key", "enter the key that it deletes")
	}
	return nil
}

func headerLines(form url.Values) []string {
	return strings.FieldsFunc(form.Get("headers"), func(r rune) bool { return r == '\r' || r == '\n' })
}

func (v *visit) publish(t topicRow) *errcode.Error {
	v.set(data{"HasRegistry": v.hasRegistry()})
	if !v.isPost() {
		if v.hasRegistry() && !v.r.Form.Has("key_schema") && !v.r.Form.Has("value_schema") {
			v.suggestSchemas(t)
		}
		return v.show(nil)
	}
	form := v.r.PostForm
	m := records.Message{Topic: t.Name, Headers: headerLines(form)}
	id, badPartition := parsePartition(form.Get("partition"))
	key, badKey := v.encode(partOf(form, "key"), records.Decoded{})
	if key.Data != nil && partOf(form, "key").schema != "" {
		ctx, cancel := context.WithTimeout(v.r.Context(), sampleTime)
		defer cancel()
		newest, _ := v.newestSchemas(ctx, t)
		key, badKey = v.encode(partOf(form, "key"), newest)
	}
	var value records.Encoded
	var badValue *errcode.Error
	if !form.Has("tombstone") {
		value, badValue = v.encode(partOf(form, "value"), records.Decoded{})
	} else {
		badValue = checkTombstone(t, key.Data)
		m.Headers = append(m.Headers, "Null-Value: true")
	}
	if err := cmp.Or(badPartition, badKey, badValue); err != nil {
		return v.show(data{"Err": err})
	}
	m.Partition, m.Key, m.Value = id, key.Data, value.Data
	m.Binary = withSchemaHeader(withSchemaHeader(nil, "key", key.Header), "value", value.Header)
	stored, err := v.gate.Records.Publish(v.r.Context(), v.client, m)
	return v.finishPublish(stored, key, err)
}

func (v *visit) finishPublish(stored records.Receipt, key records.Encoded, err *errcode.Error) *errcode.Error {
	next := fmt.Sprintf("%s/records/%d/%d", topicPath(stored.Topic), stored.Partition, stored.Offset)
	if !v.client.May(service.Consume, service.Topic(stored.Topic)) {
		next = topicPath(stored.Topic) + "/publish"
	}
	if stored.Duplicate {
		return v.finish(err, next+"?done=duplicate")
	}
	if key.IsUncertain {
		return v.finish(err, next+"?done=publish-other-key")
	}
	return v.finish(err, next+"?done=publish")
}
