package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestOnlyAClientThatMayUseAGroupGivesItAHome(t *testing.T) {
	c := New(Options{Policy: func(_ string, action Action, on Resource) *errcode.Error {
		if action == Describe || action == Consume && on == Group("orders:billing") || action == Create && on == Topic("events") {
			return nil
		}
		return errcode.New("NOT_ALLOWED", "this is not allowed", "ask an administrator")
	}}).NewClient("", nil)
	for name, want := range map[string]bool{"orders:billing": true, StreamGroups("events"): true, StreamGroups("orders"): false, "events": false} {
		if c.mayPlace(name) != want {
			t.Errorf("%s: want %v", name, want)
		}
	}
}
