package manifest

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Footer is the end of an object. It has the object's entry, so that a manifest can be completed after it was replaced by
// an older copy. Its size follows it, in FooterSizeBytes bytes, big-endian.
type Footer struct {
	Upload
	Leader   Leader `json:"leader"`            // the uploader
	Previous Mark   `json:"previous,omitzero"` // of its batch before the object; zero: unknown
	// Listed is the End of the manifest before the upload. A manifest that ends earlier is an older copy.
	Listed record.Offset `json:"listed,omitempty"`
}

// FooterSizeBytes is the length of the number at the end of an object.
const FooterSizeBytes = 4

// Append appends the footer and its size.
func (f *Footer) Append(dst []byte) []byte {
	packed := encode(f)
	dst = append(dst, packed...)
	return binary.BigEndian.AppendUint32(dst, uint32(len(packed)))
}

// FooterSpan returns the position and size of the footer in an object of some size, from the bytes at its end.
func FooterSpan(objectSize int64, end []byte) (from, bytes int64, _ error) {
	if len(end) == FooterSizeBytes {
		bytes = int64(binary.BigEndian.Uint32(end))
	}
	from = objectSize - FooterSizeBytes - bytes
	if bytes == 0 || bytes > BytesMax || from < 0 {
		return 0, 0, fmt.Errorf("%w: it has no footer", ErrDamaged)
	}
	return from, bytes, nil
}

// DecodeFooter reads and checks the footer of the object with a name.
func DecodeFooter(name string, packed []byte) (*Footer, error) {
	f := new(Footer)
	if err := decode(packed, f); err != nil {
		return nil, err
	}
	if f.Name != name || f.Next <= f.Base || !f.hasValidSizes() {
		return nil, fmt.Errorf("%w: its footer is impossible", ErrDamaged)
	}
	return f, nil
}

// MayLack reports whether a name is that of an object after the listed ones, which begins before the start of the local log.
func (m *Manifest) MayLack(name string, start record.Offset) bool {
	base, isUpload := baseOf(name)
	return isUpload && m.End <= base && base < start
}

// Relist lists the objects that continue the manifest. found has the footers of those that it MayLack. The caller knows
// that the records before committed were in the bucket.
//
// An object that is missing among committed ones becomes a hole. After those, a gap ends the list, because concurrent
// uploads leave gaps when they are interrupted.
func (m Manifest) Relist(found []*Footer, committed record.Offset, now int64) Manifest {
	byBase := make(map[record.Offset][]*Footer)
	for _, f := range found {
		if f.Leader.Owner == m.Owner {
			byBase[f.Base] = append(byBase[f.Base], f)
			committed = max(committed, f.Listed)
		}
	}
	for _, base := range slices.Sorted(maps.Keys(byBase)) {
		if base < m.End || base > max(m.End, committed) && !m.IsNew() {
			continue
		}
		before := m.skipTo(base, now)
		if f := before.successor(byBase[base]); f != nil {
			m = before.extend(&f.Upload)
			m.Epoch = f.Leader.Epoch
			m.Sweeps = f.Sweeps
		}
	}
	return m
}

// successor chooses one of the objects that begin at End, or returns nil.
//
// Some were never committed. A sweep may be deleting those, and an unclean election or a restored copy may have other
// records at their offsets. So an object counts only if its leader could have committed it, and the latest leader wins.
func (m *Manifest) successor(candidates []*Footer) (latest *Footer) {
	for _, f := range candidates {
		isCurrent := f.Leader.Epoch >= m.Epoch && f.Sweeps >= m.Sweeps
		continues := m.Compare(Log{End: f.Next, Last: f.Previous}) == nil
		if isCurrent && continues && (latest == nil || f.Leader.Epoch > latest.Leader.Epoch) {
			latest = f
		}
	}
	return latest
}
