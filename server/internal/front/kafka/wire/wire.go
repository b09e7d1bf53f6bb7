// Package wire decodes the requests of Kafka's protocol with kmsg. That library trusts the counts in its input: a few
// bytes can make it loop or allocate for seconds. So this package first walks a request by its layout. It does no I/O.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ElementsMax limits the elements of all arrays and the tagged fields of one request.
const ElementsMax = 100_000

// nameBytes is the length of a name from which each element of the array after it counts once more. The name is hashed or
// copied for each, as that of a topic for its partitions.
const nameBytes = 512

// stringBytesMax is the protocol's limit, which the encoding of flexible versions could exceed.
const stringBytesMax = math.MaxInt16

// Errors of Decode.
var (
	ErrMalformed = errors.New("the request is malformed")
	ErrTooMany   = fmt.Errorf("the request has more than %d elements", ElementsMax)
	ErrVersion   = errors.New("the request or its version is not supported")
)

// Request is a decoded request.
type Request struct {
	Key         kmsg.Key
	Version     int16
	Correlation int32
	ClientID    []byte       // aliases the frame
	Body        kmsg.Request // its bytes alias the frame, its strings do not
	Elements    int          // see ElementsMax
}

// Versions returns the offered versions of a request.
func Versions(key kmsg.Key) (lowest, highest int16) { return layouts[key].min, layouts[key].max }

// Decode decodes a frame without its size. It ignores bytes after the last field, which librdkafka sends. With
// ErrVersion, the result has the header.
func Decode(frame []byte) (r Request, _ error) {
	w := walker{Reader: kbin.Reader{Src: frame}}
	r.Key, r.Version, r.Correlation = kmsg.Key(w.Int16()), w.Int16(), w.Int32()
	if !w.Ok() {
		return r, ErrMalformed
	}
	if l, ok := layouts[r.Key]; !ok || r.Version < l.min || r.Version > l.max {
		return r, ErrVersion
	}
	r.ClientID, r.Body = w.Span(max(0, int(w.Int16()))), r.Key.Request()
	r.Body.SetVersion(r.Version)
	w.version, w.flexible = r.Version, r.Body.IsFlexible()
	w.tags()
	body := w.Src
	w.fields(parsed[r.Key])
	w.endsFetch = r.Key == kmsg.Fetch
	w.tags()
	if r.Elements = w.elements; r.Elements > ElementsMax {
		return r, ErrTooMany
	}
	if !w.Ok() || r.Body.ReadFrom(body[:len(body)-len(w.Src)]) != nil {
		return r, ErrMalformed
	}
	return r, nil
}

// walker skips the fields of a request, and counts its elements.
type walker struct {
	kbin.Reader
	version   int16
	flexible  bool
	endsFetch bool
	elements  int
}

func (w *walker) fields(all []field) {
	weight := 1
	for i := range all {
		switch f := &all[i]; {
		case w.version < f.min || w.version > f.max:
		case f.kind == 0:
			w.Span(f.bytes)
		case f.kind == 'b':
			w.Span(w.length(f.kind))
		case f.kind == 's':
			if n := len(w.Span(w.length(f.kind))); n > stringBytesMax {
				w.Span(-1)
			} else {
				weight = 1 + n/nameBytes
			}
		default:
			for n := w.length(f.kind); n > 0 && w.count(weight); n-- {
				if w.fields(f.elements); f.kind == '[' {
					w.tags()
				}
			}
		}
	}
}

// length returns 0 for null.
func (w *walker) length(kind byte) int {
	switch {
	case w.flexible:
		return max(0, int(w.Uvarint())-1)
	case kind == 's':
		return max(0, int(w.Int16()))
	}
	return max(0, int(w.Int32()))
}

func (w *walker) tags() {
	if !w.flexible {
		return
	}
	for n := w.Uvarint(); n > 0 && w.count(1); n-- {
		tag, size := w.Uvarint(), w.Uvarint()
		if w.Span(int(size)); tag == replicaState && w.endsFetch {
			w.Span(-1)
		}
	}
}

// replicaState is the tag of a structure in Fetch that kmsg would decode unchecked. No offered version has it.
const replicaState = 1

// count counts an element, and reports whether the walk may continue.
func (w *walker) count(weight int) bool {
	w.elements += weight
	return w.Ok() && w.elements <= ElementsMax
}

// AppendHeader appends the beginning of a response, with room for its size.
func AppendHeader(dst []byte, r *Request) []byte {
	dst = kbin.AppendInt32(kbin.AppendInt32(dst, 0), r.Correlation)
	if r.Key != kmsg.ApiVersions && r.Body.IsFlexible() { // a client must read that one before it knows the versions
		dst = append(dst, 0)
	}
	return dst
}

// SetSize completes a response that begins with AppendHeader. more bytes of it are sent separately.
func SetSize(response []byte, more int64) {
	binary.BigEndian.PutUint32(response, uint32(int64(len(response))-4+more))
}
