// Package headerblock converts between NATS header blocks and the fields of records. Package line offers it to programs.
// It stands apart so that the log's rules for JetStream do not depend on the parser of commands.
package headerblock

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// Headers that are a record's fields and not its headers. Their names are case-sensitive, as all names in NATS are.
const (
	headerKey       = "Key"
	headerKeyBase64 = "Key-Base64"
	headerTimestamp = "Timestamp"
	headerNullValue = "Null-Value"
	suffixBase64    = "-Base64"
)

// headerVersion begins every header block.
const headerVersion = "NATS/1.0"

// HeaderFields says which fields of a record a header block has set.
type HeaderFields struct {
	Key       bool
	Timestamp bool
	NullValue bool
}

// ParseHeaders implements line.ParseHeaders.
func ParseHeaders(block []byte, r *record.Record) (HeaderFields, error) {
	return parseHeaders(block, r, HeaderFields{}, false)
}

func parseHeaders(block []byte, r *record.Record, set HeaderFields, library bool) (HeaderFields, error) {
	line, rest, ok := cutLine(block)
	if !ok || !bytes.HasPrefix(line, []byte(headerVersion)) {
		return set, badHeaders("the header block does not begin with the line NATS/1.0", "add that line")
	}
	if len(bytes.Trim(line[len(headerVersion):], " \t")) > 0 {
		return set, badHeaders(fmt.Sprintf("the header block begins with %q", echo(line)), "only the server may send a status; leave it out")
	}
	for {
		line, rest, ok = cutLine(rest)
		if !ok {
			return set, badHeaders("the header block does not end with an empty line", "end it with CRLF CRLF and count both")
		}
		if len(line) == 0 {
			break
		}
		name, value, err := cutHeader(line, library)
		if err != nil {
			return set, err
		}
		if library {
			set.takeOrKeep(name, value, r)
			continue
		}
		if err := set.take(name, value, r); err != nil {
			return set, err
		}
	}
	if len(rest) > 0 {
		return set, badHeaders("the header block continues after its empty line", "check the header size")
	}
	if set.NullValue {
		if len(r.Value) > 0 {
			return set, badHeaders(fmt.Sprintf("a null value has a payload of %d bytes", len(r.Value)), "send 0 bytes, or leave Null-Value out")
		}
		r.Value = nil
	}
	return set, nil
}

// HeaderKey implements line.HeaderKey.
func HeaderKey(block []byte) []byte {
	line, rest, ok := cutLine(block)
	for ok && len(line) > 0 {
		if name, value, found := bytes.Cut(line, []byte{':'}); found && len(name) >= len(headerKey) && string(name[:len(headerKey)]) == headerKey {
			switch string(name) {
			case headerKey:
				return trimBlanks(value[:len(value):len(value)])
			case headerKeyBase64:
				key, err := base64.StdEncoding.DecodeString(string(trimBlanks(value)))
				if err != nil {
					return nil
				}
				return key
			}
		}
		line, rest, ok = cutLine(rest)
	}
	return nil
}

// take puts one header where it belongs.
func (f *HeaderFields) take(name, value []byte, r *record.Record) error {
	switch string(name) {
	case headerKey, headerKeyBase64:
		if f.Key {
			return badHeaders("the record has a second key", "send one of Key and Key-Base64")
		}
		f.Key = true
		r.Key = value
		if len(name) > len(headerKey) {
			key, err := base64.StdEncoding.DecodeString(string(value))
			if err != nil {
				return badHeaders(fmt.Sprintf("Key-Base64 %q is not base64", echo(value)), "use standard base64 with padding")
			}
			r.Key = key
		}
	case headerTimestamp:
		at, ok := timestamp.Parse(value)
		if !ok || f.Timestamp {
			return badHeaders(fmt.Sprintf("Timestamp %q is not a single time in RFC 3339", echo(value)), "send one like 2026-11-22T08:00:00.000Z")
		}
		f.Timestamp = true
		r.Timestamp = int64(at)
	case headerNullValue:
		switch string(value) {
		case "true":
			f.NullValue = true
		case "false":
		default:
			return badHeaders(fmt.Sprintf("Null-Value is %q", echo(value)), "send true, or leave it out")
		}
	default:
		r.Headers = append(r.Headers, record.Header{Key: name, Value: value})
	}
	return nil
}

// cutLine takes a line off the front of b, without its CRLF or LF; false where no line ends.
func cutLine(b []byte) (line, rest []byte, ok bool) {
	lf := bytes.IndexByte(b, '\n')
	if lf < 0 {
		return nil, nil, false
	}
	line = bytes.TrimSuffix(b[:lf], []byte("\r"))
	return line[:len(line):len(line)], b[lf+1:], true
}

