package filelog

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// stampsName is the file with the times at which segments were written, by the retention clock. Each roll appends a
// line. The file is replaced if it is damaged or if most of its segments are deleted. Reading stops at the first line
// with a wrong checksum.
//
//	2 <era of the clock>
//	<base> <time of the last record> <CRC-32C of the line so far, in hex>        for each sealed segment
//	active <base> <size> <time of the first record> <time of the last record> <CRC-32C>   unless it is empty
//
// Times are in milliseconds. The line of the active segment is overwritten while the segment grows, and it is not
// synced. After a restart, its time of the last record is used only if its size is still right.
const stampsName = kafkalog.SegmentTimesName

// stampFile describes the part of the file stampsName that is known to be on disk.
//
// Lines are appended, because rewriting the file at each roll took quadratic time. If a line is lost, its segment
// counts as written now, which only keeps the segment longer.
type stampFile struct {
	size  int64         // bytes without the line of the active segment; 0: the file must be written completely
	lines int           // number of lines for sealed segments
	next  record.Offset // segments with a lower base have a line
}

// deadStamps is how many lines of deleted segments the file may have, in addition to one for each existing segment.
const deadStamps = 64

// saveStamps adds the missing write times to the partition's file.
func (s *Store) saveStamps(p *part) error {
	p.mu.Lock()
	st := &p.state
	file, sealed := st.stamps, st.segments[:len(st.segments)-1]
	if !st.unstamped {
		p.mu.Unlock()
		return nil
	}
	var text []byte
	whole := file.size == 0 || file.lines > 2*len(sealed)+deadStamps
	if whole {
		file, text = stampFile{}, fmt.Appendf(nil, "2 %d\n", s.clock.era)
	}
	durably := false
	for _, g := range sealed {
		if g.Base >= file.next {
			text = appendSummed(text, "%d %d", g.Base, g.stamp)
			file.lines++
			file.next = g.Next
			durably = true
		}
	}
	at := file.size
	file.size += int64(len(text))
	if g := st.active(); g.Size > 0 {
		text = appendSummed(text, activeStamp, g.Base, g.Size, g.since, g.stamp)
	}
	st.unstamped, st.stamps = false, stampFile{} // the file's content is unknown until the write has succeeded
	p.mu.Unlock()
	path := filepath.Join(s.disk.partition(p.name), stampsName)
	err := s.withReserve(func() error {
		if whole && durably {
			return s.disk.writeDurably(path, text)
		}
		return s.disk.writeEnd(path, text, at, durably)
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.state.unstamped = true
		return err
	}
	p.state.stamps = file
	return nil
}

// activeStamp is the format of the active segment's line.
const activeStamp = "active %d %d %d %d"

// appendSummed appends a line and its checksum.
func appendSummed(dst []byte, format string, args ...any) []byte {
	from := len(dst)
	dst = fmt.Appendf(dst, format, args...)
	return fmt.Appendf(dst, " %08x\n", crc32.Checksum(dst[from:], crc32.MakeTable(crc32.Castagnoli)))
}

// writeEnd replaces the end of a file, from a position on. It creates the file if needed.
func (d disk) writeEnd(path string, content []byte, at int64, durably bool) error {
	f, err := d.fs.Open(path, vfs.Write)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = d.fs.Open(path, vfs.Create)
	}
	if err != nil {
		return err
	}
	_, err = f.WriteAt(content, at)
	if err == nil {
		err = f.Truncate(at + int64(len(content)))
	}
	if err == nil && durably {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// loadStamps sets the times of st's segments. A missing time, or one of another clock, becomes the current time.
func (s *Store) loadStamps(dir string, st *state) {
	text, _ := s.disk.readAtMost(filepath.Join(dir, stampsName), checkpointBytesMax)
	now := s.clock.now()
	stamps, last, file := parseStamps(string(text), s.clock.era)
	last.since, last.stamp = min(last.since, now), min(last.stamp, now)
	for _, g := range st.segments[:len(st.segments)-1] {
		stamp, ok := stamps[g.Base]
		if !ok || stamp > now {
			stamp, file = now, stampFile{}
			if g.Base == last.Base && g.Size == last.Size { // the process ended before it added the line
				stamp = last.stamp
			}
		}
		g.stamp = stamp
		file.next = g.Next
	}
	active := st.active()
	if active.Size > 0 {
		active.since, active.stamp = now, now
		if active.Base == last.Base && last.Size > 0 {
			active.since = last.since
			if active.Size == last.Size {
				active.stamp = last.stamp
			}
		}
	}
	st.stamps, st.unstamped = file, file.size == 0 && len(st.segments) > 1 || active.Size > 0 && active.Size != last.Size
}

// parseStamps reads the file. A file that is damaged or belongs to another clock must be written completely.
func parseStamps(text string, era uint32) (stamps map[record.Offset]int64, active segment, _ stampFile) {
	stamps = map[record.Offset]int64{}
	first, rest, _ := strings.Cut(text, "\n")
	if first != fmt.Sprintf("2 %d", era) {
		return stamps, active, stampFile{}
	}
	file := stampFile{size: int64(len(first) + 1)}
	for line := range strings.Lines(rest) {
		var base, stamp int64
		var sum uint32
		at := strings.LastIndexByte(line, ' ')
		if at < 0 || !strings.HasSuffix(line, "\n") {
			return stamps, active, stampFile{}
		}
		if _, err := fmt.Sscanf(line[at:], " %08x\n", &sum); err != nil || sum != crc32.Checksum([]byte(line[:at]), crc32.MakeTable(crc32.Castagnoli)) {
			return stamps, active, stampFile{}
		}
		if n, _ := fmt.Sscanf(line[:at], activeStamp, &active.Base, &active.Size, &active.since, &active.stamp); n == 4 {
			return stamps, active, file
		}
		if n, err := fmt.Sscanf(line[:at], "%d %d", &base, &stamp); n != 2 || err != nil {
			return stamps, segment{}, stampFile{}
		}
		stamps[record.Offset(base)] = stamp
		file.lines++
		file.size += int64(len(line))
	}
	return stamps, active, file
}
