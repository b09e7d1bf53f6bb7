package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/payload/schema"
	"github.com/trunkline-mq/trunkline/internal/payload/where"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

const setRegistry = "set schemas.url in the server's configuration; see docs/guides/schemas.md"

var errNoRegistry = errcode.New(errcode.NotSupported, "the server has no schema registry", setRegistry)

// Decode sets the decoded key and value of a record, or the reasons why they stay raw.
func (l *Log) Decode(ctx context.Context, r *Record, reserve func(bytes int) error) {
	r.DecodedValue = l.Schemas.Show(ctx, schema.ValueOf(r), reserve)
	r.DecodedKey = Decoded{}
	if l.Schemas != nil {
		l.decodeKey(ctx, r, reserve)
	}
}

func (l *Log) decodeKey(ctx context.Context, r *Record, reserve func(bytes int) error) {
	if key := schema.KeyOf(r); key.HasSchema() {
		held := cap(r.DecodedValue.JSON)
		r.DecodedKey = l.Schemas.Show(ctx, key, func(bytes int) error { return reserve(held + bytes) })
	}
}

// comparedBytesMax bounds the memory for comparing JSON with its model, which is not reserved. Keys are far smaller.
const comparedBytesMax = 64 << 10

// Encoded is a key or a value to publish.
type Encoded struct {
	Data        []byte
	Header      []byte // value of the header that names the schema; nil: none
	IsUncertain bool   // the application may write other bytes for the same value
	IsUnchanged bool   // the schema and the JSON are those of the model
}

// Encode converts JSON to the wire format of a registered schema, and imitates the serializer of model, which may be zero.
// The request keeps the memory for its body meanwhile.
func (l *Log) Encode(ctx context.Context, choice schema.Choice, text []byte, inHeader bool, model Decoded) (e Encoded, _ *errcode.Error) {
	if l.Schemas == nil {
		return e, errNoRegistry
	}
	encoder, err := l.Schemas.Encoder(ctx, choice)
	if err != nil {
		return e, errcode.New(schemaCode(err), errcode.Clean(err.Error()), "")
	}
	memory := budget.FromContext(ctx)
	held := memory.Bytes()
	encoded, err := encoder.EncodeLike(text, model, func(bytes int) error {
		if !memory.Try(held + bytes) {
			return budget.ErrFull
		}
		return nil
	})
	if errors.Is(err, budget.ErrFull) {
		return e, budget.ErrFull
	} else if err != nil {
		return e, errcode.New(errcode.SchemaMismatch, errcode.Clean(err.Error()), "")
	}
	inHeader = inHeader || choice.GUID != ""
	isUnlike := model.JSON != nil && (inHeader != model.InHeader || !encoder.HasSchemaOf(model))
	e = Encoded{Data: encoded.Data, IsUncertain: encoded.Doubt != "" || isUnlike}
	e.IsUnchanged = inHeader == model.InHeader && len(text)+len(model.JSON) <= comparedBytesMax && encoder.IsUnchanged(text, model)
	if inHeader {
		e.Header, e.Data = encoder.Detach(e.Data)
	}
	return e, nil
}

func schemaCode(err error) errcode.Code {
	if schema.IsTemporary(err) {
		return errcode.SchemaUnavailable
	}
	return errcode.SchemaMismatch
}

// Undecoded counts the records that a search has passed over, because it could not decode them.
type Undecoded struct {
	count  int64
	reason error // a temporary error, or else the first about a schema, or else where.ErrMalformed
}

// Add includes the records of a later part of the search.
func (u *Undecoded) Add(more Undecoded) {
	u.count += more.count
	u.reason = cmp.Or(u.reason, more.reason)
	if schema.IsTemporary(more.reason) || more.reason != nil && errors.Is(u.reason, where.ErrMalformed) {
		u.reason = more.reason
	}
}

// Warning returns nil if there are no such records.
func (u *Undecoded) Warning() *errcode.Error {
	if u.count == 0 {
		return nil
	}
	what := errcode.Clean(fmt.Sprintf("the search could not decode %d of the records: %v", u.count, u.reason))
	if errors.Is(u.reason, schema.ErrNoRegistry) {
		return errcode.New(errNoRegistry.Code, what, setRegistry)
	}
	if schema.IsTemporary(u.reason) {
		return errcode.New(errcode.SchemaUnavailable, what, "check the registry with trunkline doctor and try again, or choose a later start")
	}
	if errors.Is(u.reason, where.ErrMalformed) {
		return errcode.New(errcode.SchemaMismatch, what, "search for a text instead of a field to include these records")
	}
	return errcode.New(errcode.SchemaMismatch, what, "read these records without a condition to see each reason")
}
