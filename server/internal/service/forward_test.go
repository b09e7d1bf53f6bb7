package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestForwardedChangeIsNeverRepeatedAfterAnUnknownOutcome(t *testing.T) {
	for name, row := range map[string]struct {
		progress          Progress
		isChange, isFinal bool
		want              errcode.Code
	}{
		"finished":          {Finished, true, true, errcode.BrokerAway},
		"unsent change":     {NotSent, true, false, errcode.BrokerAway},
		"unanswered query":  {Unanswered, false, false, errcode.BrokerAway},
		"unanswered change": {Unanswered, true, true, errcode.StorageUnknown},
	} {
		result, isFinal := concludeAttempt(Forwarded{Err: errcode.New(errcode.BrokerAway, "", ""), Progress: row.progress}, row.isChange)
		expect(t, name, isFinal, row.isFinal)
		expectCode(t, name, result.Err, row.want)
	}
}
