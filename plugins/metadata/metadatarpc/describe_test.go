package metadatarpc

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// described is a store that has only a description.
type described struct {
	metadata.Store
	d metadata.Description
}

func (s described) Describe(context.Context) (metadata.Description, error) { return s.d, nil }

func TestDescribeChecksLimitAndWarnings(t *testing.T) {
	describe := func(d metadata.Description) (metadata.Description, error) {
		c, _ := connect(t, func(s *grpc.Server) { Register(s, described{d: d}) })
		return c.Describe(t.Context())
	}
	d, err := describe(metadata.Description{Name: "n", OperationsMax: 128, Warnings: metadata.Warnings{1: {What: "nearly\nfull", Fix: "make room"}}})
	if err != nil || d.OperationsMax != 128 || d.Warnings != (metadata.Warnings{{What: "nearly?full", Fix: "make room"}}) {
		t.Errorf("%+v, %v", d, err)
	}
	for _, limit := range []int{-1, metadata.OperationsMin - 1} {
		if _, err := describe(metadata.Description{Name: "n", OperationsMax: limit}); !errors.Is(err, ErrBadAnswer) {
			t.Errorf("a limit of %d: %v", limit, err)
		}
	}
}
