package manifest

import (
	"encoding/binary"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Footer is the end of an object. It has the object's entry, so that a manifest can be completed after it was replaced by
// an older copy. Its size follows it, in FooterSizeBytes bytes, big-endian.
type Footer struct {
	Upload
	Leader   Leader  `json:"leader"`            // the uploader
	Previous BatchID `json:"previous,omitzero"` // of its batch before the object; zero: unknown
	// Listed is the End of the manifest before the upload. A manifest that ends earlier is an older copy.
	Listed record.Offset `json:"listed,omitempty"`
	// Start is the start of the log before the upload. It completes a manifest from before the first claim.
	Start record.Offset `json:"start,omitempty"`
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
