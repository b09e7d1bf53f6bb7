package records

import (
	"bytes"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// The limits of PublishLines.
const (
	LinesMax      = 10_000
	LinesBytesMax = 8 << 20
	// lineOverhead is the memory that a record needs beside its bytes.
	lineOverhead = 512
	// lineItemsMax limits the fields and elements in the JSON of a record. Each can need 30 times its length in memory.
	lineItemsMax = 10_000
)

// LineFormat says what a line is.
type LineFormat uint8

// The formats.
const (
	LineIsValue  LineFormat = iota
	LineIsRecord            // in the JSON of Record
)

// LinesMemory returns the bytes to reserve for a body and its records.
func LinesMemory(bodyBytes int) int { return 3*bodyBytes + min(bodyBytes, LinesMax)*lineOverhead }

// PublishLines stores a record for each line of m.Value that is not blank, with the other fields of m. The id of each
// ends with its number. After an error nothing was sent. Records after the last result were not sent either.
func (l *Log) PublishLines(ctx context.Context, client *service.Client, m Message, format LineFormat) ([]Result, *errcode.Error) {
	if bytes.HasPrefix(m.Value, []byte("\xff\xfe")) || bytes.HasPrefix(m.Value, []byte("\xfe\xff")) {
		return nil, errcode.New(errcode.BadArgs, "the body is in UTF-16", "send it as UTF-8")
	}
	var all []prepared
	number, size := 0, 0
	for line := range bytes.Lines(bytes.TrimPrefix(m.Value, []byte("\ufeff"))) {
		number++
		if len(bytes.Trim(line, " \t\r\n")) == 0 {
			continue
		}
		one := m
		one.Value = bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r"))
		if m.ID != "" {
			one.ID = fmt.Sprintf("%s#%d", m.ID, len(all)+1)
		}
		p, err := l.prepareLine(one, format)
		if err != nil {
			return nil, errcode.New(err.Code, fmt.Sprintf("nothing was stored, because of line %d: %s", number, err.What), err.Hint)
		}
		all = append(all, p)
		size += sizeOf(&p.message.Record) // the parameters count for each record
		if len(all) > LinesMax || size > LinesBytesMax+LinesMax*lineOverhead {
			return nil, ErrTooManyLines
		}
	}
	if len(all) == 0 {
		return nil, errcode.New(errcode.BadArgs, "the body has no lines", "send a file with curl --data-binary @FILE")
	}
	return l.publishAll(ctx, client, all), nil
}

// ErrTooManyLines refuses a request beyond the limits of PublishLines.
var ErrTooManyLines = errcode.New(errcode.TooLarge,
	fmt.Sprintf("the request has more than %d records or %d bytes", LinesMax, LinesBytesMax), "nothing was stored; split it")

func (l *Log) prepareLine(m Message, format LineFormat) (prepared, *errcode.Error) {
	line := m.Value
	if format == LineIsRecord {
		m.Value = nil
	}
	to, message, err := l.prepare(m)
	if err != nil || format == LineIsValue {
		return prepared{to: to, message: message}, err
	}
	if countItems(line) > lineItemsMax {
		return prepared{}, errcode.New(errcode.TooLarge, fmt.Sprintf("its JSON has more than %d fields and elements", lineItemsMax), "send fewer headers")
	}
	r, invalid := recordjson.Decode(line, message.NowMS)
	if invalid != nil {
		return prepared{}, errcode.New(errcode.BadJSON, errcode.Clean(fmt.Sprintf("%.300s", invalid)),
			`write lines such as {"key":"anna","value":"one tea"}, or use the parameter lines to store each as a value`)
	}
	return prepared{to: to, message: message}, l.setRecord(message, r)
}

// countItems returns the number of commas outside the strings of some JSON, plus one.
func countItems(text []byte) int {
	n := 1
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case c == ',' && !inString:
			n++
		}
	}
	return n
}
