package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call/calltest"
)

func TestCallsKeepTheirReleasedJSON(t *testing.T) {
	calltest.Command(t, callActivity, call.NoArgs{}, `{"name":"survey","topic":"","survey":{"about":"activity"}}`)
	calltest.Command(t, callConnections, call.NoArgs{}, `{"name":"survey","topic":"","survey":{"about":"connections"}}`)
	calltest.Command(t, callApplyUsers, call.NoArgs{}, `{"name":"survey","topic":"","survey":{"about":"apply_users"}}`)
	calltest.Command(t, callMirrors, mirrorArgs{}, `{"name":"survey","topic":"","survey":{"about":"mirrors"}}`)
	calltest.Command(t, callMirrors, mirrorArgs{"m"}, `{"name":"survey","topic":"","survey":{"about":"mirrors","promoted":"m"}}`)
	calltest.Command(t, callHistory, historyArgs{}, `{"name":"survey","topic":"","survey":{"about":"history"}}`)
	calltest.Command(t, callHistory, historyArgs{"s"}, `{"name":"survey","topic":"","survey":{"about":"history","series":"s"}}`)
	calltest.Command(t, callMonitoring, monitoringArgs{"s", []byte("{}"), "u", "i", "a"},
		`{"name":"survey","topic":"","survey":{"about":"monitoring","subject":"s","payload":"e30=","user":"u","identity":"i","address":"a"}}`)
}
