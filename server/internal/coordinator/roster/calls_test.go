package roster

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call/calltest"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

func TestCallsKeepTheirReleasedJSON(t *testing.T) {
	calltest.Command(t, callList.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"list","home":1}}`)
	calltest.Command(t, callRestore.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"restore","home":1}}`)
	calltest.Command(t, callPositions.remote, nameArgs{target: target{1}, Name: "n"},
		`{"name":"groups","topic":"","groups":{"kind":"positions","home":1,"name":"n"}}`)
	calltest.Command(t, callReadersChange.remote, nameArgs{target: target{1}, Name: "n"},
		`{"name":"groups","topic":"","groups":{"kind":"readers_change","home":1,"name":"n"}}`)
	calltest.Command(t, callAnnounce.remote, announceArgs{target{1}, 2}, `{"name":"groups","topic":"","groups":{"kind":"announce","home":1,"last":2}}`)
	calltest.Command(t, callStamp.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"stamp","home":1}}`)
	calltest.Command(t, callReadings.remote, trimArgs{target{1}, "t", 2, trim{"id", 3, 4, nil, 5, []string{"g"}, 6}, true}, `{"name":"groups","topic":"",`+
		`"groups":{"kind":"readings","home":1,"name":"t","last":2,"trim":{"topic_id":"id","partition":3,"unclean":4,"term":5,"groups":["g"],"finished":6}}}`)
	calltest.Command(t, callPrepareTrim.remote, trimArgs{target{1}, "t", 2, trim{"id", 3, 4, nil, 5, []string{"g"}, 6}, true},
		`{"name":"groups","topic":"","groups":{"kind":"prepare_trim","home":1,"name":"t","last":2,`+
			`"trim":{"topic_id":"id","partition":3,"unclean":4,"term":5,"groups":["g"],"finished":6}}}`)
	calltest.Command(t, callExport.remote, nameArgs{target: target{1}, Name: "n"},
		`{"name":"groups","topic":"","groups":{"kind":"export","home":1,"name":"n"}}`)
	calltest.Command(t, callImport.remote, importArgs{target{1}, &backup.Group{}},
		`{"name":"groups","topic":"","groups":{"kind":"import","home":1,"group":`+calltest.JSON(backup.Group{})+`}}`)
	calltest.Command(t, callLinks.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"links","home":1}}`)
	calltest.Command(t, callFollow.remote, followArgs{target{1}, mirroring.Groups{Stream: "S"}},
		`{"name":"groups","topic":"","groups":{"kind":"follow","home":1,"follow":{"stream":"S","groups":null}}}`)
	calltest.Command(t, callFenced.remote, target{1}, `{"name":"groups","topic":"","groups":{"kind":"fenced","home":1}}`)
	calltest.Command(t, callChanged.remote, changedArgs{target{1}, 7, coordinator.Cursor{Stamp: 2, Removals: 3}, true},
		`{"name":"groups","topic":"","groups":{"kind":"changed","home":1,"term":7,"after":{"stamp":2,"removals":3},"confirms":true}}`)
	calltest.Command(t, callReplace.remote, replaceArgs{target{1}, mirroring.Replacement{}},
		`{"name":"groups","topic":"","groups":{"kind":"replace","home":1,"replace":`+calltest.JSON(mirroring.Replacement{})+`}}`)

	calltest.Result(t, callChanged.remote, changedReply{Term: 7, Changed: coordinator.Changed{Names: []string{}, IsCut: true}},
		`{"term":7,"cursor":{},"names":[],"more":true}`)
	calltest.Result(t, callChanged.remote, changedReply{Term: 7}, `{"term":7,"cursor":{},"names":null}`)
	calltest.Result(t, callList.remote, listReply{Term: 7, Groups: []answer.Group{{}}}, `{"term":7,"groups":`+calltest.JSON([]answer.Group{{}})+`}`)
	calltest.Result(t, callRestore.remote, restoreReply{Term: 7, Restored: []answer.RestoredGroup{{}}},
		`{"term":7,"restored":`+calltest.JSON([]answer.RestoredGroup{{}})+`}`)
	calltest.Result(t, callRestore.remote, restoreReply{Term: 7, InService: true}, `{"term":7,"in_service":true}`)
	calltest.Result(t, callPositions.remote, positionsReply{Term: 7, Positions: []group.StoredPosition{{}}},
		`{"term":7,"positions":`+calltest.JSON([]group.StoredPosition{{}})+`}`)
	calltest.Result(t, callStamp.remote, stampReply{Term: 7, Changes: 8}, `{"term":7,"changes":8}`)
	calltest.Result(t, callReadings.remote, readingsReply{Term: 7, Readings: []coordinator.Reading{{}}},
		`{"term":7,"readings":`+calltest.JSON([]coordinator.Reading{{}})+`}`)
	calltest.Result(t, callExport.remote, exportReply{Term: 7, Exported: backup.Group{Name: "g"}},
		`{"term":7,"exported":`+calltest.JSON(backup.Group{Name: "g"})+`}`)
	calltest.Result(t, callLinks.remote, linksReply{Term: 7, ReachesAll: true}, `{"term":7,"reaches_all":true}`)
	calltest.Result(t, callFollow.remote, []string{"g"}, `["g"]`)
	calltest.Result(t, callImport.remote, importReply{Term: 7}, `{"term":7}`)
	calltest.Result(t, callAnnounce.remote, termReply{7}, `{"term":7}`)
}

