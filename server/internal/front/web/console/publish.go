package console

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/schema"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// part is the key or the value in the form for publishing.
type part struct {
	name    string // of its field, and the prefix of the other two
	text    string
	schema  string // a subject, or # and an id; empty: the text is not encoded
	message string // for Protobuf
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
func (v *visit) encode(p part) ([]byte, *errcode.Error) {
	switch {
	case p.name == "key" && p.text == "":
		return nil, nil
	case p.schema == "" && p.message != "":
		return nil, errcode.New(errcode.BadArgs, "the "+p.name+" has a Protobuf message, but no schema", "enter the subject of its schema")
	case p.schema == "":
		return []byte(p.text), nil
	}
	choice := schema.Choice{Subject: p.schema, Message: p.message}
	if id, err := strconv.Atoi(p.schema[1:]); err == nil && p.schema[0] == '#' {
		choice = schema.Choice{ID: id, Message: p.message}
	}
	encoded, err := v.gate.Records.Encode(v.r.Context(), choice, []byte(p.text))
	if err != nil {
		return nil, errcode.New(err.Code, "the "+p.name+" cannot be encoded: "+err.What, err.Hint)
	}
	return encoded, nil
}

func headerLines(form url.Values) []string {
	return strings.FieldsFunc(form.Get("headers"), func(r rune) bool { return r == '\r' || r == '\n' })
}

func (v *visit) publish(t topicRow) *errcode.Error {
	v.set(data{"HasRegistry": v.hasRegistry()})
	if !v.isPost() {
		return v.show(nil)
	}
	form := v.r.PostForm
	id, badPartition := parsePartition(form.Get("partition"))
	key, badKey := v.encode(partOf(form, "key"))
	value, badValue := v.encode(partOf(form, "value"))
	if err := cmp.Or(badPartition, badKey, badValue); err != nil {
		return v.show(data{"Err": err})
	}
	m := records.Message{Topic: t.Name, Partition: id, Key: key, Value: value, Headers: headerLines(form)}
	return v.finishPublish(v.gate.Records.Publish(v.r.Context(), v.client, m))
}

func (v *visit) finishPublish(stored records.Receipt, err *errcode.Error) *errcode.Error {
	next := fmt.Sprintf("%s/records/%d/%d", topicPath(stored.Topic), stored.Partition, stored.Offset)
	if !v.client.May(service.Consume, service.Topic(stored.Topic)) {
		next = topicPath(stored.Topic) + "/publish"
	}
	if stored.Duplicate {
		return v.finish(err, next+"?done=duplicate")
	}
	return v.finish(err, next+"?done=publish")
}
