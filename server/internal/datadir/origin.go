package datadir

import (
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// originName is the file with the creation time of the directory that has last acted as an owner in object storage.
const originName = "tier-origin"

// Origin says whether a directory is the one that has acted as an owner in object storage. Brokers exchange its values.
type Origin int32

// The origins of a directory.
const (
	Unmarked Origin = iota // it has never acted as an owner, or only under an earlier release
	Original
	Copied
)

// OriginMark recognises a copy of the directory by its creation time, which a copy of the files does not preserve. It
// cannot recognise a snapshot of a whole file system. It is safe for concurrent use.
type OriginMark struct {
	dir    *Dir
	born   int64 // in Unix nanoseconds; 0: the system does not report it
	origin atomic.Int32
}

// ReadOriginMark compares the directory with its mark.
func (d *Dir) ReadOriginMark() *OriginMark {
	m := &OriginMark{dir: d, born: sys.BirthTime(d.Path)}
	m.origin.Store(int32(m.read()))
	return m
}

func (m *OriginMark) read() Origin {
	path := filepath.Join(m.dir.Path, originName)
	if m.born == 0 {
		return Original
	}
	if !vfs.MayExist(m.dir.FS, path) {
		return Unmarked
	}
	text, _ := vfs.ReadFile(m.dir.FS, path) // an unreadable mark does not match
	if strings.TrimSpace(string(text)) != strconv.FormatInt(m.born, 10) {
		return Copied
	}
	return Original
}

// Origin returns the present state.
func (m *OriginMark) Origin() Origin { return Origin(m.origin.Load()) }

// MarkOriginal makes the directory the original. After an error, that lasts only until the server stops.
func (m *OriginMark) MarkOriginal() error {
	if Origin(m.origin.Swap(int32(Original))) == Original {
		return nil
	}
	return m.dir.WriteFile(originName, strconv.FormatInt(m.born, 10)+"\n")
}
