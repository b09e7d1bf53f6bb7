package request

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestParseCreateGroupNeedsAckForAQueue(t *testing.T) {
	for settings, isRefused := range map[string]bool{
		"share=records":                true,
		"share=records start=earliest": true,
		"share=records ack=none":       false,
		"ack=explicit share=records":   false,
		"share=partitions":             true,
		"":                             true,
		"ack=none":                     false,
	} {
		_, err := ParseCreateGroup("jobs:workers", strings.Fields(settings))
		if (err != nil) != isRefused || isRefused && err.Code != errcode.BadSetting {
			t.Errorf("%q: got %v", settings, err)
		}
	}
}
