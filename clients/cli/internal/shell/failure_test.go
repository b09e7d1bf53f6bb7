package shell

import (
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestTooManyDefaultReplicasAreNotBlamedOnTheMetadataStore(t *testing.T) {
	refusal := setting.TooManyDefaultReplicas(4, 3)
	got := explain(&trunkline.ServerError{Code: refusal.Code, Text: refusal.Text()})
	if got.Cause != "" || got.Fix != refusal.Hint {
		t.Errorf("%+v", got)
	}
}

func TestUnknownTopicOfTheBucketKeepsItsHint(t *testing.T) {
	refusal := errcode.New(errcode.UnknownTopic, "the bucket has no topic t", "trunkline tier ls shows its topics")
	got := explain(&trunkline.ServerError{Code: refusal.Code, Text: refusal.Text()})
	if got.Cause != "" || got.Fix != refusal.Hint {
		t.Errorf("%+v", got)
	}
}
