package service

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

func (f fixture) restore(word string, body any) any {
	text, err := json.Marshal(body)
	if err != nil {
		f.Fatal(err)
	}
	result, fault := f.local.Restore(f.Context(), request.Restore{Word: word, Body: text})
	f.must(fault)
	return result
}

func TestRestoreAddsMissingUsersAndKeepsExistingOnes(t *testing.T) {
	from, to := withTopics(t), withTopics(t)
	root := request.PutUser{Name: "root", Add: true, Admin: new(true), Token: new(true)}
	from.must(from.do(from.local, root))
	from.must(from.do(from.local, request.PutUser{Name: "alice", Add: true}))
	to.must(to.do(to.local, root))
	list, err := typed[backup.List](from.local.Backup(t.Context(), request.Backup{Word: "LIST"}))
	from.must(err)
	plan := backup.RestorePlan{Users: list.Users}
	expect(t, "without users", withTopics(t).restore("USERS", plan), backup.RestoreUsers{Added: 2, First: true})
	expect(t, "with another root", to.restore("USERS", plan), backup.RestoreUsers{Added: 1, Kept: []string{"root"}})
	expect(t, "repeated", to.restore("USERS", plan), backup.RestoreUsers{Kept: []string{"root"}})
}

func TestRestoreAdoptsOwnersOnlyFromAnotherCluster(t *testing.T) {
	former := access.NewID("alice", "1")
	for cluster, want := range map[string]bool{"own": false, "other": true} {
		f := withTopics(t, "t")
		f.allow("all")
		set := group.QueueSettings()
		f.restore("GROUP", backup.Group{Name: "t:q", Settings: set.Text(), Owner: former, Cluster: cluster})
		g, err := typed[backup.Group](f.local.Backup(t.Context(), request.Backup{Word: "GROUP", Group: "t:q"}))
		f.must(err)
		expect(t, cluster+": group", f.svc.users.Load().Adopt(g.Owner) == "alice", want)
		schedules := backup.Schedules{Cluster: cluster, Authors: []backup.Author{{Acting: former}}}
		f.svc.adoptAuthors(&schedules)
		expect(t, cluster+": schedule", schedules.Authors[0].Acting == "alice", want)
	}
}

func TestRestoredTopicIsHiddenUntilItsEnd(t *testing.T) {
	from, to := withTopics(t, "t"), withTopics(t)
	all, err := typed[backup.Topics](from.local.Backup(t.Context(), request.Backup{Word: "TOPICS"}))
	from.must(err)
	topic := backup.RestoreTopic{Topic: all.Topics[0], Origin: "backup"}
	topic.Logs = make([]backup.Log, 1)
	to.restore("CHECK", backup.RestorePlan{Topics: []backup.RestoreTopic{topic}})
	topic.Target = to.restore("BEGIN", topic).(backup.RestoreProgress).ID
	expect(t, "after BEGIN", to.local.TopicNames(), "[]")
	to.restore("END", topic)
	expect(t, "after END", to.local.TopicNames(), "[t]")
}

func TestCheckSharedDenialsRefusesUsersThatWouldGainRights(t *testing.T) {
	root, alice, bob := &access.User{Name: "root", Admin: true}, &access.User{Name: "alice"}, &access.User{Name: "bob"}
	denial := &access.User{Name: access.Everybody, Rules: membroker.Rules(t, "deny consume topic:t")}
	grant := &access.User{Name: access.Everybody, Rules: membroker.Rules(t, "consume topic:t")}
	for name, row := range map[string]struct {
		present, restored []*access.User
		want              errcode.Code
	}{
		"denial is missing":  {[]*access.User{bob}, []*access.User{alice, denial}, errcode.BadArgs},
		"denial exists":      {[]*access.User{bob, denial}, []*access.User{alice, denial}, ""},
		"denial is restored": {[]*access.User{root}, []*access.User{alice, denial}, ""},
		"no user is added":   {[]*access.User{bob}, []*access.User{root, bob, denial}, ""},
		"grant is missing":   {[]*access.User{bob}, []*access.User{alice, grant}, ""},
	} {
		expectCode(t, name, checkSharedDenials(access.NewSet(row.present...), row.restored), row.want)
	}
}

func TestWaitingFetchFollowsTheBackupPermission(t *testing.T) {
	for rules, want := range map[string]errcode.Code{
		"backup cluster, deny consume topic:t": "",
		"backup cluster, deny backup cluster":  errcode.NotAllowed,
		"":                                     errcode.NotAllowed,
	} {
		f := withTopics(t, "t")
		fetch := f.allow("backup cluster").Fetch(fetchAt("t", 0), 0)
		expectCode(t, "before", fetchFault(fetch), "")
		f.allow(rules)
		fetch.review()
		expectCode(t, rules, fetch.Parts[0].Err, want)
	}
}

func TestTranslateOwnersReachesTheStoredConsumer(t *testing.T) {
	g := backup.Group{Owner: "a", Consumer: []byte(`{"owner":"b","x":1}`)}
	g.TranslateOwners(strings.ToUpper)
	expect(t, "owners", g.Owner+string(g.Consumer), `A{"owner":"B","x":1}`)
}

func TestRestoreWritesTheCommittedRecordsOfABackupOnce(t *testing.T) {
	for commit, want := range map[bool]string{true: "[b x c]", false: "[b c]"} {
		from, to := withTopics(t, "t"), withTopics(t)
		ctx := t.Context()
		from.publish("t", "a", "b")
		by := from.openTransaction("x", "t")
		read := request.Backup{Word: "READ", TopicID: from.svc.StreamTopic("t").Meta.ID, From: 2}
		expectCode(t, "read at an open transaction", errorOf(from.local.Backup(ctx, read)), errcode.StorageUnavailable)
		from.end(by, commit, "t")
		from.publish("t", "c")
		read.From = 0
		batches, err := typed[backup.Batches](from.local.Backup(ctx, read))
		from.must(err)
		all, err := typed[backup.Topics](from.local.Backup(ctx, request.Backup{Word: "TOPICS", Cleaned: true}))
		from.must(err)
		expectCode(t, "read without being an administrator", errorOf(from.allow("all").Backup(ctx, read)), errcode.NotAllowed)

		topic := backup.RestoreTopic{Topic: all.Topics[0], Origin: "run"}
		begun := to.restore("BEGIN", topic).(backup.RestoreProgress)
		head := `{"topic":"t","id":"` + begun.ID + `","start":1}` + "\n"
		write := func(c *Client, data []byte) *errcode.Error {
			return errorOf(c.Restore(ctx, request.Restore{Word: "WRITE", Body: append([]byte(head), data...)}))
		}
		expectCode(t, "write without being an administrator", write(to.allow("all"), batches), errcode.NotAllowed)
		expectCode(t, "truncated batch", write(to.local, batches[:len(batches)-1]), errcode.BadBatch)
		to.must(write(to.local, batches))
		_ = write(to.local, batches) // a retry may be refused, but must add nothing
		expect(t, "readable before END", errorOf(to.local.Read(ctx, to.address("t"), 0)) == nil, false)
		to.restore("END", topic)
		expect(t, "writable after END", write(to.local, batches) == nil, false)
		expect(t, "records", to.read("t"), want)
	}
}