// cutHeader takes a header line apart. NATS libraries may use any visible characters and spaces for a name.
func cutHeader(line []byte, library bool) (name, value []byte, err error) {
	colon := bytes.IndexByte(line, ':')
	if colon < 0 || !isToken(line[:colon]) && !(library && isVisible(line[:colon])) {
		return nil, nil, badHeaders(fmt.Sprintf("the header line %q does not begin with a name and a colon", echo(line)),
			"write name: value, the name of letters, digits and -")
	}
	value = trimBlanks(line[colon+1:])
	if bytes.IndexByte(value, '\r') >= 0 {
		return nil, nil, badHeaders(fmt.Sprintf("the header %q has a CR in its value", echo(line[:colon])), "encode it")
	}
	return line[:colon:colon], value[:len(value):len(value)], nil
}

// trimBlanks works like bytes.Trim, but returns an empty slice instead of nil for blanks only, because nil means null.
func trimBlanks(b []byte) []byte {
	for len(b) > 0 && isBlank(b[0]) {
		b = b[1:]
	}
	for len(b) > 0 && isBlank(b[len(b)-1]) {
		b = b[:len(b)-1]
	}
	return b
}

// isToken reports whether b can be a header's name: HTTP's token, which every library writes and reads.
func isToken(b []byte) bool {
	for _, c := range b {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		case strings.IndexByte("!#$%&'*+-.^_`|~", c) >= 0:
		default:
			return false
		}
	}
	return len(b) > 0
}

func badHeaders(what, hint string) error { return errcode.New(errcode.BadHeaders, what, hint) }

// HeaderOptions selects what AppendHeaders adds.
type HeaderOptions struct {
	Timestamp bool // a Timestamp: line
	Library   bool // for a NATS library: headers that another one published come as it wrote them
	Untrimmed bool // a value with white space at an end, which readers would trim, is sent in base64
}

// NeedsHeaders implements line.NeedsHeaders.
func NeedsHeaders(r *record.Record) bool {
	return r.Key != nil || r.Value == nil || len(r.Headers) > 0
}

// AppendHeaders implements line.AppendHeaders.
func AppendHeaders(dst []byte, r *record.Record, opt HeaderOptions) (block []byte, leftOut int) {
	dst = append(dst, headerVersion+"\r\n"...)
	if r.Key != nil && !(opt.Library && keptKey(r)) {
		if isPlain(r.Key) {
			dst = appendPlain(append(dst, headerKey...), r.Key)
		} else {
			dst = appendBase64(append(dst, headerKeyBase64+": "...), r.Key)
		}
	}
	if opt.Timestamp && !(opt.Library && keptTimestamp(r)) {
		dst = append(dst, headerTimestamp+": "...)
		dst = timestamp.Milli(r.Timestamp).Append(dst)
		dst = append(dst, '\r', '\n')
	}
	if r.Value == nil {
		dst = append(dst, headerNullValue+": true\r\n"...)
	}
	for i := range r.Headers {
		h := &r.Headers[i]
		switch {
		case opt.Untrimmed && isPadded(h.Value) && !isField(h.Key) && (isToken(h.Key) || opt.Library && isVisible(h.Key)):
			dst = appendEncoded(dst, h)
		case opt.Library && (isField(h.Key) || isVisible(h.Key)) && isLine(h.Value):
			dst = appendPlain(append(dst, h.Key...), h.Value)
		case !isToken(h.Key) || isField(h.Key):
			leftOut++
		case !isLine(h.Value):
			dst = appendEncoded(dst, h)
		default:
			dst = appendPlain(append(dst, h.Key...), h.Value)
		}
	}
	return append(dst, '\r', '\n'), leftOut
}

func appendEncoded(dst []byte, h *record.Header) []byte {
	dst = append(dst, h.Key...)
	return appendBase64(append(dst, suffixBase64+": "...), h.Value)
}

// isPadded reports whether a value begins or ends with ASCII's white space.
func isPadded(value []byte) bool {
	return len(value) > 0 && (isSpace(value[0]) || isSpace(value[len(value)-1]))
}

func isSpace(c byte) bool { return c == ' ' || '\t' <= c && c <= '\r' }

// IsHeaderName implements line.IsHeaderName.
func IsHeaderName(name []byte) bool { return isToken(name) }

func isField(name []byte) bool {
	switch string(name) {
	case headerKey, headerKeyBase64, headerTimestamp, headerNullValue:
		return true
	}
	return false
}

// isPlain reports whether a key can be sent in a header line unchanged: text without control bytes and without blanks
// that a reader would trim.
func isPlain(key []byte) bool {
	for _, c := range key {
		if c < ' ' || c == 0x7f {
			return false
		}
	}
	return utf8.Valid(key) && len(bytes.Trim(key, " ")) == len(key)
}

// appendPlain appends a header's value and its line end after its name.
func appendPlain(dst, value []byte) []byte {
	dst = append(dst, ':', ' ')
	dst = append(dst, value...)
	return append(dst, '\r', '\n')
}

func appendBase64(dst, value []byte) []byte {
	dst = base64.StdEncoding.AppendEncode(dst, value)
	return append(dst, '\r', '\n')
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' }

// echo limits how much of a peer's input is repeated in an error.
func echo(b []byte) []byte { return b[:min(len(b), 64)] }
