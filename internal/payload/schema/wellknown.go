package schema

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

const (
	wellKnownPackage = "google.protobuf"
	decimalPath      = "confluent/type/decimal.proto"
	textFormFactor   = 64 // memory of protojson for each byte of its input
)

// A form says how a message appears in JSON.
type form int

const (
	formObject    form = iota
	formText           // a string that protojson converts
	formWrapper        // its only field, which is a scalar
	formContainer      // its only field, which is a list or a map
	formValue          // any JSON
	formAny
	formDecimal
)

var errNoJSON = errors.New("the content of this well-known type has no JSON form")

// formOf recognises types by their file, so that a schema cannot declare them with other fields.
func formOf(m messageType) form {
	switch m.ParentFile().Path() {
	case "google/protobuf/timestamp.proto", "google/protobuf/duration.proto", "google/protobuf/field_mask.proto":
		return formText
	case "google/protobuf/wrappers.proto":
		return formWrapper
	case "google/protobuf/any.proto":
		return formAny
	case decimalPath:
		return formDecimal
	case "google/protobuf/struct.proto":
		if m.Name() == "Value" {
			return formValue
		}
		if !m.IsMapEntry() {
			return formContainer
		}
	}
	return formObject
}

// holdsNull reports whether null is a value of the field, instead of its absence.
func holdsNull(f fieldType) bool {
	return f.Enum() != nil && f.Enum().FullName() == "google.protobuf.NullValue" || f.Message() != nil && formOf(f.Message()) == formValue
}

// readWellKnown is not done if the message must appear as an ordinary object, because its special form would lose data.
func (r *protoReader) readWellKnown(m messageType, all occurrences) (done bool, err error) {
	form := formOf(m)
	if all.hasUnknown() {
		return form == formContainer || form == formValue || form == formAny, errNoJSON
	}
	switch form {
	case formWrapper, formContainer:
		return true, r.readField(m.Fields().Get(0), all)
	case formText:
		return r.convertText(m, all.data, proto.Unmarshal, protojson.Marshal), nil
	case formDecimal:
		scale, _ := protowire.ConsumeVarint(all.of(2).last())
		text, err := formatDecimal(all.of(0).last(), int(int32(scale)))
		if err != nil {
			return false, nil
		}
		hasPrecision := len(all.of(1).spans) > 0 // Python's serializer leaves it out
		if data, _ := marshalDecimal(value(text), hasPrecision); !bytes.Equal(data, all.data) {
			return false, nil
		}
		if hasPrecision {
			r.decimals |= recordjson.WithPrecision
		} else {
			r.decimals |= recordjson.WithoutPrecision
		}
		r.printName(text)
		return true, nil
	case formValue:
		return true, r.readDynamic(m, all)
	case formAny:
		return true, r.readAny(all.of(0).last(), all.of(1).last())
	default:
		return false, nil
	}
}

// convertText converts a message of formText in either direction, and reports whether the input is valid.
func (j *job) convertText(m messageType, input []byte, parse func([]byte, proto.Message) error, format func(proto.Message) ([]byte, error)) bool {
	linked, err := protoregistry.GlobalTypes.FindMessageByName(m.FullName())
	if err != nil || !j.charge(textFormFactor*len(input)) {
		return false
	}
	defer j.release(textFormFactor * len(input))
	message := linked.New().Interface()
	if parse(input, message) != nil {
		return false
	}
	output, err := format(message)
	j.write(output)
	return err == nil
}

// dynamicKinds has the kinds of JSON in the order of the fields of google.protobuf.Value.
const dynamicKinds = string(kindNull) + string(kindNumber) + string(kindString) + string(kindBool) + string(kindObject) + string(kindArray)

func (r *protoReader) readDynamic(m messageType, all occurrences) error {
	for i := range len(dynamicKinds) {
		f := m.Fields().Get(i)
		if own := r.current(f, all); len(own.spans) > 0 {
			start := len(r.out)
			if err := cmp.Or(r.readField(f, own), r.err); err != nil || kindOf(r.out[start]) == dynamicKinds[i] {
				return err
			}
		}
	}
	return errNoJSON
}

