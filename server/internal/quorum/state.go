package quorum

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// Options.Dir contains:
//
//	state.json    the type state
//	NAME/         etcd's files for the member with that name
//	reserve       see reserve.go
const (
	stateName   = "state.json"
	stateFormat = 1
)

// quorumID identifies an etcd cluster. A later quorum has a higher generation. The generation is at least the Unix time
// of the founding, because the brokers of a recovery may have lost the files with the previous generation.
type quorumID struct {
	Generation int64  `json:"generation"`
	ID         string `json:"id"`
}

func (q quorumID) compare(other quorumID) int {
	return cmp.Or(cmp.Compare(q.Generation, other.Generation), cmp.Compare(q.ID, other.ID))
}

// seat is a broker's place in a quorum.
type seat struct {
	Quorum    quorumID   `json:"quorum"`
	Confirmed bool       `json:"confirmed,omitempty"` // the broker has been admitted through this quorum
	Member    memberName `json:"member,omitempty"`    // empty if the broker is only a client
}

func (s seat) exists() bool { return s.Quorum.Generation > 0 }

// state is what a plugin stores.
type state struct {
	Format      int    `json:"format"`
	Cluster     string `json:"cluster,omitempty"`
	Confirmed   seat   `json:"confirmed,omitzero"`
	Provisional seat   `json:"provisional,omitzero"` // in a quorum that this broker has founded
	Born        int64  `json:"born,omitempty"`       // the birthTime of the directory with the original files

	isCopied bool // the confirmed member's files are a copy that has not caught up yet; see copied.go
}

// seatFor returns the seat in a quorum. If there is none, it returns the confirmed seat without its member.
func (s state) seatFor(q quorumID) seat {
	if s.Provisional.exists() && s.Provisional.Quorum == q {
		return s.Provisional
	}
	if s.Confirmed.Quorum != q {
		s.Confirmed.Member = ""
	}
	return s.Confirmed
}

func loadState(dir string) (s state, _ error) {
	path := filepath.Join(dir, stateName)
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return s, nil
	case err != nil:
		return s, err
	case json.Unmarshal(text, &s) != nil || s.Format < 1:
		return s, fmt.Errorf("%s is corrupt; move the directory %s away, and the broker fetches the metadata from the other voters", path, dir)
	case s.Format > stateFormat:
		return s, fmt.Errorf("%s has format %d, and this server reads up to %d; start a newer version", path, s.Format, stateFormat)
	}
	born := birthTime(dir)
	s.isCopied = s.Confirmed.Member != "" && s.Born != 0 && born != 0 && born != s.Born
	return s, nil
}

// save stores the state durably.
func (s state) save(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	s.Format = stateFormat
	if !s.isCopied {
		s.Born = birthTime(dir)
	}
	text, _ := json.Marshal(s) // cannot fail: texts and numbers
	return vfs.ReplaceFile(vfs.OS(), filepath.Join(dir, stateName), text, vfs.ReplaceOptions{Mode: vfs.Private, SyncDirs: 3})
}

// isFormer reports whether a state with a confirmed seat no longer names a member.
func (s state) isFormer(name memberName) bool {
	return s.Confirmed.exists() && name != s.Confirmed.Member && name != s.Provisional.Member
}

// removeFormerMembers deletes the files of those members.
func (s state) removeFormerMembers(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() && s.isFormer(memberName(e.Name())) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// hasLog reports whether etcd may have written a log for a member.
func hasLog(dir string, name memberName) bool {
	entries, err := os.ReadDir(filepath.Join(dir, string(name), "member", "wal"))
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".wal" {
			return true
		}
	}
	return err != nil && !errors.Is(err, fs.ErrNotExist)
}
