package catalog

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// UsersPrefix precedes the name of a user.
	UsersPrefix = "/users/"
	// usersKey has usersFormat. Each change of a user guards and writes it, so that rules about all users hold.
	usersKey    = UsersPrefix + "_format"
	usersFormat = "1"
)

// Users are all users as of one revision.
type Users struct {
	*access.Set
	Version  metadata.Version // counts the changes
	Revision metadata.Revision
}

// ReadUsers reads all users. It fails if one cannot be read, because a missing rule could allow too much.
func ReadUsers(ctx context.Context, s metadata.Store) (Users, error) {
	snap, err := s.List(ctx, UsersPrefix)
	if err != nil {
		return Users{}, fmt.Errorf("list the users: %w", err)
	}
	users := Users{Revision: snap.Revision}
	var all []*access.User
	for _, e := range snap.Entries {
		u := new(access.User)
		switch {
		case e.Key == usersKey && string(e.Value) != usersFormat:
			return Users{}, fmt.Errorf("the users have format %.20q, and this server reads %s: start a newer version", e.Value, usersFormat)
		case e.Key == usersKey:
			users.Version = e.Version
		case json.Unmarshal(e.Value, u) != nil || UsersPrefix+u.Name != e.Key:
			return Users{}, fmt.Errorf("%s in the metadata store is no user: restore or delete that key", e.Key)
		default:
			all = append(all, u)
		}
	}
	users.Set = access.NewSet(all...)
	return users, nil
}

// Put stores a user, or deletes it if u is nil. It returns false if the users have changed since they were read.
func (users Users) Put(ctx context.Context, s metadata.Store, name string, u *access.User) (bool, error) {
	txn := metadata.Txn{
		Guards: []metadata.Guard{{Key: usersKey, Version: users.Version}},
		Puts:   []metadata.Put{{Key: usersKey, Value: []byte(usersFormat)}},
	}
	if u == nil {
		txn.Deletes = []string{UsersPrefix + name}
	} else {
		text, _ := json.Marshal(u) // texts and numbers: this cannot fail
		txn.Puts = append(txn.Puts, metadata.Put{Key: UsersPrefix + name, Value: text})
	}
	_, err := s.Commit(ctx, txn)
	if isConflict(err) {
		return false, nil
	}
	return err == nil, err
}
