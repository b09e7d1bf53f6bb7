package trunkline

import (
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestProduceRefusesTooManyHeadersBeforeItQueuesTheRecord(t *testing.T) {
	m := &Message{Headers: make([]Header, record.HeadersMax+1)}
	if err := new(Producer).Produce(t.Context(), "t", m, nil); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v", err)
	}
}
