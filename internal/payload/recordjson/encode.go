package recordjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// pieceBytes is how much of a field is encoded at a time. Base64 needs no padding after it.
const pieceBytes = 48 << 10

// Encode writes the text of MarshalJSON. It needs little memory for a large record, whose text can have six times its size.
func (r *Record) Encode(w io.Writer) error {
	e := encoders.Get().(*encoder)
	defer encoders.Put(e)
	return e.record(w, r)
}

var encoders = sync.Pool{New: func() any { return new(encoder) }}

func (e *encoder) record(w io.Writer, r *Record) error {
	e.w = w
	e.err = nil
	e.put(`{"topic":`)
	e.text([]byte(r.Topic))
	e.number(`,"partition":`, int64(r.Partition))
	e.number(`,"offset":`, int64(r.Offset))
	e.put(`,"timestamp":`)
	if r.Timestamp == timestamp.None {
		e.put("null")
	} else {
		e.put(`"`)
		e.buf = timestamp.Milli(r.Timestamp).Append(e.buf)
		e.put(`"`)
	}
	e.field(`,"key`, r.Key)
	e.field(`,"value`, r.Value)
	e.headerMap(r.Headers)
	if !fitMap(r.Headers) {
		e.headerList(r.Headers)
	}
	e.decoded("key", r.DecodedKey)
	e.decoded("value", r.DecodedValue)
	e.put("}")
	e.flush()
	e.w = nil
	return e.err
}

// encoder writes JSON in pieces. It keeps its first error.
type encoder struct {
	w      io.Writer
	buf    []byte
	quoted []byte // the piece of a text that is being encoded
	err    error
}

func (e *encoder) put(text string) { e.buf = append(e.buf, text...) }

func (e *encoder) number(name string, n int64) {
	e.put(name)
	e.buf = strconv.AppendInt(e.buf, n, 10)
}

func (e *encoder) flush() {
	if e.err == nil {
		_, e.err = e.w.Write(e.buf)
	}
	e.buf = e.buf[:0]
}

func (e *encoder) flushIfFull() {
	if len(e.buf) >= pieceBytes {
		e.flush()
	}
}

// field writes a member whose name lacks its closing quote, because bytes that are no text add _base64 to it.
func (e *encoder) field(name string, b []byte) {
	e.put(name)
	switch {
	case b == nil:
		e.put(`":null`)
	case utf8.Valid(b):
		e.put(`":`)
		e.text(b)
	default:
		e.put(`_base64":"`)
		for piece := range slices.Chunk(b, pieceBytes) {
			e.buf = base64.StdEncoding.AppendEncode(e.buf, piece)
			e.flushIfFull()
		}
		e.put(`"`)
	}
}

func (e *encoder) decoded(name string, d Decoded) {
	switch {
	case d.Err != nil:
		e.put(fmt.Sprintf(`,"%s_decode_error":`, name))
		e.text([]byte(d.Err.Error()))
	case d.JSON != nil:
		if d.Message != "" {
			e.put(fmt.Sprintf(`,"%s_message":`, name))
			e.text([]byte(d.Message))
		}
		if d.GUID != "" {
			e.put(fmt.Sprintf(`,"%s_schema_guid":%q`, name, d.GUID))
		} else {
			e.put(fmt.Sprintf(`,"%s_schema_id":%d`, name, d.SchemaID))
		}
		e.put(fmt.Sprintf(`,"%s_decoded":`, name))
		for piece := range slices.Chunk(d.JSON, pieceBytes) {
			e.buf = append(e.buf, piece...)
			e.flushIfFull()
		}
	}
}

func (e *encoder) text(b []byte) {
	e.flushIfFull()
	e.put(`"`)
	for len(b) > 0 && e.err == nil {
		end := min(len(b), pieceBytes)
		for end < min(len(b), pieceBytes+utf8.UTFMax) && !utf8.RuneStart(b[end]) {
			end++
		}
		e.quoted, _ = jsontext.AppendQuote(e.quoted[:0], b[:end]) // its only error reports replaced bytes
		out := bytes.NewBuffer(e.buf)
		json.HTMLEscape(out, e.quoted[1:len(e.quoted)-1])
		e.buf = out.Bytes()
		e.flushIfFull()
		b = b[end:]
	}
	e.put(`"`)
}

// headerMap writes the values of each name, sorted by name.
func (e *encoder) headerMap(headers []record.Header) {
	byName := func(a, b record.Header) int { return bytes.Compare(a.Key, b.Key) }
	if !slices.IsSortedFunc(headers, byName) {
		headers = slices.SortedStableFunc(slices.Values(headers), byName)
	}
	e.put(`,"headers":{`)
	for i, h := range headers {
		if i > 0 {
			e.put(",")
		}
		if i == 0 || byName(headers[i-1], h) != 0 {
			e.text(h.Key)
			e.put(":[")
		}
		e.text(h.Value)
		if i == len(headers)-1 || byName(h, headers[i+1]) != 0 {
			e.put("]")
		}
	}
	e.put("}")
}

// headerList writes the headers exactly. A value of null means that the header has none.
func (e *encoder) headerList(headers []record.Header) {
	e.put(`,"header_list":[`)
	for i, h := range headers {
		if i > 0 {
			e.put(",")
		}
		if h.Key == nil {
			h.Key = []byte{}
		}
		e.field(`{"name`, h.Key)
		e.field(`,"value`, h.Value)
		e.put("}")
	}
	e.put("]")
}
