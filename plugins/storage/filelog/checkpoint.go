package filelog

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Names of the checkpoints in logs/. Each checkpoint has two files: one in Kafka's format with topic names, and one in
// ours with topic ids. The ids distinguish topics that were created again under the same name. The store reads only
// our files. If the one with the log starts cannot be read, it reads Kafka's instead, because without log starts deleted
// records would return.
const (
	recoveryPointName = kafkalog.RecoveryPointCheckpointName
	logStartName      = "log-start-offset-checkpoint"
	byIDSuffix        = ".by-id"
)

// checkpointEvery is the shortest time between two writes of a checkpoint. A stale checkpoint only makes the next scan
// longer.
const checkpointEvery = time.Second

// pointsPerPause is the number of partitions for which that time grows by another checkpointEvery. Each write has all
// partitions, so a fixed time would take a growing share of the CPU.
const pointsPerPause = 2000

// errCheckpoint means that a checkpoint cannot be read.
var errCheckpoint = errors.New("checkpoint cannot be read")

// pointKey identifies a partition even if a topic of the same name is created again.
type pointKey struct {
	topicID string
	id      partition.ID
}

func keyOf(p storage.Partition) pointKey { return pointKey{p.TopicID, p.ID} }

// point is one line of a checkpoint.
type point struct {
	topic  string
	offset record.Offset
}

// checkpoint stores an offset for each partition. It is written at most once a second, or at once for a caller that
// waits. It is safe for concurrent use.
type checkpoint struct {
	name  string
	write func(path string, content []byte) error // replaces a file durably, or leaves it unchanged
	dir   string
	turn  chan struct{} // one slot; its owner writes the files

	mu      sync.Mutex
	points  map[pointKey]point
	changes uint64 // number of changes since the start
	written uint64 // number of changes that are on disk
	wake    chan struct{}
}

func newCheckpoint(dir, name string, write func(string, []byte) error) *checkpoint {
	return &checkpoint{
		name: name, dir: dir, write: write, turn: make(chan struct{}, 1),
		points: make(map[pointKey]point), wake: make(chan struct{}, 1),
	}
}

// load reads the previous process's file. If it is damaged, load returns an error and uses the readable part. It drops
// partitions that are neither in logs/ nor in quarantine/.
func (c *checkpoint) load(d disk) error {
	text, err := d.readAtMost(filepath.Join(c.dir, c.name+byIDSuffix), checkpointBytesMax)
	missing := errors.Is(err, fs.ErrNotExist)
	if err != nil && !missing {
		return err
	}
	var points map[pointKey]point
	var damage error
	if err = nil; !missing {
		points, damage = parseCheckpoint(text)
	}
	if points == nil && c.name == logStartName {
		var found bool
		if points, found, err = d.kafkasPoints(filepath.Join(c.dir, c.name)); found {
			damage = errors.Join(damage, err)
		}
	}
	if len(points) > 0 {
		err = c.loadPoints(d, points)
	}
	if damage != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.changedLocked() // schedules a new write of the file
	}
	return errors.Join(damage, err)
}

// kafkasPoints reads a checkpoint in Kafka's format and gets the topics' ids from the partitions' directories. found is
// false if there is no file.
func (d disk) kafkasPoints(path string) (points map[pointKey]point, found bool, err error) {
	text, err := d.readAtMost(path, checkpointBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	}
	if err != nil {
		return nil, true, err
	}
	offsets, err := kafkalog.ParseOffsets(text)
	if err != nil {
		return nil, true, fmt.Errorf("%s, too: %w; records that were deleted may come back", filepath.Base(path), err)
	}
	points = make(map[pointKey]point, len(offsets))
	for name, offset := range offsets {
		topic, id, ok := kafkalog.ParsePartitionDir(name)
		text, err := d.readSmall(filepath.Join(d.partition(name), kafkalog.PartitionMetadataName))
		if !ok || err != nil {
			continue // the partition no longer exists
		}
		if topicID, err := kafkalog.ParsePartitionMetadata(text); err == nil {
			points[pointKey{topicID, id}] = point{topic, offset}
		}
	}
	return points, true, nil
}

