package schema

import (
	"cmp"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A span locates one occurrence of a field in a message. It includes the tag only if the field is unknown.
type span struct {
	index      int32 // of the field in its message, or unknownIndex
	start, end int32
	packed     bool
}

const (
	unknownIndex = -1
	spanBytes    = 16
)

// occurrences are spans of one message, sorted by field and then by position.
type occurrences struct {
	data  []byte
	spans []span
}

func (o occurrences) of(index int) occurrences {
	start, _ := slices.BinarySearchFunc(o.spans, index, func(s span, index int) int { return int(s.index) - index })
	end := start
	for end < len(o.spans) && int(o.spans[end].index) == index {
		end++
	}
	return occurrences{o.data, o.spans[start:end]}
}

func (o occurrences) hasUnknown() bool { return len(o.spans) > 0 && o.spans[0].index == unknownIndex }

// last returns the occurrence that counts for a scalar field, or nil.
func (o occurrences) last() []byte {
	if len(o.spans) == 0 {
		return nil
	}
	s := o.spans[len(o.spans)-1]
	return o.data[s.start:s.end]
}

// protoReader prints Protobuf's binary encoding as JSON.
type protoReader struct {
	*job
	codec *protoCodec
	stack []span // spans of all open messages
}

// consumeValue returns the bounds of a value's content, and its whole size, which is negative if the value is damaged.
// Unlike protowire, it limits the nesting of groups to DepthMax.
func consumeValue(number protowire.Number, wire protowire.Type, data []byte, depth int) (start, end, size int) {
	if wire == protowire.BytesType {
		content, size := protowire.ConsumeBytes(data)
		return size - len(content), size, size
	}
	if wire != protowire.StartGroupType {
		size = protowire.ConsumeFieldValue(number, wire, data)
		return 0, size, size
	}
	for depth < DepthMax && size >= 0 {
		inner, wire, tagSize := protowire.ConsumeTag(data[end:])
		if tagSize < 0 {
			break
		}
		if wire == protowire.EndGroupType && inner == number {
			return 0, end, end + tagSize
		}
		_, _, size = consumeValue(inner, wire, data[end+tagSize:], depth+1)
		end += tagSize + size
	}
	return 0, 0, -1
}

// split pushes the spans of a message on the stack. The caller pops them.
func (r *protoReader) split(m messageType, data []byte) (occurrences, error) {
	base := len(r.stack)
	fields := m.Fields()
	for at := 0; at < len(data); {
		number, wire, tagSize := protowire.ConsumeTag(data[at:])
		if tagSize < 0 || !number.IsValid() {
			return occurrences{}, errTruncated
		}
		content := at + tagSize
		start, end, size := consumeValue(number, wire, data[content:], 0)
		if size < 0 {
			return occurrences{}, errTruncated
		}
		s := span{index: unknownIndex, start: int32(at), end: int32(content + size)}
		if f := fields.ByNumber(number); f != nil {
			if plain := wire == wireTypeOf(f); plain || wire == protowire.BytesType && f.IsList() && f.Message() == nil {
				s = span{int32(f.Index()), int32(content + start), int32(content + end), !plain}
			}
		}
		if room := max(2*len(r.stack), 16); len(r.stack) == cap(r.stack) && r.charge(room*spanBytes) {
			r.stack = append(make([]span, 0, room), r.stack...)
		}
		if err := r.stepOver(size); err != nil {
			return occurrences{}, err
		}
		r.stack = append(r.stack, s)
		at = content + size
	}
	spans := r.stack[base:]
	slices.SortFunc(spans, func(a, b span) int { return int(cmp.Or(a.index-b.index, a.start-b.start)) })
	return occurrences{data, spans}, r.step()
}

func (r *protoReader) pop(o occurrences) { r.stack = r.stack[:len(r.stack)-len(o.spans)] }

// join concatenates occurrences, which is how Protobuf merges messages.
func (r *protoReader) join(o occurrences) []byte {
	if len(o.spans) <= 1 {
		return o.last()
	}
	size := 0
	for _, s := range o.spans {
		size += int(s.end - s.start)
	}
	if !r.charge(size) {
		return nil
	}
	joined := make([]byte, 0, size)
	for _, s := range o.spans {
		joined = append(joined, o.data[s.start:s.end]...)
	}
	return joined
}

// current returns the occurrences of a field, without those that a later member of its oneof replaced.
func (r *protoReader) current(f fieldType, all occurrences) occurrences {
	own := all.of(f.Index())
	oneof := f.ContainingOneof()
	if oneof == nil || len(own.spans) == 0 || r.stepOver(len(all.spans)) != nil {
		return own
	}
	for i := range oneof.Fields().Len() {
		if other := oneof.Fields().Get(i); other != f {
			rivals := all.of(other.Index()).spans
			for len(rivals) > 0 && len(own.spans) > 0 && own.spans[0].start < rivals[len(rivals)-1].start {
				own.spans = own.spans[1:]
			}
		}
	}
	return own
}

func (r *protoReader) readMessage(m messageType, data []byte) error {
	all, err := r.split(m, data)
	if err != nil {
		return err
	}
	defer r.pop(all)
	if done, err := r.readWellKnown(m, all); done {
		return err
	}
	r.open("{")
	defer r.close("}")
	return r.readFields(m, all)
}

func (r *protoReader) readFields(m messageType, all occurrences) error {
	fields := m.Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		own := r.current(f, all)
		err := r.step()
		if len(own.spans) > 0 || !f.HasPresence() {
			r.printKey(string(f.Name()))
			err = r.readField(f, own)
		} else if f.Cardinality() == protoreflect.Required {
			err = errMissing
		}
		if err != nil {
			return inField(string(f.Name()), err)
		}
	}
	if all.hasUnknown() {
		r.printKey(keyUnknown)
		r.printBytes(r.join(all.of(unknownIndex)))
	}
	return nil
}

