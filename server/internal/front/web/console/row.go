package console

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// How much of a record a page shows.
const (
	lineBytes   = 200
	listedBytes = 8 << 10 // of the value, and of all headers, in a list
	singleBytes = 1 << 20 // the same on the record's own page
)

// row is a record as text. It does not refer to the record's memory.
type row struct {
	Topic      string
	Partition  partition.ID
	Offset     record.Offset
	Time       string
	Key, Value *content // nil: null
	Headers    []header
	Bytes      int
	IsCut      bool
	MayEdit    bool
	Removal    string // how a key of a bucket has ended with this record; may be empty
	Cause      string // of a dead letter
	IsRedriven bool   // it is a dead letter that its group has received again
	group      string // of a dead letter
	order      int64  // the largest timestamp so far in its partition
}

var removals = map[string]string{answer.OperationDelete: "deleted", answer.OperationPurge: "purged", answer.OperationExpire: "expired"}

type header struct{ Name, Value string }

// content is a key or a value.
type content struct {
	Format string // "JSON", "text" or "hex"
	Line   string // its beginning
	Text   string
	Schema string // with which it was decoded; may be empty
	Type   string // name of its Avro type or Protobuf message, without the namespace; may be empty
	Reason string // why it was not decoded; may be empty
}

// rowOf shows at most bytesMax of each part of a record.
func (v *visit) rowOf(r *records.Record, bytesMax int) row {
	w := newRow(r, bytesMax)
	w.MayEdit = offers{v.client}.write(r.Topic)
	return w
}

func newRow(r *records.Record, bytesMax int) row {
	w := row{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}
	w.Time = time.UnixMilli(r.Timestamp).UTC().Format("2006-01-02 15:04:05.000")
	w.Key = decodedContent(r.Key, r.DecodedKey, bytesMax)
	w.Value = decodedContent(r.Value, r.DecodedValue, bytesMax)
	w.Bytes = len(r.Key) + len(r.Value)
	w.IsCut = len(r.DecodedValue.Or(r.Value)) > bytesMax
	w.Removal = removals[natsbucket.Operation(&r.Record)]
	room := bytesMax
	for _, h := range r.Headers {
		w.Bytes += len(h.Key) + len(h.Value)
		switch string(h.Key) {
		case "Dead-Letter-Cause":
			w.Cause = line(h.Value, 2*lineBytes)
		case "Dead-Letter-Group":
			w.group = line(h.Value, listedBytes)
		}
		if room <= 0 {
			w.IsCut = true
			continue
		}
		w.Headers = append(w.Headers, header{line(h.Key, lineBytes), line(h.Value, room)})
		room -= max(lineBytes/2, len(h.Key)+len(h.Value))
	}
	return w
}

var schemaTypes = map[string]string{"AVRO": "Avro schema", "PROTOBUF": "Protobuf schema", "JSON": "JSON Schema"}

func decodedContent(raw []byte, d records.Decoded, bytesMax int) *content {
	if d.JSON == nil {
		c := contentOf(raw, bytesMax)
		if d.Err != nil {
			c.Reason = d.Err.Error()
		}
		return c
	}
	c := contentOf(withoutControls(d.JSON[:min(len(d.JSON), bytesMax+utf8.UTFMax)]), bytesMax)
	c.Schema = schemaTypes[d.Type] + " " + cmp.Or(d.GUID, fmt.Sprint(d.SchemaID))
	if d.Name != "" {
		c.Schema += ", " + line([]byte(d.Name), lineBytes)
		c.Type = line([]byte(d.Name[strings.LastIndex(d.Name, ".")+1:]), lineBytes)
	}
	return c
}

var controls = regexp.MustCompile(`[\x7f-\x9f]`)

// withoutControls escapes the control characters that JSON allows in strings, which would make it count as binary.
func withoutControls(text []byte) []byte {
	return controls.ReplaceAllFunc(text, func(c []byte) []byte { return fmt.Appendf(nil, `\u%04x`, bytes.Runes(c)[0]) })
}

func contentOf(b []byte, bytesMax int) *content {
	if b == nil {
		return nil
	}
	shown, isText := beginningOf(b, bytesMax)
	c := &content{Format: "text", Line: line(b, lineBytes), Text: string(shown)}
	var indented bytes.Buffer
	switch {
	case !isText:
		c.Format, c.Text = "hex", hex.Dump(shown)
	case len(shown) == len(b) && isShallow(b) && json.Indent(&indented, b, "", "  ") == nil:
		c.Format, c.Text = "JSON", string(withLetters(indented.Bytes()))
		c.Line = line(withLetters(b), lineBytes)
	}
	return c
}

// beginningOf returns at most n bytes, and whether they are text. It does not cut a character of a text.
func beginningOf(b []byte, n int) (_ []byte, isText bool) {
	end := min(n, len(b))
	for end < len(b) && end > max(0, n-utf8.UTFMax) && !utf8.RuneStart(b[end]) {
		end--
	}
	isControl := func(r rune) bool { return unicode.IsControl(r) && !strings.ContainsRune("\t\n\r", r) }
	if utf8.Valid(b[:end]) && !bytes.ContainsFunc(b[:end], isControl) {
		return b[:end], true
	}
	return b[:min(n, len(b))], false
}

// line returns at most n bytes as text or in hex.
func line(b []byte, n int) string {
	shown, isText := beginningOf(b, n)
	text := string(shown)
	if !isText {
		text = fmt.Sprintf("0x%x", shown)
	}
	if len(shown) < len(b) {
		text += "…"
	}
	return text
}

// isShallow reports whether JSON stays small when it is indented. Its size grows with the square of the depth.
func isShallow(b []byte) bool {
	depth, indents, inString := 0, 0, false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			depth++
			indents += 2 * depth // also for its end
		case c == ']' || c == '}':
			depth--
		case c == ',':
			indents += depth
		}
	}
	return indents <= 4*len(b)+1024
}
