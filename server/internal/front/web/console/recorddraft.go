package console

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"net/url"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// recordDraft is a stored record as the form for editing shows it.
type recordDraft struct {
	*records.Record
	key, value draftPart
	lines      []string                   // of the headers
	headers    map[string][]record.Header // by their lines
	binary     map[string]bool            // names of the headers whose values appear in hex
	subjects   string                     // patterns that the topic records, if the key is the record's subject; otherwise empty
	isSchedule bool
	dropped    []string // names of headers that the copy does not get
}

// instructions are the prefixes of headers that were meant for one publish. On a copy, they would make the server
// refuse it, discard it as a duplicate, or delete other messages.
var instructions = []string{"nats-msg-id", "nats-expected-", "nats-batch-", "nats-rollup", "nats-scheduler", "nats-schedule-next"}

func newRecordDraft(r *records.Record, subjects string) *recordDraft {
	d := &recordDraft{Record: r, headers: make(map[string][]record.Header), binary: make(map[string]bool)}
	d.key = newDraftPart("key", r.Key, r.DecodedKey)
	d.value = newDraftPart("value", r.Value, r.DecodedValue)
	if bytes.Equal(r.Key, jetstream.Subject(&r.Record, "")) && isRecorded(subjects, r.Key) {
		d.subjects = subjects
	}
	for _, h := range r.Headers {
		name := oneLine(h.Key)
		if name == jetstream.SubjectHeader && d.subjects != "" { // two fields for the subject could contradict each other
			continue
		}
		if slices.ContainsFunc(instructions, func(prefix string) bool { return strings.HasPrefix(strings.ToLower(name), prefix) }) {
			d.dropped = append(d.dropped, name)
			continue
		}
		d.isSchedule = d.isSchedule || name == "Nats-Schedule"
		value := oneLine(h.Value)
		if value != string(h.Value) {
			d.binary[name] = true
		}
		text := name + ": " + value
		d.lines = append(d.lines, text)
		d.headers[text] = append(d.headers[text], h)
	}
	return d
}

func isRecorded(patterns string, subject []byte) bool {
	return address.ValidSubject(subject) &&
		slices.ContainsFunc(strings.Split(patterns, ","), func(pattern string) bool { return address.Records(pattern, subject) })
}

// complete adds the subject to the edited record, and refuses edits that would not have the intended effect.
func (d *recordDraft) complete(r *record.Record) *errcode.Error {
	if d.subjects == "" {
		return nil
	}
	if !isRecorded(d.subjects, r.Key) {
		return errcode.New(errcode.BadArgs, "the key is not a subject of this topic", "use a subject that matches "+d.subjects)
	}
	if len(r.Value) > 0 && natsbucket.Operation(r) != answer.OperationPut {
		return errcode.New(errcode.BadHeaders, "the headers mark the key as deleted, so clients would ignore the value", "remove these headers")
	}
	r.Headers = append(r.Headers, record.Header{Key: []byte(jetstream.SubjectHeader), Value: r.Key})
	return nil
}

// oneLine returns bytes as text, or in hex if a line of a form cannot carry them.
func oneLine(b []byte) string {
	if bytes.ContainsAny(b, "\r\n") {
		return fmt.Sprintf("0x%x", b)
	}
	return line(b, len(b))
}

func (d *recordDraft) form() url.Values {
	form := url.Values{"headers": {strings.Join(d.lines, "\n")}, "original": {d.checksum()}}
	d.key.addTo(form)
	d.value.addTo(form)
	return form
}

// checksum identifies the record, because a new topic with the same name reuses its address.
func (d *recordDraft) checksum() string {
	return fmt.Sprint(d.Timestamp, crc32.ChecksumIEEE(d.Key), crc32.ChecksumIEEE(d.Value))
}

