package dir

import (
	"context"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// List implements objects.Store. It leaves out files whose paths are no keys.
func (s *Store) List(ctx context.Context, prefix, after string, limit int) ([]objects.Info, error) {
	if err := objects.CheckList(prefix, limit); err != nil {
		return nil, err
	}
	l := listing{store: s, prefix: prefix, after: after, limit: limit}
	folder, _ := path.Split(prefix)
	if err := l.addFolder(ctx, folder); err != nil {
		return nil, s.explain(err)
	}
	return l.page, nil
}

type listing struct {
	store         *Store
	prefix, after string
	limit         int
	page          []objects.Info
}

// addFolder adds the objects below a folder, which is empty or ends with a slash.
func (l *listing) addFolder(ctx context.Context, folder string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	entries, err := os.ReadDir(l.store.path(folder))
	if isAbsent(err) {
		return l.store.checkRoot()
	}
	if err != nil {
		return err
	}
	if len(entries) == 0 && strings.Contains(l.prefix, "/") { // left by a crash; other folders of the root may not be ours
		l.store.removeEmpty(path.Clean(folder))
	}
	for _, key := range l.selectKeys(folder, entries) {
		if strings.HasSuffix(key, "/") {
			err = l.addFolder(ctx, key)
		} else {
			err = l.addFile(key)
		}
		if err != nil || len(l.page) == l.limit {
			return err
		}
	}
	return nil
}

// selectKeys returns the requested entries in order. Folders end with a slash, so that they sort as their keys do.
func (l *listing) selectKeys(folder string, entries []os.DirEntry) (keys []string) {
	for _, entry := range entries {
		key := folder + entry.Name()
		if entry.IsDir() {
			key += "/"
		}
		isLater := key > l.after || entry.IsDir() && strings.HasPrefix(l.after, key)
		if isLater && strings.HasPrefix(key, l.prefix) && objects.CheckKey(entry.Name()) == nil {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

func (l *listing) addFile(key string) error {
	stat, err := os.Stat(l.store.path(key))
	if isAbsent(err) { // deleted meanwhile
		return nil
	}
	if err == nil && stat.Mode().IsRegular() {
		l.page = append(l.page, describe(key, stat))
	}
	return err
}
