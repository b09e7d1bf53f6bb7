package storagerpc

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/plugins/storage"
)

func TestCheckEpochsRejectsImpossibleCheckpoints(t *testing.T) {
	for name, epochs := range map[string][]storage.EpochStart{
		"negative epoch":  {{Epoch: -1}},
		"repeated epoch":  {{Epoch: 1}, {Epoch: 1, Start: 2}},
		"repeated offset": {{Epoch: 1}, {Epoch: 2}},
		"beyond the end":  {{Epoch: 1, Start: 6}},
	} {
		if err := checkEpochs(epochs, 5); !errors.Is(err, ErrBadAnswer) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// describedOnly describes optional calls that it does not implement.
type describedOnly struct{ storage.Plugin }

func (describedOnly) Describe(context.Context) (storage.Description, error) {
	return storage.Description{Replicated: true, Compacts: true}, nil
}

func TestStoreWithoutReplicatorHoldsNoReplicas(t *testing.T) {
	s := &server{impl: describedOnly{}}
	if d, err := s.Describe(t.Context(), nil); err != nil || d.GetReplicated() {
		t.Errorf("description %v, %v", d, err)
	}
	_, beginErr := s.Begin(t.Context(), nil)
	_, mendErr := s.Mend(t.Context(), nil)
	if status.Code(beginErr) != codes.Unimplemented || status.Code(mendErr) != codes.Unimplemented {
		t.Errorf("Begin: %v; Mend: %v", beginErr, mendErr)
	}
}

func TestStoreWithoutCompactorReplacesNoSegments(t *testing.T) {
	s := &server{impl: describedOnly{}}
	if d, err := s.Describe(t.Context(), nil); err != nil || d.GetCompacts() {
		t.Errorf("description %v, %v", d, err)
	}
	_, scratchErr := s.Scratch(t.Context(), nil)
	_, swapErr := s.Swap(t.Context(), nil)
	if status.Code(scratchErr) != codes.Unimplemented || status.Code(swapErr) != codes.Unimplemented {
		t.Errorf("Scratch: %v; Swap: %v", scratchErr, swapErr)
	}
}
