package api

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestHintHasSettingsAsJSON(t *testing.T) {
	got := withHTTPHint(errcode.New(errcode.UnknownPartition, "", "create it with TOPIC CREATE a.b partitions=N")).Hint
	if want := `create it with POST /v1/topics and {"name":"a.b","settings":{"partitions":N}}`; got != want {
		t.Errorf("the hint is %s, want %s", got, want)
	}
}
