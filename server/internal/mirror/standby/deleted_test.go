package standby

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
)

func TestPresenceOfDistinguishesADeletionFromALoss(t *testing.T) {
	for name, row := range map[string]struct {
		answer    backup.Deletion
		isTracked bool
		want      presence
	}{
		"the broker does not serve it yet": {backup.Deletion{Exists: true}, true, topicExists},
		"a recorded deletion":              {backup.Deletion{IsRecorded: true}, true, topicDeleted},
		"deleted by an earlier version":    {backup.Deletion{}, false, topicDeleted},
		"no record":                        {backup.Deletion{ForgottenMilli: 9}, true, topicLost},
		"the record may have been dropped": {backup.Deletion{ForgottenMilli: 10}, true, topicMissing},
	} {
		if got := presenceOf(row.answer, row.isTracked, 10); got != row.want {
			t.Errorf("%s: got %d, want %d", name, got, row.want)
		}
	}
}
