package recordcmd

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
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

// base64Suffix ends the name under which SUB and GET deliver a binary header.
const base64Suffix = "-Base64"

// withSchemaHeaders converts a record, and reuses the memory of headers. If a header that names a schema was delivered in
// base64, it is also added under its own name, after the delivered headers.
func withSchemaHeaders(r *trunkline.Record, headers []record.Header) recordjson.Record {
	out := recordjson.Record{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset,
		Record: record.Record{Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Value: r.Value, Headers: headers[:0]},
	}
	for _, h := range r.Headers {
		out.Headers = append(out.Headers, record.Header{Key: []byte(h.Name), Value: h.Value})
	}
	for _, h := range r.Headers {
		name, isEncoded := strings.CutSuffix(h.Name, base64Suffix)
		if !isEncoded || name != schema.KeyHeader && name != schema.ValueHeader {
			continue
		}
		if value, err := base64.StdEncoding.AppendDecode(nil, h.Value); err == nil {
			out.Headers = append(out.Headers, record.Header{Key: []byte(name), Value: value})
		}
	}
	return out
}

// asJSON returns what --json prints for a record.
func (p *printer) asJSON(ctx context.Context, r *trunkline.Record) *recordjson.Record {
	out := withSchemaHeaders(r, nil)
	if p.decodes {
		out.DecodedKey = p.decode(ctx, schema.KeyOf(&out))
		out.DecodedValue = p.decode(ctx, schema.ValueOf(&out))
	}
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
	whole := withSchemaHeaders(r, nil)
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
