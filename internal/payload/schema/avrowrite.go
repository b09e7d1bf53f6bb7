package schema

import (
	"fmt"
	"math"
)

// avroWriter converts JSON to Avro's binary encoding.
type avroWriter struct {
	*job
	inDefault bool // the JSON is a default, which has the form of Avro's specification
}

func (w avroWriter) encode(t *avroType, v value) error {
	if err := w.step(); err != nil {
		return err
	}
	switch t.base {
	case "null":
		if v.kind() != kindNull {
			return expected("null", v)
		}
	case "boolean":
		n, err := v.boolean()
		w.writeFixed(n, 1)
		return err
	case "int", "long":
		n, err := t.integer(v)
		w.writeVarint(n)
		return err
	case "float", "double":
		bits, err := v.float(t.size)
		w.writeFixed(bits, t.size)
		return err
	case "string":
		if v.kind() != kindString {
			return expected("a string", v)
		}
		w.writeString(v.text())
		if t.logical.name == "uuid" && !w.inDefault {
			_, err := parseUUID(v)
			return err
		}
	case "bytes", "fixed":
		data, err := w.binary(t, v)
		if t.base == "bytes" {
			w.writeVarint(int64(len(data)))
		}
		w.write(data)
		return err
	case "enum":
		index, ok := t.indexes[v.text()]
		if !ok || v.kind() != kindString {
			return expected(oneOf(t.names), v)
		}
		w.writeVarint(int64(index))
	case "union":
		_, err := w.encodeUnion(t, v)
		return err
	default:
		return w.encodeNested(t, v)
	}
	return nil
}

func (w avroWriter) writeString(text string) {
	w.writeVarint(int64(len(text)))
	w.print(text)
}

func (t *avroType) integer(v value) (int64, error) {
	switch {
	case t.logical.layout != "" && v.kind() != kindNumber:
		return t.logical.parseTime(v)
	case t.base == "int":
		return v.signed(32)
	}
	return v.signed(64)
}

func (w avroWriter) binary(t *avroType, v value) (data []byte, err error) {
	if w.inDefault {
		data, err = latin1(v)
	} else {
		data, err = t.logical.parseBytes(v, t.size)
	}
	if err == nil && t.base == "fixed" && len(data) != t.size {
		return nil, fmt.Errorf("expected %d bytes, but got %d", t.size, len(data))
	}
	return data, err
}

func latin1(v value) (data []byte, err error) {
	for _, r := range v.text() {
		if r > math.MaxUint8 || v.kind() != kindString {
			return nil, expected("a string with one character for each byte", v)
		}
		data = append(data, byte(r))
	}
	return data, nil
}

func (w avroWriter) encodeNested(t *avroType, v value) error {
	if err := w.enterValue(v, t.kind()); err != nil {
		return err
	}
	defer w.leave()
	if t.base == "record" {
		return w.encodeRecord(t, v)
	}
	if count := v.count(); count > 0 {
		w.writeVarint(int64(count))
	}
	if t.base == "array" {
		for i, item := range v.items() {
			if err := w.encode(t.element, item); err != nil {
				return inItem(i, err)
			}
		}
	} else {
		w.checkMapOrder(v)
		for key, member := range v.members() {
			w.writeString(key)
			if err := w.encode(t.element, member); err != nil {
				return inField(key, err)
			}
		}
	}
	w.writeVarint(0)
	return nil
}

func (w avroWriter) encodeRecord(t *avroType, v value) error {
	if !w.charge(valueBytes * len(t.children)) {
		return w.err
	}
	defer w.release(valueBytes * len(t.children))
	given := make([]value, len(t.children))
	for name, member := range v.members() {
		index, ok := t.indexes[name]
		if !ok {
			return unknownField(name, t.names)
		}
		given[index] = member
	}
	for i, field := range t.children {
		var err error
		switch {
		case given[i] != "":
			err = w.encode(field, given[i])
		case t.defaults[i] == "":
			err = errMissing
		case avroWriter{w.job, true}.encode(field, t.defaults[i]) != nil:
			err = errBadDefault
		}
		if err != nil {
			return inField(t.names[i], err)
		}
	}
	return nil
}
