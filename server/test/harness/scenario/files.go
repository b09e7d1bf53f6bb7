package scenario

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// AwaitHolders waits until exactly some brokers, by id, are the replicas of a topic's first partition and have its files.
func AwaitHolders(t *testing.T, brokers []*testcluster.Broker, topic string, ids ...int) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%s/0 is on the brokers %v", topic, ids), func() bool {
		for i, b := range brokers {
			if _, err := b.Files().Stat(b.Dir(topic, 0)); (err == nil) != slices.Contains(ids, i+1) {
				return false
			}
		}
		p := Placements(t, brokers[ids[0]-1], topic)[0]
		return slices.Equal(p.Replicas, ids) && len(p.ISR) == len(ids) && p.Leader == ids[0]
	})
}

// FlipByte changes a byte of a file. It returns a function that reports whether the file is whole again.
func FlipByte(t *testing.T, b *testcluster.Broker, path string, at int) (isWhole func() bool) {
	t.Helper()
	whole, err := vfs.ReadFile(b.Files(), path)
	if err != nil {
		t.Fatal(err)
	}
	f, err := b.Files().Open(path, vfs.Write)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte{^whole[at]}, int64(at))
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return func() bool {
		now, _ := vfs.ReadFile(b.Files(), path) // it may be missing for a moment
		return bytes.Equal(now, whole)
	}
}

// SegmentsOf returns the paths of a broker's segments of a topic.
func SegmentsOf(s *testcluster.Broker, topic string) []string {
	return Glob(s, "logs/"+topic+"-*/*.log")
}

// AwaitEqualFiles waits until the brokers have segments of the same names with the same valid batches.
func AwaitEqualFiles(t *testing.T, topic string, brokers ...*testcluster.Broker) {
	t.Helper()
	content := func(s *testcluster.Broker) map[string]uint32 {
		sums := make(map[string]uint32)
		for _, path := range SegmentsOf(s, topic) {
			data, _ := vfs.ReadFile(s.Files(), path) // retention may have deleted it
			end := 0
			for { // filler follows the batches
				n, err := record.SizeOf(data[end:])
				if err != nil || end+n > len(data) || record.Batch(data[end:end+n]).Check() != nil {
					break
				}
				end += n
			}
			sums[strings.TrimPrefix(path, s.Data)] = crc32.ChecksumIEEE(data[:end])
		}
		return sums
	}
	harness.Eventually(t, "the replicas of "+topic+" are equal", func() bool {
		first := content(brokers[0])
		return len(first) > 0 && !slices.ContainsFunc(brokers[1:], func(s *testcluster.Broker) bool { return !maps.Equal(first, content(s)) })
	})
}

// Glob returns the sorted paths in a broker's data directory that match a pattern.
func Glob(b *testcluster.Broker, pattern string) []string {
	paths := []string{b.Data}
	for part := range strings.SplitSeq(pattern, "/") {
		var found []string
		for _, dir := range paths {
			entries, _ := b.Files().ReadDir(dir) // the broker may have deleted it
			for _, e := range entries {
				if ok, _ := filepath.Match(part, e.Name()); ok {
					found = append(found, filepath.Join(dir, e.Name()))
				}
			}
		}
		paths = found
	}
	slices.Sort(paths)
	return paths
}

// InRecord is a position in the first record of a segment, if its value has that many bytes.
const InRecord = 100
