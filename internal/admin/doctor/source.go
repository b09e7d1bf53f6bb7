package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Source is the broker that is examined. It is safe for concurrent use.
type Source interface {
	// Ask carries out a request that changes nothing. The result is any value that has the JSON of the request's answer.
	// An error of the server is an *errcode.Error.
	Ask(ctx context.Context, r request.Admin) (any, error)
}

// Network reaches the other brokers as a client does. A broker has none, because it lacks the user's credentials.
type Network interface {
	// IsSource reports whether a broker is the Source.
	IsSource(broker int32) bool
	// At returns the broker at a HOST:PORT.
	At(address string) Source
}

// ask returns the answer to a request, which the caller may change.
func ask[A any](ctx context.Context, source Source, r request.Answered[A]) (*A, error) {
	result, err := source.Ask(ctx, r)
	if err != nil {
		return nil, err
	}
	return convert[A](result)
}

// convert copies a value into a type of package answer that has the same keys in JSON.
func convert[A any](value any) (*A, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	converted := new(A)
	if err := json.Unmarshal(text, converted); err != nil {
		return nil, err
	}
	return converted, nil
}

// isNotSupported reports whether the server lacks a request. tlfake lacks many, and their checks are skipped.
func isNotSupported(err error) bool {
	return errors.Is(err, errcode.Of(errcode.NotSupported))
}

func isNotFound(err error) bool {
	refusal, ok := errors.AsType[*errcode.Error](err)
	return ok && (refusal.Code == errcode.TopicDeleted || strings.HasPrefix(string(refusal.Code), "UNKNOWN_"))
}
