package catalog

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// objectionsPrefix precedes the id of a data directory that has seen newer metadata than those in this store.
const objectionsPrefix = "/objections/"

// Object notes that a directory has seen newer metadata. A broker that was down cannot find that out by itself.
func Object(ctx context.Context, s metadata.Store, directory string) error {
	key := objectionsPrefix + directory
	_, err := s.Get(ctx, key)
	if errors.Is(err, metadata.ErrNotFound) {
		_, err = s.Commit(ctx, metadata.Txn{Puts: []metadata.Put{{Key: key, Value: []byte("{}")}}})
	}
	return err
}

// DropObjection deletes the objection of a directory that fits the store again.
func DropObjection(ctx context.Context, s metadata.Store, directory string) error {
	key := objectionsPrefix + directory
	_, err := s.Get(ctx, key)
	if err == nil {
		_, err = s.Commit(ctx, metadata.Txn{Deletes: []string{key}})
	} else if errors.Is(err, metadata.ErrNotFound) {
		return nil
	}
	return err
}

// IsObjection reports whether a key is that of an objection.
func IsObjection(key string) bool { return strings.HasPrefix(key, objectionsPrefix) }

// IsOutvoted reports whether most brokers object to a store. Fewer do not count: a broker that has run on an old copy of
// the store also objects to the right one.
func IsOutvoted(ctx context.Context, s metadata.Store) (bool, error) {
	objections, err := s.List(ctx, objectionsPrefix)
	if err != nil || len(objections.Entries) == 0 {
		return false, err
	}
	brokers, err := Members(ctx, s)
	brokers = slices.DeleteFunc(brokers, Broker.IsLost)
	votes := 0
	for _, e := range objections.Entries {
		if slices.ContainsFunc(brokers, func(b Broker) bool { return e.Key == objectionsPrefix+b.Directory }) {
			votes++
		}
	}
	return 2*votes > len(brokers), err
}
