package command

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func parseBackup(args string) (request.Backup, *errcode.Error) {
	return ParseBackup(&line.Command{Verb: line.Backup, Args: bytes.Fields([]byte(args))})
}

func TestParseBackupReturnsTheArguments(t *testing.T) {
	for args, want := range map[string]request.Backup{
		"LOG id 1":           {Word: "LOG", TopicID: "id", Partition: 1},
		"READ id 1 2":        {Word: "READ", TopicID: "id", Partition: 1, From: 2},
		"READ id 1 2 4096":   {Word: "READ", TopicID: "id", Partition: 1, From: 2, Bytes: 4096},
		"changes 0":          {Word: "CHANGES"},
		"CHANGES 0 wait=1h":  {Word: "CHANGES", Changes: request.BackupChanges{Wait: changesWaitMax}},
		"DELETED user a a#1": {Word: "DELETED", Deleted: request.BackupDeleted{Kind: "user", Name: "a", ID: "a#1"}},
		"CHANGES 7 topics logs confirm wait=2s": {
			Word: "CHANGES", Changes: request.BackupChanges{After: 7, Parts: []string{"topics", "logs"}, Wait: 2 * time.Second, Confirm: true},
		},
	} {
		if got, err := parseBackup(args); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v", args, got, err)
		}
	}
}

func TestParseBackupRefusesBadArguments(t *testing.T) {
	for _, args := range []string{
		"LOG id", "LOG id 1 2", "READ id 1", "READ id 1 2 -1", "READ id 1 2 2147483648", "READ id 1 2 3 4",
		"CHANGES", "CHANGES -1", "CHANGES topics", "CHANGES 0 all", "CHANGES 0 logs", "CHANGES 0 2s", "CHANGES 0 wait=-1s", "CHANGES 0 wait=",
		"DELETED", "DELETED group g", "DELETED broker t id",
	} {
		if _, err := parseBackup(args); err == nil || err.Code != errcode.BadArgs {
			t.Errorf("%s: got %v", args, err)
		}
	}
}
