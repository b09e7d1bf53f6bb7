package schema

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/recordjson"
)

// ErrNoRegistry is the reason why a nil Registry decodes nothing.
var ErrNoRegistry = errors.New("it seems to have a schema, but no schema registry is configured")

// IsOutage reports whether the registry has failed, or something else has responded at its address.
func IsOutage(err error) bool { return errors.Is(err, ErrUnavailable) || errors.Is(err, errNoPath) }

// IsTemporary reports whether a later attempt may decode the same data.
func IsTemporary(err error) bool {
	return IsOutage(err) || errors.Is(err, errTooManyMisses) || errors.Is(err, errTime)
}

// Show decodes a key or value of any kind for a reader, which continues after an error. The registry may be nil.
func (r *Registry) Show(ctx context.Context, data []byte, reserve func(bytes int) error) recordjson.Decoded {
	switch {
	case !IsEncoded(data):
		return recordjson.Decoded{}
	case r == nil:
		return recordjson.Decoded{Err: ErrNoRegistry}
	case ctx.Err() != nil:
		return recordjson.Decoded{Err: context.Cause(ctx)}
	}
	d, err := r.Decode(ctx, data, reserve)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return recordjson.Decoded{Err: err}
	}
	return recordjson.Decoded{JSON: d.JSON, SchemaID: d.ID, Type: d.Type, Message: d.Message}
}
