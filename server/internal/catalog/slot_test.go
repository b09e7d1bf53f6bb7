package catalog

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

func TestSlotOfIsAStoredFormat(t *testing.T) {
	for name, want := range map[string]Slot{"billing": 3242, "orders_eu": 13608, "orders.eu:a": 9520, "orders.eu:b": 9520, StreamGroups("orders_eu"): 9520} {
		if got := SlotOf(name); got != want {
			t.Errorf("%s has slot %d, want %d", name, got, want)
		}
	}
}

func TestClaimSlotKeepsTheFirst(t *testing.T) {
	s := open(t)
	if _, err := ReadSlot(t.Context(), s, 7); !errors.Is(err, metadata.ErrNotFound) {
		t.Fatal(err)
	}
	if _, err := ClaimSlot(t.Context(), s, 7, 2); err != nil {
		t.Fatal(err)
	}
	if id, err := ClaimSlot(t.Context(), s, 7, 1); err != nil || id != 2 {
		t.Errorf("got %d, %v", id, err)
	}
}

func TestPinSlotsKeepsExistingGroupsInTheFirstPartition(t *testing.T) {
	s := open(t)
	for i := range 2 * CheckpointPuts {
		if _, err := CreateGroup(t.Context(), s, Group{Name: fmt.Sprint("g", i), ID: "1"}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := ClaimSlot(t.Context(), s, SlotOf("g0"), 2); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(PinSlots(t.Context(), s), PinSlots(t.Context(), s)); err != nil {
		t.Fatal(err)
	}
	for i := range 2 * CheckpointPuts {
		if id, err := ClaimSlot(t.Context(), s, SlotOf(fmt.Sprint("g", i)), 1); err != nil || i == 0 && id != 2 || i > 0 && id != 0 {
			t.Errorf("group %d has home %d, %v", i, id, err)
		}
	}
}

func TestDecodeSlotRefusesOtherEntries(t *testing.T) {
	for key, value := range map[string]string{"x": "1", "16384": "1", "1": "-1", "2": "", "3": "16384"} {
		if _, _, err := DecodeSlot(metadata.Entry{Key: SlotsPrefix + key, Value: []byte(value)}); err == nil {
			t.Errorf("%s=%s is accepted", key, value)
		}
	}
}
