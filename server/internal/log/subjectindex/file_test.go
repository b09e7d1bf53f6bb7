package subjectindex

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// writeFile writes an index file with one record for each subject.
func writeFile(t *testing.T, subjects []string) (path string, s span) {
	t.Helper()
	s = span{1 << 40, 1<<40 + record.Offset(len(subjects))}
	tl := &tail{span: s, numbers: make(map[string]int32)}
	for i, subject := range subjects {
		tl.add([]byte(subject), s.base+record.Offset(i))
	}
	path = filepath.Join(t.TempDir(), "file")
	if err := (indexFile{vfs.OS(), path}).replace(tl.encode(batchID{epoch: 3, crc: 0xfedcba98})); err != nil {
		t.Fatal(err)
	}
	return path, s
}

// A search reads only the blocks that may contain a matching subject, so it must not skip a block that does contain a
// match.
func TestFilesOfManyBlocksAreSearchedCompletely(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	subjects := make([]string, 20_000)
	for i := range subjects {
		subjects[i] = fmt.Sprintf("%c.%d.%c", 'a'+random.IntN(4), random.IntN(5000), 'a'+random.IntN(26))
	}
	path, s := writeFile(t, subjects)
	if h, err := (indexFile{vfs.OS(), path}).header(); err != nil || h != (header{span: s, last: batchID{epoch: 3, crc: 0xfedcba98}}) {
		t.Fatalf("header %+v, %v", h, err)
	}
	filters := [][]string{{">"}, {"a.>"}, {"b.*.z"}, {"*.7.*"}, {"d.>", "a.1.a"}, {"0"}, {"z.>"}, {"b.49.*", "b.49.>"}}
	for range 200 {
		s := subjects[random.IntN(len(subjects))]
		filters = append(filters, []string{s}, []string{s[:len(s)-1] + "*"})
	}
	for _, patterns := range filters {
		var want, got []uint32
		for i, subject := range subjects {
			if slices.ContainsFunc(patterns, func(p string) bool { return address.Match(p, subject) }) {
				want = append(want, uint32(i))
			}
		}
		previous := ""
		err := indexFile{vfs.OS(), path}.find(s, subjectlist.NewFilter(patterns), func(subject []byte, records []uint32) {
			if string(subject) <= previous {
				t.Errorf("%q after %q", subject, previous)
			}
			previous = string(subject)
			got = append(got, records...)
		})
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: %d records, %v, want %d", patterns, len(got), err, len(want))
		}
	}
}

func FuzzFile(f *testing.F) {
	t := &tail{span: span{0, 3}, numbers: make(map[string]int32)}
	for i, subject := range []string{"a.b", "a.c", "a.b"} {
		t.add([]byte(subject), record.Offset(i))
	}
	content := t.encode(batchID{})
	f.Add(content[headerBytes : headerBytes+5])
	f.Add(content[headerBytes+5 : len(content)-sumBytes])
	f.Fuzz(func(t *testing.T, b []byte) {
		subjectlist.VisitBlock(b, nil, func([]byte, []uint32) {})
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := vfs.OS().Open(path, vfs.Read)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = file.Close() }()
		_, _ = subjectlist.ReadBlocks(file, headerBytes, b, nil)
	})
}
