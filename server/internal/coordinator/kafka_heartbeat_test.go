package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestConsumerHeartbeatAdmitsOnlyCompatibleAndStoredMembers(t *testing.T) {
	type row struct {
		before       func(*fixture)
		member, user string
		epoch        group.Generation
		want         errcode.Code
	}
	runRows(t, map[string]row{
		"new group":                        {nothing, "m", "ann", 0, ""},
		"full disk":                        {fillDisk, "m", "ann", 0, errcode.StorageFull},
		"shared records":                   {createSharing, "m", "ann", 0, errcode.BadSetting},
		"id of another user":               {addConsumerMember, "m", "bob", 0, errcode.NotAllowed},
		"instance in use":                  {addConsumerMember, "n", "ann", 0, errcode.GroupActive},
		"wrong epoch":                      {addConsumerMember, "m", "ann", 99, errcode.StaleGeneration},
		"own classic instance":             {addClassicMember, "n", "ann", 0, ""},
		"classic instance of another user": {addClassicMember, "n", "bob", 0, errcode.GroupActive},
	}, func(f *fixture, row row) {
		f.apply(row.before)
		for range 2 {
			_, fault := f.heartbeat(row.member, row.user, row.epoch)
			f.expect("response", codeOf(fault), row.want)
		}
		f.expectStored("none") // the client chooses its start
	})
}
