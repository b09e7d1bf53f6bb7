package command

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func TestAppendRefusalOmitsTheCredentialsOfConnect(t *testing.T) {
	cmd := &line.Command{Verb: line.Connect, Args: [][]byte{[]byte(`{"auth_token":"s3cret"}`)}}
	for _, o := range []Options{{}, {Verbose: true}, {Library: true}} {
		if got := string(AppendRefusal(nil, &o, cmd, errcode.New(errcode.BadArgs, "wrong", ""))); strings.Contains(got, "s3cret") {
			t.Errorf("%+v: %s", o, got)
		}
	}
}
