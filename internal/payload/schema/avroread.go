package schema

import (
	"encoding/binary"
	"fmt"
	"strconv"
)

// avroReader prints Avro's binary encoding as JSON.
type avroReader struct {
	*job
	rest    []byte
	wrapped bool // a union got a wrapper, which the depth of the job does not count
}

func (r *avroReader) long() (int64, error) {
	n, size := binary.Varint(r.rest)
	if size <= 0 {
		return 0, errTruncated
	}
	r.rest = r.rest[size:]
	return n, nil
}

func (r *avroReader) fixed(size int64) ([]byte, error) {
	if size < 0 || size > int64(len(r.rest)) {
		return nil, errTruncated
	}
	data := r.rest[:size]
	r.rest = r.rest[size:]
	return data, nil
}

func (r *avroReader) readString() error {
	size, err := r.long()
	if err != nil {
		return err
	}
	text, err := r.fixed(size)
	if err != nil {
		return err
	}
	return r.printString(text)
}

func (r *avroReader) read(t *avroType) error {
	if err := r.step(); err != nil {
		return err
	}
	switch t.base {
	case "null":
		r.print("null")
	case "string":
		return r.readString()
	case "boolean":
		data, err := r.fixed(1)
		if err != nil || data[0] > 1 {
			return errTruncated
		}
		r.print(strconv.FormatBool(data[0] == 1))
	case "float", "double", "fixed":
		return r.readBinary(t, int64(t.size))
	case "array", "map":
		return r.readBlocks(t)
	case "record":
		r.open("{")
		for i, field := range t.children {
			r.printKey(t.names[i])
			if err := r.read(field); err != nil {
				return inField(t.names[i], err)
			}
		}
		r.close("}")
	default:
		return r.readAfterLong(t)
	}
	return nil
}

// readAfterLong reads the types that begin with a number.
func (r *avroReader) readAfterLong(t *avroType) error {
	n, err := r.long()
	switch {
	case err != nil || t.base == "int" && n != int64(int32(n)):
		return errTruncated
	case t.base == "int" || t.base == "long":
		if !t.logical.printTime(r.job, n) {
			r.printInt(n)
		}
	case t.base == "bytes":
		return r.readBinary(t, n)
	case n < 0 || n >= int64(len(t.names)):
		return fmt.Errorf("the %s has no member with the index %d", t.base, n)
	case t.base == "enum":
		r.printName(t.names[n])
	default:
		return r.readBranch(t, int(n))
	}
	return nil
}

func (r *avroReader) readBinary(t *avroType, size int64) error {
	data, err := r.fixed(size)
	if err != nil {
		return err
	}
	return r.printBinary(t, data)
}

func (r *avroReader) printBinary(t *avroType, data []byte) error {
	if t.base == "float" || t.base == "double" {
		r.printFloat(littleEndian(data), t.size)
		return nil
	}
	return t.logical.printBytes(r.job, data)
}

func littleEndian(data []byte) uint64 {
	if len(data) == 4 {
		return uint64(binary.LittleEndian.Uint32(data))
	}
	return binary.LittleEndian.Uint64(data)
}

// blockCount returns the number of items in the next block of an array or a map.
func (r *avroReader) blockCount() (int64, error) {
	count, err := r.long()
	if count < 0 {
		count = -count
		_, err = r.long() // size of the block
	}
	if count < 0 || count > OutputBytesMax/2 {
		return 0, errOutputSize
	}
	return count, err
}

func (r *avroReader) readBlocks(t *avroType) error {
	brackets := "[]"
	if t.base == "map" {
		brackets = "{}"
	}
	r.open(brackets[:1])
	start := len(r.out)
	for index := 0; ; {
		count, err := r.blockCount()
		if err != nil {
			return err
		}
		if count == 0 {
			if t.base == "map" {
				r.dropDuplicates(start, index)
			}
			r.close(brackets[1:])
			return nil
		}
		for range count {
			r.separate()
			if t.base == "map" {
				if err := r.readString(); err != nil {
					return err
				}
				r.print(":")
			}
			if err := r.read(t.element); err != nil {
				return inItem(index, err)
			}
			index++
		}
	}
}
