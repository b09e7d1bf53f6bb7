package catalog

import (
	"strconv"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

type subject struct{ kind, name, id string }

func wantDeletion(t *testing.T, s metadata.Store, of subject, want backup.Deletion) {
	t.Helper()
	if got, err := ReadDeletion(t.Context(), s, of.kind, of.name, of.id); err != nil || got != want {
		t.Errorf("%v: got %+v and %v, want %+v", of, got, err, want)
	}
}

func TestReadDeletionDistinguishesADeletedGroupFromAnUnknownOne(t *testing.T) {
	s := open(t)
	g, err := putGroup(t.Context(), s, Group{Name: "g", ID: "1"})
	if err == nil {
		err = DeleteGroup(t.Context(), s, g)
	}
	if err == nil {
		_, err = putGroup(t.Context(), s, Group{Name: "g", ID: "2"})
	}
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range map[string]backup.Deletion{"1": {IsRecorded: true}, "2": {Exists: true}, "3": {}} {
		wantDeletion(t, s, subject{backup.DeletedGroup, "g", id}, want)
	}
	wantDeletion(t, s, subject{backup.DeletedUser, "g", "1"}, backup.Deletion{})
}

func TestPutRecordsOnlyTheEndOfAUser(t *testing.T) {
	for name, row := range map[string]struct {
		before, after *access.User
		want          backup.Deletion
	}{
		"deleted":               {&access.User{Name: "a", ID: "a#1"}, nil, backup.Deletion{IsRecorded: true}},
		"deleted without an id": {&access.User{Name: "a"}, nil, backup.Deletion{IsRecorded: true}},
		"replaced":              {&access.User{Name: "a", ID: "a#1"}, &access.User{Name: "a", ID: "a#2"}, backup.Deletion{IsRecorded: true}},
		"changed":               {&access.User{Name: "a", ID: "a#1"}, &access.User{Name: "a", ID: "a#1", Admin: true}, backup.Deletion{Exists: true}},
		"rules for all users":   {&access.User{Name: access.Everybody}, nil, backup.Deletion{IsRecorded: true}},
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t)
			users, err := Users{}.Put(t.Context(), s, row.before.Name, row.before)
			if err == nil {
				_, err = users.Put(t.Context(), s, row.before.Name, row.after)
			}
			if err != nil {
				t.Fatal(err)
			}
			wantDeletion(t, s, subject{backup.DeletedUser, row.before.Name, row.before.Reference()}, row.want)
		})
	}
}

func TestDropDeletionsKeepsTheNewestRecordsAndNotesTheNewestDropped(t *testing.T) {
	s := open(t)
	addAndDrop := func(from, to, kept int) {
		t.Helper()
		for milli := from; milli <= to; milli++ {
			id := strconv.Itoa(milli)
			put := metadata.Put{Key: deletionKey(backup.DeletedGroup, id), Value: []byte(id)}
			if _, err := s.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{put}}); err != nil {
				t.Fatal(err)
			}
		}
		if err := dropDeletions(t.Context(), s, kept); err != nil {
			t.Fatal(err)
		}
	}
	addAndDrop(11, 12, 2)
	wantDeletion(t, s, subject{backup.DeletedGroup, "g", "11"}, backup.Deletion{IsRecorded: true})
	addAndDrop(13, 70, 2) // in two transactions
	addAndDrop(1, 1, 2)   // from a broker whose clock is behind
	for id, isRecorded := range map[string]bool{"1": false, "11": false, "68": false, "69": true, "70": true} {
		wantDeletion(t, s, subject{backup.DeletedGroup, "g", id}, backup.Deletion{IsRecorded: isRecorded, ForgottenMilli: 68})
	}
}
