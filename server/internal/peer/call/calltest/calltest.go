// Package calltest pins the JSON of calls between brokers.
package calltest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// wire is a call.Sender that records the JSON of its last call.
type wire struct {
	registry        call.Registry
	command, result []byte
}

func (w *wire) Ask(ctx context.Context, _ int32, command []byte, result any) error {
	w.command = command
	got, err := w.registry.HandleCommand(ctx, command)
	if err != nil || got == nil {
		return err
	}
	w.result, err = json.Marshal(got)
	return errors.Join(err, json.Unmarshal(w.result, result))
}

// Command checks the command of a call, and that its handler gets the same arguments.
func Command[A, R any](t *testing.T, c call.Call[A, R], args A, want string) {
	t.Helper()
	var result R
	if got := roundTrip(t, c, args, result).command; string(got) != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// Result checks the JSON of a call's result. want is empty if the answer has none.
func Result[A, R any](t *testing.T, c call.Call[A, R], result R, want string) {
	t.Helper()
	var args A
	if got := roundTrip(t, c, args, result).result; string(got) != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// JSON returns the text of a value whose own form is not pinned here.
func JSON(v any) string {
	text, _ := json.Marshal(v) // an empty text fails the comparison
	return string(text)
}

func roundTrip[A, R any](t *testing.T, c call.Call[A, R], args A, result R) *wire {
	t.Helper()
	var w wire
	w.registry.Register(c.Handler(func(_ context.Context, got A) (R, error) {
		if JSON(got) != JSON(args) {
			return result, fmt.Errorf("the handler got %+v", got)
		}
		return result, nil
	}))
	got, err := c.Ask(t.Context(), &w, 2, args)
	if err != nil || JSON(got) != JSON(result) {
		t.Errorf("%s: got %+v, %v", w.command, got, err)
	}
	return &w
}