func TestCallsForKafkaGroupsKeepTheirJSON(t *testing.T) {
	command := func(kind, fields string) string {
		return `{"name":"groups","topic":"","groups":{"kind":"` + kind + `","home":1,` + fields + `}}`
	}
	calltest.Command(t, callConfigure.remote, configureArgs{target{1}, coordinator.KafkaChange{Name: "g", DryRun: true, IsShare: true, Owner: "u"}},
		command("configure", `"name":"g","dry_run":true,"share":true,"owner":"u"`))
	calltest.Result(t, callConfigure.remote, coordinator.KafkaConfigured{KafkaSettings: group.KafkaSettings{Session: 2}, Settings: map[string]string{"a": "b"}},
		`{"session":2,"settings":{"a":"b"}}`)

	records := group.Range{From: 2, To: 3}
	origin := share.Origin{Run: 4, Stamp: 5}
	part := share.Partition{
		Partition: group.Partition{Topic: "t", ID: 1}, TopicID: "i", Epoch: 6, IsFetched: true, IsMoved: true,
		Acks: []share.Ack{{Range: records, Type: share.Reject, Origin: origin}},
	}
	calltest.Command(t, callShare.remote, shareArgs{target{1}, share.Request{
		Group: "g", Session: "s", Member: "m", Broker: 2, Seen: share.Mark{Run: 4, Delivery: 7}, Partitions: []share.Partition{part},
		Limits: share.Limits{RecordsMax: 1, BytesMax: 2, Wait: 3}, Ending: share.Dropped,
	}}, command("share", `"group":"g","session":"s","member":"m","broker":2,"seen":{"run":4,"delivery":7},"partitions":[{"Topic":"t","ID":1,`+
		`"topic_id":"i","epoch":6,"fetched":true,"moved":true,"acks":[{"From":2,"To":3,"type":3,"run":4,"stamp":5}]}],`+
		`"records_max":1,"bytes_max":2,"wait":3,"ending":2`))
	calltest.Result(t, callShare.remote, share.Reply{
		LockTime: 8, TimedOut: true, Failures: []share.Failure{{Index: 1, Code: "C", Text: "t"}},
		Fetched: []share.Fetched{{Origin: origin, Acquired: []share.Acquired{{Range: records, Deliveries: 1}}, Bytes: 9}},
	}, `{"mark":{"run":0,"delivery":0},"lock_time":8,"timed_out":true,"failures":[{"index":1,"code":"C","text":"t"}],`+
		`"fetched":[{"index":0,"origin":{"run":4,"stamp":5},"acquired":[{"From":2,"To":3,"deliveries":1}],"bytes":9}]}`)
}

