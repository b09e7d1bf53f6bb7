package catalog

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// UsersPrefix precedes the name of a user.
	UsersPrefix = "/users/"
	// usersKey has usersFormat. Each change of a user guards and writes it, so that rules about all users hold.
	usersKey    = UsersPrefix + "_format"
	usersFormat = "1"
	// encodedUsersPrefix precedes a name with @ or * in hexadecimal, because no key may have these characters.
	encodedUsersPrefix = UsersPrefix + "_x"
)

func userKey(name string) string {
	if strings.ContainsAny(name, "@*") {
		return encodedUsersPrefix + hex.EncodeToString([]byte(name))
	}
	return UsersPrefix + name
}

// userName is the inverse of userKey.
func userName(key string) string {
	if digits, ok := strings.CutPrefix(key, encodedUsersPrefix); ok {
		name, _ := hex.DecodeString(digits) // the caller compares it with the name in the value
		return string(name)
	}
	return strings.TrimPrefix(key, UsersPrefix)
}

// Users are all users as of one revision. They do not change.
type Users struct {
	*access.Set
	UsersStamp
	Revision metadata.Revision
}

// UsersStamp identifies the last change of the users.
type UsersStamp struct {
	Version metadata.Version  // counts the changes
	written metadata.Revision // distinguishes equal versions before and after a loss of the store
}

func stampOf(e metadata.Entry) UsersStamp { return UsersStamp{e.Version, e.Revision} }

// ReadUsersStamp reads the stamp that ReadUsers would return.
func ReadUsersStamp(ctx context.Context, s metadata.Store) (UsersStamp, error) {
	e, err := s.Get(ctx, usersKey)
	if errors.Is(err, metadata.ErrNotFound) {
		return UsersStamp{}, nil
	}
	if err != nil {
		return UsersStamp{}, fmt.Errorf("read %s: %w", usersKey, err)
	}
	return stampOf(e), nil
}

// ReadUsers reads all users. It fails if one cannot be read, because a missing rule could allow too much.
func ReadUsers(ctx context.Context, s metadata.Store) (Users, error) {
	snap, err := s.List(ctx, UsersPrefix)
	if err != nil {
		return Users{}, fmt.Errorf("list the users: %w", err)
	}
	users := Users{Set: access.NewSet(), Revision: snap.Revision}
	for _, e := range snap.Entries {
		users, err = users.with(metadata.Event{Entry: e})
		if err != nil {
			return Users{}, err
		}
	}
	return users, nil
}

// with returns the users after a change of one key.
func (users Users) with(e metadata.Event) (Users, error) {
	name := userName(e.Key)
	u := new(access.User)
	switch {
	case e.Key == usersKey && string(e.Value) != usersFormat:
		return Users{}, fmt.Errorf("the users have format %.20q, and this server reads %s: start a newer version", e.Value, usersFormat)
	case e.Key == usersKey:
		users.UsersStamp = stampOf(e.Entry)
	case e.Deleted:
		users.Set = users.With(name, nil)
	case json.Unmarshal(e.Value, u) != nil || u.Name != name:
		return Users{}, fmt.Errorf("%s in the metadata store is not a user: restore or delete that key", e.Key)
	default:
		users.Set = users.With(name, u)
	}
	users.Revision = max(users.Revision, e.Revision)
	return users, nil
}

// Apply returns the users after the events of a watch, and skips the changes that they include already. It returns false
// unless the events are whole, readable transactions of Put without a gap. Then the caller must use ReadUsers.
func (users Users) Apply(events []metadata.Event) (_ Users, ok bool) {
	for pair := range slices.Chunk(events, 2) {
		i := slices.IndexFunc(pair, func(e metadata.Event) bool { return e.Key == usersKey && !e.Deleted })
		if i < 0 || len(pair) < 2 || pair[0].Revision != pair[1].Revision {
			return Users{}, false
		}
		if pair[i].Version <= users.Version && pair[i].Revision <= users.Revision {
			continue
		}
		if pair[i].Version != users.Version+1 {
			return Users{}, false
		}
		for _, e := range pair {
			next, err := users.with(e)
			if err != nil {
				return Users{}, false
			}
			users = next
		}
	}
	return users, true
}

// ErrUsersChanged means that the users have changed since they were read.
var ErrUsersChanged = errors.New("the users have changed meanwhile")

// Put stores a user, or deletes it if u is nil. It returns the users after that, or ErrUsersChanged.
func (users Users) Put(ctx context.Context, s metadata.Store, name string, u *access.User) (Users, error) {
	txn := metadata.Txn{
		Guards: []metadata.Guard{{Key: usersKey, Version: users.Version}},
		Puts:   []metadata.Put{{Key: usersKey, Value: []byte(usersFormat)}},
	}
	text, _ := json.Marshal(u) // texts and numbers: this cannot fail
	if u == nil {
		txn.Deletes = []string{userKey(name)}
	} else {
		txn.Puts = append(txn.Puts, metadata.Put{Key: userKey(name), Value: text})
	}
	old := users.Holder(name)
	isDeletion := old != nil && (u == nil || u.ID != old.ID)
	if isDeletion {
		txn.Puts = append(txn.Puts, recordOfDeletion(backup.DeletedUser, old.Reference()))
	}
	revision, err := s.Commit(ctx, txn)
	if isConflict(err) {
		return Users{}, ErrUsersChanged
	}
	if err != nil {
		return Users{}, err
	}
	if isDeletion {
		afterDeletion(ctx, s, revision)
	}
	written := metadata.Event{Entry: metadata.Entry{Key: userKey(name), Value: text, Revision: revision}, Deleted: u == nil}
	users.UsersStamp = UsersStamp{users.Version + 1, revision}
	return users.with(written) // decoded as at other brokers
}
