package simtest

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// restore creates the topic t from a backup that has one record with the value 1.
func restore(t *testing.T, s *testcluster.Broker) {
	t.Helper()
	const topic = `{"name":"t","id":"first","origin":"test","plan":{"kind":"murmur2"},"logs":[{"end":1}]}`
	step := func(word, body string) string { return fmt.Sprintf("RESTORE %s 0 %d\r\n%s", word, len(body), body) }
	var progress backup.RestoreProgress
	scenario.Must(t, s.Query(step("BEGIN", topic), &progress))
	head, err := json.Marshal(backup.RestoreWrite{Place: backup.Place{Topic: "t", TopicID: progress.ID}})
	scenario.Must(t, err)
	scenario.Ask(t, s, step("WRITE", string(head)+"\n"+string(testcluster.Batch("1"))), "+OK")
	scenario.Must(t, s.Query(step("END", topic), &progress))
}

func TestSecondRestoreOfABackupCopiesNoMessageAgain(t *testing.T) {
	onServer(t, func(t *testing.T, s *testcluster.Broker) {
		restore(t, s)
		create(t, s, "B", `"sources":[{"name":"t"}]`)
		send(t, s, "t", "2")
		scenario.AwaitSourced(t, s, "B", "1 2")
		scenario.Ask(t, s, "TOPIC DELETE t", "+OK")
		restore(t, s)
		send(t, s, "t", "3")
		scenario.AwaitSourced(t, s, "B", "1 2 3")
		scenario.AwaitStream(t, s, "B", `"rewinds":1}`)
	})
}
