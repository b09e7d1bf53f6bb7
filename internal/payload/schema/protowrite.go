package schema

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// protoWriter converts JSON to Protobuf's binary encoding.
type protoWriter struct {
	*job
	codec *protoCodec
}

func namesOf[D protoreflect.Descriptor](count int, get func(int) D) []string {
	names := make([]string, count)
	for i := range names {
		names[i] = string(get(i).Name())
	}
	return names
}

func (w protoWriter) writeTag(number protowire.Number, wire protowire.Type) {
	w.writeUvarint(protowire.EncodeTag(number, wire))
}

// delimit makes the output after start the content of a length-delimited field.
func (w protoWriter) delimit(number protowire.Number, start int) {
	tag := protowire.AppendTag(w.scratch[:0], number, protowire.BytesType)
	w.insert(start, protowire.AppendVarint(tag, uint64(len(w.out)-start)))
}

// encodeFields ignores the member @type if the message is the content of an Any.
func (w protoWriter) encodeFields(m messageType, v value, inAny bool) error {
	fields := m.Fields()
	size := valueBytes * (2*fields.Len() + m.Oneofs().Len())
	w.charge(size)
	defer w.release(size)
	if err := w.enterValue(v, kindObject); err != nil {
		return err
	}
	defer w.leave()
	given := make([]value, fields.Len())
	var unknown value
	for name, member := range v.members() {
		f := fields.ByName(protoreflect.Name(name))
		if f == nil {
			f = fields.ByJSONName(name)
		}
		switch {
		case name == keyUnknown:
			unknown = member
		case name == keyType && inAny:
		case f == nil:
			return unknownField(name, namesOf(fields.Len(), fields.Get))
		case given[f.Index()] != "":
			return inField(string(f.Name()), errDuplicate)
		default:
			given[f.Index()] = member
		}
	}
	selected := make([]fieldType, m.Oneofs().Len())
	for _, f := range byNumber(fields) {
		member := given[f.Index()]
		if member == "" || member == "null" && (f.IsList() || !holdsNull(f)) {
			if f.Cardinality() == protoreflect.Required {
				return inField(string(f.Name()), errMissing)
			}
			continue
		}
		if oneof := f.ContainingOneof(); oneof != nil {
			if other := selected[oneof.Index()]; other != nil {
				return inField(string(f.Name()), fmt.Errorf("%s also belongs to the oneof %s; remove one of them", other.Name(), oneof.Name()))
			}
			selected[oneof.Index()] = f
		}
		if err := w.encodeField(f, member); err != nil {
			return inField(string(f.Name()), err)
		}
	}
	return w.encodeUnknown(m, unknown)
}

// byNumber returns fields in the order in which Google's serializers write them, because equal keys must have equal bytes.
func byNumber(fields protoreflect.FieldDescriptors) []fieldType {
	all := make([]fieldType, fields.Len())
	for i := range all {
		all[i] = fields.Get(i)
	}
	slices.SortFunc(all, func(a, b fieldType) int { return int(a.Number() - b.Number()) })
	return all
}

// encodeUnknown refuses fields that the schema declares, because they would override the JSON.
func (w protoWriter) encodeUnknown(m messageType, v value) error {
	if v == "" {
		return nil
	}
	data, err := v.bytes()
	if err != nil {
		return inField(keyUnknown, err)
	}
	r := protoReader{job: w.job}
	all, err := r.split(m, data)
	w.release(cap(r.stack) * spanBytes)
	if err != nil || len(all.of(unknownIndex).spans) != len(all.spans) {
		return inField(keyUnknown, errors.New("the bytes are damaged, or contain fields that this schema declares; remove the member"))
	}
	w.write(data)
	return nil
}

func (w protoWriter) encodeField(f fieldType, v value) error {
	switch {
	case f.IsMap():
		return w.encodeMap(f, v)
	case f.IsList():
		return w.encodeList(f, v)
	}
	start := len(w.out)
	if err := w.encodeTagged(f, v); err != nil || w.err != nil {
		return err
	}
	content := w.out[start+protowire.SizeTag(f.Number()):]
	if !f.HasPresence() && !slices.ContainsFunc(content, func(b byte) bool { return b != 0 }) {
		w.out = w.out[:start] // other serializers also omit zero values, and equal keys must have equal bytes
	}
	return nil
}

