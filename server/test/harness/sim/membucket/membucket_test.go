package membucket

import (
	"context"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/objectstest"
)

func TestProbeMakesSevenRequestsAndLeavesNothing(t *testing.T) {
	b := New()
	if err := objects.Probe(t.Context(), b, "probes/1"); err != nil {
		t.Fatal(err)
	}
	if want := (Counts{Puts: 4, Gets: 2, Deletes: 1, PutBytes: 10}); b.Counts() != want || b.Keys("") != nil {
		t.Errorf("counts %+v, keys %v", b.Counts(), b.Keys(""))
	}
}

func TestInterceptedPutCanTakeEffectLater(t *testing.T) {
	b := New()
	var late func() error
	b.Intercept(func(_ context.Context, _ Call, apply func() error) error {
		late = apply
		return context.DeadlineExceeded
	})
	if _, err := b.Put(t.Context(), objects.NewUpload("a", []byte("x"), objects.Condition{})); err == nil || b.Keys("") != nil {
		t.Fatalf("error %v, keys %v", err, b.Keys(""))
	}
	err := late()
	if data, _ := b.Read("a"); err != nil || string(data) != "x" {
		t.Errorf("%q, %v", data, err)
	}
}

func TestConformance(t *testing.T) {
	b := New()
	objectstest.Run(t, func(objectstest.TB) objects.Store { return b })
}