// editedHeaders returns the original header for each line that is unchanged.
func (d *recordDraft) editedHeaders(lines []string) (all []record.Header, err *errcode.Error) {
	if len(lines) > len(d.lines)+newHeadersMax {
		return nil, errcode.New(errcode.BadHeaders, fmt.Sprintf("the form adds more than %d headers", newHeadersMax), "add fewer")
	}
	for _, text := range lines {
		if same := d.headers[text]; len(same) > 0 {
			all = append(all, same[0])
			d.headers[text] = same[1:]
			continue
		}
		name, value, _ := strings.Cut(text, ":")
		if name == text || name == "" {
			return nil, errcode.New(errcode.BadHeaders, fmt.Sprintf("%q is not a header", errcode.Clip(text)), "write name: value")
		}
		h := record.Header{Key: []byte(strings.TrimSpace(name)), Value: []byte(strings.TrimSpace(value))}
		if digits, hasPrefix := strings.CutPrefix(string(h.Value), "0x"); hasPrefix && d.binary[name] {
			h.Value, err = parseHex("header "+errcode.Clip(name), digits)
			if err != nil {
				return nil, err
			}
		}
		all = append(all, h)
	}
	return all, nil
}

// newHeadersMax bounds the memory for short lines, each of which becomes a header.
const newHeadersMax = 1000

// draftPart is the key or the value of a draft.
type draftPart struct {
	part
	original []byte
	decoded  records.Decoded
	isBinary bool // the original is not text
	isHex    bool // the form shows it in hex
	hasCRLF  bool // all its lines end in CR LF
}

func newDraftPart(name string, original []byte, decoded records.Decoded) draftPart {
	p := draftPart{part: part{name: name, text: strings.ReplaceAll(string(original), "\r\n", "\n")}, original: original, decoded: decoded}
	format := draftOf(original).Format
	p.hasCRLF = format == "crlf"
	p.isBinary = format == "base64" || name == "key" && strings.Contains(p.text, "\n") // the input for a key has one line
	switch {
	case decoded.JSON != nil:
		text := withoutControls(decoded.JSON)
		p.part = part{name, string(text), schemaOf(decoded), decoded.Message}
		if name == "value" {
			p.text = contentOf(text, len(text)).Text
		}
	case p.isBinary:
		p.isHex = true
		p.text = fmt.Sprintf("0x%x", original)
	}
	return p
}

type encodeFunc func(p part, model records.Decoded) (records.Encoded, *errcode.Error)

// edited returns the bytes for what the form has now. If their schema changes, it also corrects the headers of the copy.
func (p draftPart) edited(form url.Values, encode encodeFunc, headers *[]record.Header) (records.Encoded, *errcode.Error) {
	now := partOf(form, p.name)
	if now == p.part {
		return records.Encoded{Data: p.original}, nil
	}
	var e records.Encoded
	var err *errcode.Error
	digits, hasPrefix := strings.CutPrefix(strings.TrimSpace(now.text), "0x")
	if now.schema == "" && !p.isBinary && p.hasCRLF {
		now.text = strings.ReplaceAll(now.text, "\n", "\r\n")
	}
	if now.schema == "" && p.isBinary && hasPrefix {
		e.Data, err = parseHex(p.name, digits)
	} else {
		e, err = encode(now, p.decoded)
	}
	if e.IsUnchanged {
		e.Data = p.original
	}
	hasOtherSchema := p.decoded.JSON != nil && now.schema != p.schema
	e.IsUncertain = (e.IsUncertain || hasOtherSchema) && !bytes.Equal(e.Data, p.original)
	if now.schema != "" || p.decoded.JSON != nil {
		*headers = withSchemaHeader(*headers, p.name, e.Header)
	}
	return e, err
}

func parseHex(field, digits string) ([]byte, *errcode.Error) {
	data, err := hex.DecodeString(strings.Join(strings.Fields(digits), ""))
	if err != nil {
		return nil, errcode.New(errcode.BadArgs, "the "+field+" begins with 0x, but is not hexadecimal", "write two digits for each byte")
	}
	return data, nil
}
