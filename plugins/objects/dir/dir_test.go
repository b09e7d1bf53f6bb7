package dir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

func put(ctx context.Context, s *Store, key string) error {
	_, err := s.Put(ctx, objects.NewUpload(key, []byte(key), objects.Condition{}))
	return err
}

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Error(err)
	}
}

func expectEntries(t *testing.T, s *Store, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(s.root)
	if err != nil || !slices.EqualFunc(entries, want, func(e os.DirEntry, name string) bool { return e.Name() == name }) {
		t.Errorf("%v, %v; want %q", entries, err, want)
	}
}

func TestMissingDirectoryIsDenied(t *testing.T) {
	ctx, s := t.Context(), &Store{root: filepath.Join(t.TempDir(), "unmounted")}
	putErr := put(ctx, s, "a/b")
	_, _, getErr := s.Get(ctx, "a/b", 0, 1)
	_, listErr := s.List(ctx, "a/", "", 1)
	for i, err := range []error{putErr, getErr, listErr, s.Delete(ctx, "a/b")} {
		if !errors.Is(err, objects.ErrDenied) {
			t.Errorf("call %d: %v", i, err)
		}
	}
}

func TestInvalidKeysAreRefused(t *testing.T) {
	ctx, s := t.Context(), &Store{root: t.TempDir()}
	for _, key := range []string{"../a", "/a", "a//b", lockFile, "a b"} {
		_, listErr := s.List(ctx, key, "", 1)
		if put(ctx, s, key) == nil || s.Delete(ctx, key) == nil || listErr == nil {
			t.Errorf("%q is accepted", key)
		}
	}
	expectEntries(t, s)
}

func TestLeftoversOfACrashAreRemoved(t *testing.T) {
	ctx, s := t.Context(), &Store{root: t.TempDir()}
	const live, dead = uploadPrefix + "live", uploadPrefix + "dead"
	unlock, err := s.tryLock(live)
	check(t, err, os.WriteFile(s.path(live), nil, 0o600), os.WriteFile(s.path(dead), nil, 0o600), s.makeFolder("topic/0"), s.makeFolder("foreign"))
	defer unlock()
	for _, prefix := range []string{"", "topic/"} {
		_, err = s.List(ctx, prefix, "", 1)
		check(t, err)
	}
	check(t, put(ctx, s, "a"))
	expectEntries(t, s, lockFile, live, "a", "foreign")
}

func TestPutsAndDeletesShareAFolderAndLeaveNothing(t *testing.T) {
	root := t.TempDir()
	var writers sync.WaitGroup
	for i := range 3 {
		writers.Go(func() {
			s, key := &Store{root: root}, fmt.Sprint("a/b/", i)
			for range 30 {
				check(t, put(t.Context(), s, key), s.Delete(t.Context(), key))
			}
		})
	}
	writers.Wait()
	expectEntries(t, &Store{root: root}, lockFile)
}

func TestLockedKeyDelaysNoOther(t *testing.T) {
	s := &Store{root: t.TempDir()}
	unlock, err := s.tryLock("a")
	check(t, err, put(t.Context(), s, "b"))
	defer unlock()
	ctx, cancel := context.WithTimeout(t.Context(), 20*lockPoll)
	defer cancel()
	if err := put(ctx, s, "a"); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	expectEntries(t, s, lockFile, "b")
}

func TestListSortsFoldersAsTheirKeys(t *testing.T) {
	s := &Store{root: t.TempDir()}
	keys := []string{"a-1", "a.b/c", "a/b", "a0"}
	for _, key := range keys {
		check(t, put(t.Context(), s, key))
	}
	after := ""
	for _, want := range keys {
		page, err := s.List(t.Context(), "", after, 1)
		if err != nil || len(page) != 1 || page[0].Key != want {
			t.Errorf("after %q: %v, %v", after, page, err)
		}
		after = want
	}
}

func TestLackOfSpaceIsReportedAsFull(t *testing.T) {
	for _, cause := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		if err := new(Store).explain(&os.PathError{Op: "write", Err: cause}); !errors.Is(err, objects.ErrFull) {
			t.Error(err)
		}
	}
}

func TestVersionOfAMissingObjectConflicts(t *testing.T) {
	s := &Store{root: t.TempDir()}
	if _, err := s.Put(t.Context(), objects.NewUpload("a", nil, objects.Condition{Version: "v"})); !errors.Is(err, objects.ErrConflict) {
		t.Error(err)
	}
}