func (r *protoReader) readField(f fieldType, own occurrences) error {
	switch {
	case f.IsMap():
		r.open("{")
		start := len(r.out)
		for i, s := range own.spans {
			if err := r.readMapEntry(f, own.data[s.start:s.end]); err != nil {
				return inItem(i, err)
			}
		}
		r.dropDuplicates(start, len(own.spans))
		r.close("}")
		return r.err
	case f.IsList():
		return r.readList(f, own)
	case f.Message() != nil:
		return r.readMessage(f.Message(), r.join(own))
	}
	return r.readValue(f, own.last())
}

func (r *protoReader) readList(f fieldType, own occurrences) error {
	r.open("[")
	defer r.close("]")
	for i, s := range own.spans {
		data := own.data[s.start:s.end]
		if !s.packed {
			r.separate()
			if err := r.readValue(f, data); err != nil {
				return inItem(i, err)
			}
		}
		for s.packed && len(data) > 0 {
			size := protowire.ConsumeFieldValue(f.Number(), wireTypeOf(f), data)
			if size < 0 {
				return errTruncated
			}
			r.separate()
			if err := r.readValue(f, data[:size]); err != nil {
				return err
			}
			data = data[size:]
		}
	}
	return r.err
}

func (r *protoReader) readMapEntry(f fieldType, data []byte) error {
	entry, err := r.split(f.Message(), data)
	if err != nil || entry.hasUnknown() {
		return errTruncated
	}
	defer r.pop(entry)
	r.separate()
	start := len(r.out)
	if err := cmp.Or(r.readField(f.MapKey(), entry.of(0)), r.err); err != nil {
		return err
	}
	if r.out[start] != kindString {
		r.insert(start, []byte(`"`))
		r.print(`"`)
	}
	r.print(":")
	return r.readField(f.MapValue(), entry.of(1))
}

// readValue prints the zero value if data is empty.
func (r *protoReader) readValue(f fieldType, data []byte) error {
	var n uint64
	if wire := wireTypeOf(f); wire == protowire.VarintType {
		n, _ = protowire.ConsumeVarint(data)
	} else if len(data) > 0 && (wire == protowire.Fixed32Type || wire == protowire.Fixed64Type) {
		n = littleEndian(data)
	}
	quote := append(r.scratch[:0], '"')
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return r.readMessage(f.Message(), data)
	case protoreflect.StringKind:
		return cmp.Or(r.printString(data), r.step())
	case protoreflect.BytesKind:
		r.printBytes(data)
	case protoreflect.BoolKind:
		r.print(strconv.FormatBool(n != 0))
	case protoreflect.FloatKind:
		r.printFloat(n, 4)
	case protoreflect.DoubleKind:
		r.printFloat(n, 8)
	case protoreflect.Int32Kind, protoreflect.Sfixed32Kind:
		r.printInt(int64(int32(n)))
	case protoreflect.Sint32Kind:
		r.printInt(protowire.DecodeZigZag(uint64(uint32(n))))
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		r.printInt(int64(uint32(n)))
	case protoreflect.Int64Kind, protoreflect.Sfixed64Kind:
		r.write(append(strconv.AppendInt(quote, int64(n), 10), '"'))
	case protoreflect.Sint64Kind:
		r.write(append(strconv.AppendInt(quote, protowire.DecodeZigZag(n), 10), '"'))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		r.write(append(strconv.AppendUint(quote, n, 10), '"'))
	case protoreflect.EnumKind:
		switch symbol := f.Enum().Values().ByNumber(protoreflect.EnumNumber(n)); {
		case symbol == nil:
			r.printInt(int64(int32(n)))
		case holdsNull(f):
			r.print("null")
		default:
			r.printName(string(symbol.Name()))
		}
	}
	return r.step()
}
