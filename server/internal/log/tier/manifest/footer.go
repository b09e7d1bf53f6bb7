package manifest

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Footer is the end of an object. It has the object's entry, so that a manifest can be completed after it was replaced by
// an older copy. Its size follows it, in FooterSizeBytes bytes, big-endian.
type Footer struct {
	Upload
	Leader Leader `json:"leader"` // the uploader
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

// Relist lists the objects that continue the manifest. found has the footers of those that it MayLack.
//
// An object that was never committed can have records that an unclean election has replaced since. That election has
// claimed the manifest in a later epoch. So no epoch before the manifest's counts, and of two objects the later one does.
func (m Manifest) Relist(found []*Footer) Manifest {
	latest := make(map[record.Offset]*Footer)
	var bases []record.Offset
	for _, f := range found {
		if f.Leader.Owner != m.Owner || f.Leader.Epoch < m.Epoch {
			continue
		}
		if other := latest[f.Base]; other == nil || f.Leader.Epoch > other.Leader.Epoch {
			latest[f.Base] = f
			bases = append(bases, f.Base)
		}
	}
	if m.IsNew() && len(bases) > 0 {
		m.Start = slices.Min(bases)
		m.End = m.Start
	}
	for f := latest[m.End]; f != nil && f.Leader.Epoch >= m.Epoch; f = latest[m.End] {
		m = m.extend(&f.Upload)
		m.Epoch = f.Leader.Epoch
	}
	return m
}