// loadPoints stores the offsets of partitions that exist.
func (c *checkpoint) loadPoints(d disk, points map[pointKey]point) error {
	entries, err := d.fs.ReadDir(d.logs())
	if err != nil {
		return err
	}
	there := make(map[string]bool, len(entries))
	for _, e := range entries {
		there[e.Name()] = true
	}
	if entries, err = d.fs.ReadDir(d.quarantine()); err != nil {
		return err
	}
	aside := make(map[string]bool, 2*len(entries))
	for _, e := range entries {
		aside[e.Name()] = true
		if at := strings.LastIndexByte(e.Name(), '.'); at > 0 {
			aside[e.Name()[:at]] = true // the name without the number that moveAside may have added
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for k, p := range points {
		name := kafkalog.PartitionDir(p.topic, k.id)
		quarantined := d.quarantined(name, k.topicID)
		if there[name] || aside[filepath.Base(quarantined)] || aside[filepath.Base(shortened(quarantined))] {
			c.points[k] = p
		}
	}
	return nil
}

// get returns the partition's offset, and false if it is unknown.
func (c *checkpoint) get(p storage.Partition) (record.Offset, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	got, ok := c.points[keyOf(p)]
	return got.offset, ok
}

// set changes the partition's offset. It is on disk after the next pause or flush.
func (c *checkpoint) set(p storage.Partition, offset record.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := point{topic: p.Topic, offset: offset}
	if c.points[keyOf(p)] == next {
		return
	}
	c.points[keyOf(p)] = next
	c.changedLocked()
}

// forget drops the partition.
func (c *checkpoint) forget(p storage.Partition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.points[keyOf(p)]; ok {
		delete(c.points, keyOf(p))
		c.changedLocked()
	}
}

func (c *checkpoint) changedLocked() {
	c.changes++
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// flush returns when all changes made before the call are on disk. Concurrent calls share one write.
func (c *checkpoint) flush(ctx context.Context) error {
	c.mu.Lock()
	mine := c.changes
	c.mu.Unlock()
	select {
	case c.turn <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("%s is being written: %w", c.name, context.Cause(ctx))
	}
	defer func() { <-c.turn }()
	c.mu.Lock()
	if c.written >= mine {
		c.mu.Unlock()
		return nil
	}
	changes, kafkas, ours := c.changes, c.kafkasLocked(), c.oursLocked()
	c.mu.Unlock()
	if err := c.write(filepath.Join(c.dir, c.name), kafkas); err != nil {
		return fmt.Errorf("write %s: %w", c.name, err)
	}
	failpoint.Hit("plugin.checkpoint.half")
	if err := c.write(filepath.Join(c.dir, c.name+byIDSuffix), ours); err != nil {
		return fmt.Errorf("write %s: %w", c.name+byIDSuffix, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.written = changes
	return nil
}

// run writes changes until ctx ends. After an error it calls failed, and tries again after the next change.
func (c *checkpoint) run(ctx context.Context, failed func(error)) {
	for {
		select {
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		if backoff.Sleep(ctx, c.pause()) != nil {
			return
		}
		if err := c.flush(ctx); err != nil && ctx.Err() == nil {
			failed(err)
		}
	}
}

// pause returns for how long changes are collected before they are written together.
func (c *checkpoint) pause() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return checkpointEvery * time.Duration(1+len(c.points)/pointsPerPause)
}

func (c *checkpoint) sortedLocked() []pointKey {
	keys := make([]pointKey, 0, len(c.points))
	for k := range c.points {
		keys = append(keys, k)
	}
	slices.SortFunc(keys, func(a, b pointKey) int {
		if a.topicID != b.topicID {
			return strings.Compare(a.topicID, b.topicID)
		}
		return int(a.id) - int(b.id)
	})
	return keys
}

// kafkasLocked returns the file in Kafka's format: "0", the number of lines, and "<topic> <partition> <offset>" for
// each partition.
func (c *checkpoint) kafkasLocked() []byte {
	text := fmt.Appendf(nil, "0\n%d\n", len(c.points))
	for _, k := range c.sortedLocked() {
		p := c.points[k]
		text = fmt.Appendf(text, "%s %d %d\n", p.topic, k.id, p.offset)
	}
	return text
}

// oursLocked returns the file that parseCheckpoint reads: "1", the number of lines, "<topic id> <partition> <offset>
// <topic>" for each partition, and a CRC-32C of everything before it.
func (c *checkpoint) oursLocked() []byte {
	text := fmt.Appendf(nil, "1\n%d\n", len(c.points))
	for _, k := range c.sortedLocked() {
		p := c.points[k]
		text = fmt.Appendf(text, "%s %d %d %s\n", k.topicID, k.id, p.offset, p.topic)
	}
	return withSum(text)
}

func parseCheckpoint(text []byte) (map[pointKey]point, error) {
	body, err := checkSum(text)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimSuffix(string(body), "\n"), "\n")
	if len(lines) < 2 || lines[0] != "1" || lines[1] != strconv.Itoa(len(lines)-2) {
		return nil, fmt.Errorf("%w: it begins with %q", errCheckpoint, lines[:min(2, len(lines))])
	}
	points := make(map[pointKey]point, len(lines)-2)
	for _, line := range lines[2:] {
		fields := strings.Split(line, " ")
		if len(fields) != 4 {
			return nil, fmt.Errorf("%w: line %q", errCheckpoint, line)
		}
		id, idErr := strconv.ParseInt(fields[1], 10, 32)
		offset, err := strconv.ParseInt(fields[2], 10, 64)
		if err := errors.Join(idErr, err); err != nil || id < 0 || offset < 0 {
			return nil, fmt.Errorf("%w: line %q", errCheckpoint, line)
		}
		points[pointKey{fields[0], partition.ID(id)}] = point{fields[3], record.Offset(offset)}
	}
	return points, nil
}

// sumBytes is the length of the line with the checksum.
const sumBytes = len("crc32c 00000000\n")

// withSum appends a line with the CRC-32C of text.
func withSum(text []byte) []byte {
	return fmt.Appendf(text, "crc32c %08x\n", crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli)))
}

// checkSum verifies and removes the last line, which withSum has added.
func checkSum(text []byte) ([]byte, error) {
	if len(text) < sumBytes {
		return nil, fmt.Errorf("%w: %d bytes", errCheckpoint, len(text))
	}
	body := text[:len(text)-sumBytes]
	if string(withSum(slices.Clip(body))) != string(text) {
		return nil, fmt.Errorf("%w: its checksum is wrong", errCheckpoint)
	}
	return body, nil
}
