package recordcmd

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/recordjson"
	"github.com/trunkline-mq/trunkline/internal/schema"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const decodeHelp = "With --decode, keys and values in Confluent's wire format (Avro, Protobuf or JSON Schema) are printed as JSON. With\n" +
	"--json they appear as key_decoded and value_decoded, beside the original bytes. A record that cannot be decoded is\n" +
	"printed raw, with the reason.\n\n"

// openRegistry prepares --decode and --where. The printer's registry stays nil if none is named or needed.
func (p *printer) openRegistry() (err error) {
	if p.decodes || p.search != nil {
		p.registry, err = p.shell.Registry()
	}
	if err == nil && p.registry == nil && p.decodes {
		return shell.Usage("--decode needs a schema registry; " + shell.NameRegistry)
	}
	return err
}

// decode is not interrupted, so that the last record before an interruption is not printed raw.
func (p *printer) decode(ctx context.Context, part schema.Part) recordjson.Decoded {
	if !part.HasSchema() {
		return recordjson.Decoded{}
	}
	return p.registry.Show(context.WithoutCancel(ctx), part, nil)
}

// withBinaryHeaders converts a record, and reuses the memory of headers. SUB and GET deliver a binary header as
// NAME-Base64, so each of these is also added under its own name, after the delivered headers.
func withBinaryHeaders(r *trunkline.Record, headers []record.Header) recordjson.Record {
	out := recordjson.Record{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset,
		Record: record.Record{Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Value: r.Value, Headers: headers[:0]},
	}
	for _, h := range r.Headers {
		out.Headers = append(out.Headers, record.Header{Key: []byte(h.Name), Value: h.Value})
	}
	for _, h := range r.Headers {
		if stored, ok := binaryHeader(h); ok {
			out.Headers = append(out.Headers, record.Header{Key: []byte(stored.Name), Value: stored.Value})
		}
	}
	return out
}

// binaryHeader returns the stored form of a header that was delivered as NAME-Base64.
func binaryHeader(h trunkline.Header) (_ trunkline.Header, ok bool) {
	name, ok := strings.CutSuffix(h.Name, "-Base64")
	if !ok {
		return h, false
	}
	value, err := base64.StdEncoding.AppendDecode(nil, h.Value)
	return trunkline.Header{Name: name, Value: value}, err == nil
}

// restoreSchemaHeaders converts the headers that name a schema back from NAME-Base64, which no deserializer reads.
func restoreSchemaHeaders(headers []trunkline.Header) {
	for i, h := range headers {
		if stored, ok := binaryHeader(h); ok && (stored.Name == schema.KeyHeader || stored.Name == schema.ValueHeader) {
			headers[i] = stored
		}
	}
}

// asJSON returns what --json prints for a record.
func (p *printer) asJSON(ctx context.Context, r *trunkline.Record) any {
	if !p.decodes {
		return r
	}
	out := withBinaryHeaders(r, nil)
	out.DecodedKey = p.decode(ctx, schema.KeyOf(&out))
	out.DecodedValue = p.decode(ctx, schema.ValueOf(&out))
	out.Headers = out.Headers[:len(r.Headers)]
	return &out
}

// decoded returns a copy of a record with JSON in place of its encoded parts, and warns of those that stay raw.
func (p *printer) decoded(ctx context.Context, r *trunkline.Record) *trunkline.Record {
	show := func(part schema.Part) []byte {
		d := p.decode(ctx, part)
		if d.Err != nil {
			p.shell.Warn(fmt.Errorf("the %s of %s is not decoded: %w", part.Name, addressOf(r), d.Err))
		}
		return d.Or(part.Data)
	}
	shown := *r
	whole := withBinaryHeaders(r, nil)
	shown.Value = show(schema.ValueOf(&whole))
	if p.printsKeys {
		shown.Key = show(schema.KeyOf(&whole))
	}
	return &shown
}

func addressOf(r *trunkline.Record) string {
	if r.Offset < 0 { // a live message
		return r.Topic
	}
	return fmt.Sprintf("%s/%d@%d", r.Topic, r.Partition, r.Offset)
}
