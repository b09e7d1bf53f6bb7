package roster

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call/calltest"
)

func TestCallsKeepTheirReleasedJSON(t *testing.T) {
	calltest.Command(t, callList.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"list","home":1}}`)
	calltest.Command(t, callRestore.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"restore","home":1}}`)
	calltest.Command(t, callPositions.remote, nameArgs{target: target{1}, Name: "n"}, `{"name":"groups","topic":"","groups":{"kind":"positions","home":1,"name":"n"}}`)
	calltest.Command(t, callReadersChange.remote, nameArgs{target: target{1}, Name: "n"}, `{"name":"groups","topic":"","groups":{"kind":"readers_change","home":1,"name":"n"}}`)
	calltest.Command(t, callAnnounce.remote, announceArgs{target{1}, 2}, `{"name":"groups","topic":"","groups":{"kind":"announce","home":1,"last":2}}`)
	calltest.Command(t, callStamp.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"stamp","home":1}}`)
	calltest.Command(t, callReadings.remote, trimArgs{target{1}, "t", 2, trim{"id", 3, 4, nil, 5, []string{"g"}, 6}, true}, `{"name":"groups","topic":"","groups":{"kind":"readings","home":1,"name":"t","last":2,"trim":{"topic_id":"id","partition":3,"unclean":4,"term":5,"groups":["g"],"finished":6}}}`)
	calltest.Command(t, callPrepareTrim.remote, trimArgs{target{1}, "t", 2, trim{"id", 3, 4, nil, 5, []string{"g"}, 6}, true}, `{"name":"groups","topic":"","groups":{"kind":"prepare_trim","home":1,"name":"t","last":2,"trim":{"topic_id":"id","partition":3,"unclean":4,"term":5,"groups":["g"],"finished":6}}}`)
	calltest.Command(t, callExport.remote, nameArgs{target: target{1}, Name: "n"}, `{"name":"groups","topic":"","groups":{"kind":"export","home":1,"name":"n"}}`)
	calltest.Command(t, callImport.remote, importArgs{target{1}, &backup.Group{}}, `{"name":"groups","topic":"","groups":{"kind":"import","home":1,"group":`+calltest.JSON(backup.Group{})+`}}`)
	calltest.Command(t, callLinks.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"links","home":1}}`)

	calltest.Result(t, callList.remote, listReply{Term: 7, Groups: []answer.Group{{}}}, `{"term":7,"groups":`+calltest.JSON([]answer.Group{{}})+`}`)
	calltest.Result(t, callRestore.remote, restoreReply{Term: 7, Restored: []answer.RestoredGroup{{}}}, `{"term":7,"restored":`+calltest.JSON([]answer.RestoredGroup{{}})+`}`)
	calltest.Result(t, callRestore.remote, restoreReply{Term: 7, InService: true}, `{"term":7,"in_service":true}`)
	calltest.Result(t, callPositions.remote, positionsReply{Term: 7, Positions: []group.StoredPosition{{}}}, `{"term":7,"positions":`+calltest.JSON([]group.StoredPosition{{}})+`}`)
	calltest.Result(t, callStamp.remote, stampReply{Term: 7, Changes: 8}, `{"term":7,"changes":8}`)
	calltest.Result(t, callReadings.remote, readingsReply{Term: 7, Readings: []coordinator.Reading{{}}}, `{"term":7,"readings":`+calltest.JSON([]coordinator.Reading{{}})+`}`)
	calltest.Result(t, callExport.remote, exportReply{Term: 7, Exported: backup.Group{Name: "g"}}, `{"term":7,"exported":`+calltest.JSON(backup.Group{Name: "g"})+`}`)
	calltest.Result(t, callLinks.remote, linksReply{Term: 7, ReachesAll: true}, `{"term":7,"reaches_all":true}`)
	calltest.Result(t, callImport.remote, importReply{Term: 7}, `{"term":7}`)
	calltest.Result(t, callAnnounce.remote, termReply{7}, `{"term":7}`)
}