func (r *protoReader) readAny(url, content []byte) error {
	r.open("{")
	defer r.close("}")
	if len(url)+len(content) == 0 {
		return nil
	}
	r.printKey(keyType)
	if err := r.printString(url); err != nil {
		return err
	}
	m := r.codec.messageOf(string(url[max(len(url)-NameBytesMax-1, 0):]))
	switch {
	case m == nil:
		r.printKey(keyValue)
		r.printBytes(content)
		return nil
	case formOf(m) != formObject:
		r.printKey("value")
		return r.readMessage(m, content)
	}
	all, err := r.split(m, content)
	if err != nil {
		return err
	}
	defer r.pop(all)
	return r.readFields(m, all)
}

func (w protoWriter) encodeMessage(m messageType, v value) error {
	switch form := formOf(m); {
	case form == formAny:
		return w.encodeAny(v)
	case form == formValue:
		return w.encodeField(m.Fields().Get(strings.IndexByte(dynamicKinds, v.kind())), v)
	case form == formContainer, form == formWrapper && v.kind() != kindObject:
		return w.encodeField(m.Fields().Get(0), v)
	case form == formObject, v.kind() == kindObject:
		return w.encodeFields(m, v, false)
	case form == formDecimal:
		if w.decimals != recordjson.WithPrecision && w.decimals != recordjson.WithoutPrecision {
			w.doubt = doubtPrecision
		}
		data, err := marshalDecimal(v, w.decimals != recordjson.WithoutPrecision)
		w.write(data)
		return err
	case !w.convertText(m, []byte(v), protojson.Unmarshal, proto.Marshal):
		examples := map[string]string{"Timestamp": "2026-01-31T14:30:00Z", "Duration": "1.5s", "FieldMask": "id,customer.firstName"}
		return expected(fmt.Sprintf("a %s such as %q", m.Name(), examples[string(m.Name())]), v)
	}
	return nil
}

// marshalDecimal returns a confluent.type.Decimal with the precision and the scale that the number is written with.
func marshalDecimal(v value, withPrecision bool) ([]byte, error) {
	text := v.text()
	_, fraction, _ := strings.Cut(text, ".")
	scale := len(fraction)
	if strings.ContainsAny(text, "eE") {
		_, exponent, _ := splitNumber(text) // parseDecimal reports the error
		scale = max(-exponent, 0)
	}
	unscaled, digits, err := parseDecimal(v, scale, 0)
	data := protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), unscaled)
	if withPrecision {
		data = protowire.AppendVarint(protowire.AppendTag(data, 2, protowire.VarintType), uint64(digits))
	}
	if scale > 0 {
		data = protowire.AppendVarint(protowire.AppendTag(data, 3, protowire.VarintType), uint64(scale))
	}
	return data, err
}

func (w protoWriter) encodeAny(v value) error {
	switch {
	case v.kind() != kindObject:
		return expected("an object", v)
	case w.stepOver(len(v)) != nil || v == "{}":
		return w.err
	}
	url := v.member(keyType)
	if url == "" || url.kind() != kindString {
		return inField(keyType, errors.New(`an Any needs a type such as "type.googleapis.com/shop.Order"`))
	}
	start := len(w.out)
	w.print(url.text())
	w.delimit(1, start)
	start = len(w.out)
	err := w.encodeAnyContent(w.codec.messageOf(url.text()), v)
	if len(w.out) > start {
		w.delimit(2, start)
	}
	return err
}

func (w protoWriter) encodeAnyContent(m messageType, v value) error {
	switch raw := v.member(keyValue); {
	case raw != "" && v.count() == 2 && m == nil:
		data, err := raw.bytes()
		w.write(data)
		return err
	case m == nil:
		return inField(keyType, errors.New(`the schema has no such message; correct it, or give only "@value" with the bytes in base64`))
	case formOf(m) == formObject:
		return w.encodeFields(m, v, true)
	case v.member("value") == "" || v.count() != 2:
		return errors.New(`an Any of this type needs exactly the members "@type" and "value"`)
	}
	return w.encodeMessage(m, v.member("value"))
}
