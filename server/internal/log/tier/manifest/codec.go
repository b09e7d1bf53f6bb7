package manifest

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Manifests, trailers and footers are JSON in gzip, whose checksum covers them:
//
//	{"format": 1, "content": {…}}
const format = 1

// BytesMax limits a manifest or a trailer, also unpacked. That is enough for a million objects.
const BytesMax = 256 << 20

// ErrDamaged is the cause of errors about bytes that differ from the uploaded ones.
var ErrDamaged = errors.New("it is damaged")

type envelope struct {
	Format  int `json:"format"`
	Content any `json:"content"`
}

var packers = sync.Pool{New: func() any {
	w, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return w
}}

func encode(content any) []byte {
	var packed bytes.Buffer
	w := packers.Get().(*gzip.Writer)
	defer packers.Put(w)
	w.Reset(&packed)
	_ = json.NewEncoder(w).Encode(envelope{format, content}) // numbers and texts, into memory: this cannot fail
	_ = w.Close()
	return packed.Bytes()
}

func decode(packed []byte, content any) error {
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return fmt.Errorf("%w: %v", ErrDamaged, err)
	}
	text, err := io.ReadAll(io.LimitReader(r, BytesMax))
	if err != nil {
		return fmt.Errorf("%w: %v", ErrDamaged, err)
	}
	e := envelope{Content: content}
	err = json.Unmarshal(text, &e)
	switch {
	case e.Format > format:
		return fmt.Errorf("it has format %d, which needs a newer version", e.Format)
	case err != nil:
		return fmt.Errorf("%w: %v", ErrDamaged, err)
	case e.Format != format:
		return fmt.Errorf("%w: it names no format", ErrDamaged)
	}
	return nil
}

// Encode returns the stored form.
func (m *Manifest) Encode() []byte { return encode(m) }

// Decode reads and checks a result of Encode.
func Decode(packed []byte) (m Manifest, _ error) {
	if err := decode(packed, &m); err != nil {
		return m, err
	}
	next := m.Start
	for i, o := range m.Objects {
		continues := o.Base == next || i == 0 && o.Base < next
		if !continues || o.Next <= next || !o.hasValidSizes() {
			return m, fmt.Errorf("%w: its entry for offset %d is impossible", ErrDamaged, next)
		}
		next = o.Next
	}
	if m.Start < 0 || next != m.End {
		return m, fmt.Errorf("%w: its objects end at %d, and not at %d", ErrDamaged, next, m.End)
	}
	return m, nil
}

func (o *Object) hasValidSizes() bool {
	return min(o.Bytes, o.TrailerBytes, o.IndexBytes) >= 0 && max(o.TrailerBytes, o.IndexBytes) <= BytesMax
}

// ObjectName returns the name of a new object. With the random part, a late upload cannot replace another one.
func ObjectName(base record.Offset, random uint64) string {
	return fmt.Sprintf("%s-%016x", NamePrefix(base), random)
}

// NamePrefix returns how the names of the objects with a base begin. Names are sorted like their bases.
func NamePrefix(base record.Offset) string { return fmt.Sprintf("%020d", base) }

// BaseOf returns the offset in a result of ObjectName, and false for other names.
func BaseOf(name string) (record.Offset, bool) {
	first, second, _ := strings.Cut(name, "-")
	base, _ := strconv.ParseInt(first, 10, 64)
	random, _ := strconv.ParseUint(second, 16, 64)
	return record.Offset(base), name == ObjectName(record.Offset(base), random)
}