func (w protoWriter) encodeList(f fieldType, v value) error {
	if err := w.enterValue(v, kindArray); err != nil {
		return err
	}
	defer w.leave()
	encode := w.encodeTagged
	if f.IsPacked() && v != "[]" {
		encode = w.encodeValue
		defer w.delimit(f.Number(), len(w.out))
	}
	for i, item := range v.items() {
		if err := encode(f, item); err != nil {
			return inItem(i, err)
		}
	}
	return nil
}

func (w protoWriter) encodeMap(f fieldType, v value) error {
	if err := w.enterValue(v, kindObject); err != nil {
		return err
	}
	defer w.leave()
	w.checkMapOrder(v)
	for name, member := range v.members() {
		start := len(w.out)
		if err := w.encodeKey(f.MapKey(), name); err != nil {
			return inField(name, err)
		}
		if err := w.encodeTagged(f.MapValue(), member); err != nil {
			return inField(name, err)
		}
		w.delimit(f.Number(), start)
	}
	return nil
}

// encodeKey accepts only one spelling of a number, so that different names are different keys.
func (w protoWriter) encodeKey(f fieldType, name string) error {
	if f.Kind() == protoreflect.StringKind {
		defer w.delimit(f.Number(), len(w.out))
		w.print(name)
		return nil
	}
	if name != "true" && name != "false" && (!isNumber(name) || value(name).scaled(0) != name) {
		return fmt.Errorf("the keys of this map must have the Protobuf type %v", f.Kind())
	}
	return w.encodeTagged(f, value(name))
}

func (w protoWriter) encodeTagged(f fieldType, v value) error {
	switch wire := wireTypeOf(f); wire {
	case protowire.BytesType:
		defer w.delimit(f.Number(), len(w.out))
	case protowire.StartGroupType:
		w.writeTag(f.Number(), wire)
		defer w.writeTag(f.Number(), protowire.EndGroupType)
	default:
		w.writeTag(f.Number(), wire)
	}
	return w.encodeValue(f, v)
}

func (w protoWriter) encodeValue(f fieldType, v value) error {
	switch {
	case w.step() != nil:
		return w.err
	case f.Message() != nil:
		return w.encodeMessage(f.Message(), v)
	case f.Kind() == protoreflect.BytesKind:
		data, err := v.bytes()
		w.write(data)
		return err
	case f.Kind() == protoreflect.StringKind:
		if v.kind() != kindString {
			return expected("a string", v)
		}
		w.print(v.text())
		return nil
	}
	n, err := numberOf(f, v)
	switch wireTypeOf(f) {
	case protowire.Fixed32Type:
		w.writeFixed(n, 4)
	case protowire.Fixed64Type:
		w.writeFixed(n, 8)
	default:
		w.writeUvarint(n)
	}
	return err
}

// numberOf returns the bits that represent a scalar on the wire.
func numberOf(f fieldType, v value) (uint64, error) {
	number := v.unquoteNumber()
	bits := 64
	switch f.Kind() {
	case protoreflect.BoolKind:
		return v.boolean()
	case protoreflect.EnumKind:
		return enumNumber(f, v)
	case protoreflect.FloatKind:
		return number.float(4)
	case protoreflect.DoubleKind:
		return number.float(8)
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return number.unsigned(32)
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return number.unsigned(64)
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		bits = 32
	default:
	}
	n, err := number.signed(bits)
	if f.Kind() == protoreflect.Sint32Kind || f.Kind() == protoreflect.Sint64Kind {
		return protowire.EncodeZigZag(n), err
	}
	return uint64(n), err
}

func enumNumber(f fieldType, v value) (uint64, error) {
	symbols := f.Enum().Values()
	if v == "null" && holdsNull(f) {
		return 0, nil
	}
	if symbol := symbols.ByName(protoreflect.Name(v.text())); symbol != nil && v.kind() == kindString {
		return uint64(symbol.Number()), nil
	}
	n, err := v.signed(32)
	if err != nil || f.Enum().IsClosed() && symbols.ByNumber(protoreflect.EnumNumber(n)) == nil {
		return 0, expected(oneOf(namesOf(symbols.Len(), symbols.Get)), v)
	}
	return uint64(n), nil
}
