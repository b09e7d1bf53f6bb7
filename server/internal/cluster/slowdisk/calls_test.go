package slowdisk

import (
	"encoding/json"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call/calltest"
)

func TestCallsKeepTheirReleasedJSON(t *testing.T) {
	calltest.Command(t, callSpeed, call.NoArgs{}, `{"name":"disk_speed","topic":""}`)
	calltest.Command(t, callStopping, stoppingArgs{1, 2}, `{"name":"stopping","topic":"","broker":1,"incarnation":2}`)
	if text, err := json.Marshal(speed{1, 2, 3, true}); string(text) != `{"low":1,"median":2,"high":3,"slow":true}` {
		t.Errorf("got %s, %v", text, err)
	}
}