func TestCallsAboutTransactionsKeepTheirJSON(t *testing.T) {
	command := func(kind, fields string) string {
		return `{"name":"groups","topic":"","groups":{"kind":"` + kind + `","home":1,` + fields + `}}`
	}
	const producer = `"producer":{"id":4611686018427387905,"epoch":3}`
	const transaction = `"transaction":{"id":"a",` + producer + `,"serial":4}`
	home := target{1}
	p := txn.Producer{ID: 1<<62 + 1, Epoch: 3}
	in := coordinator.InTransaction{ID: "a", Producer: p, Serial: 4}
	add := txn.Add{Producer: p, Participants: txn.Participants{Groups: []string{"g"}}, VerifyOnly: true, Inherited: 4}
	add.Participants.AddPartition("t", 2)
	for _, row := range []struct {
		request txnrun.Request
		want    string
	}{
		{txnrun.Request{Init: &txn.Init{User: "u", OwnOnly: true, Timeout: 5, Holder: txn.Producer{ID: 2}, After: 4}},
			`"init":{"user":"u","own_only":true,"timeout":5,"holder":{"id":2,"epoch":0},"after":4}`},
		{txnrun.Request{Add: &add}, `"add":{` + producer + `,"participants":{"partitions":{"t":[2]},"groups":["g"]},"verify_only":true,"inherited":4}`},
		{txnrun.Request{End: &txn.End{Producer: p, Commit: true, NewEpoch: true}}, `"end":{` + producer + `,"commit":true,"new_epoch":true}`},
		{txnrun.Request{Abort: &txn.Abort{User: "u", OwnOnly: true, Serial: 4}}, `"abort":{"user":"u","own_only":true,"serial":4}`},
	} {
		calltest.Command(t, callTransact.remote, transactArgs{home, row.request}, command("transact", `"name":"",`+row.want))
	}
	calltest.Command(t, callTransaction.remote, nameArgs{target: home, Name: "a"}, command("transaction", `"name":"a"`))
	calltest.Command(t, callHold.remote, holdArgs{home, 7}, command("hold", `"id":7`))
	calltest.Command(t, callRelease.remote, holdArgs{home, 7}, command("release", `"id":7`))
	calltest.Command(t, callTransactions.remote, transactionsArgs{home, 2}, command("transactions", `"idle_max":2`))
	calltest.Command(t, callReaderNames.remote, readerNamesArgs{home, []string{"t"}}, command("reader_names", `"topic_ids":["t"]`))
	calltest.Command(t, callResolve.remote, resolveArgs{home, []txn.Unended{{Producer: p, TopicID: "t", Partition: 2, After: 4}}},
		command("resolve", `"unended":[{`+producer+`,"topic_id":"t","partition":2,"after":4}]`))
	calltest.Command(t, callEndInGroup.remote, endInGroupArgs{home, "g", txn.Marker{Producer: p, Serial: 4, Commit: true}},
		command("end_in_group", `"name":"g","marker":{`+producer+`,"serial":4,"commit":true}`))
	calltest.Command(t, callStagePositions.remote,
		stagePositionsArgs{home, in, "u", coordinator.MemberCommit{Group: "g", Member: "m", Generation: 2, Positions: []group.Position{{}}}},
		command("stage_positions", transaction+`,"user":"u","commit":{"group":"g","member":"m","generation":2,"positions":[{"Topic":"","ID":0,"Next":0}]}`))
	calltest.Command(t, callStageAcks.remote, stageAcksArgs{home, in, "g", []jetstream.Delivery{{}}},
		command("stage_acks", transaction+
			`,"name":"g","deliveries":[{"Stream":"","Group":"","Attempt":0,"Partition":0,"Offset":0,"Generation":0,"Count":0,"Time":0,"Run":0,"Pending":0}]`))

	calltest.Result(t, callTransact.remote, txnrun.Holder{Producer: p, Serial: 4}, `{`+producer+`,"serial":4}`)
	calltest.Result(t, callResolve.remote, []txn.Outcome{txn.Undecided, txn.Committed, txn.Aborted, txn.Forgotten},
		`["undecided","committed","aborted","unknown"]`)
	calltest.Result(t, callTransaction.remote, txnrun.Info{Name: "a", State: txn.State{Producer: p, Phase: txn.Idle, HeldFrom: 2}, Delay: "d"},
		`{"name":"a","revision":0,"updated":"0001-01-01T00:00:00Z",`+producer+`,"timeout":0,"held_from":2,"phase":"idle","serial":0,"delay":"d"}`)
}
