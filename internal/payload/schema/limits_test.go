package schema

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// series joins copies of a pattern in which § is the number of the copy, from 1, and ¶ is the previous number.
func series(count int, pattern, separator string) string {
	parts := make([]string, count)
	for i := range parts {
		parts[i] = strings.ReplaceAll(strings.ReplaceAll(pattern, "§", fmt.Sprint(i+1)), "¶", fmt.Sprint(i))
	}
	return strings.Join(parts, separator)
}

// isLimit accepts any limit, because the speed of the machine decides which limit is reached first.
func isLimit(err error) bool {
	return err != nil && strings.Contains(err.Error(), "limit of") && len(err.Error()) < 2000
}

func TestExpensiveInputReachesALimit(t *testing.T) {
	doubling := "[" + record("R0") + "," + series(60, record("R§", "a", `"R¶","default":{}`, "b", `"R¶","default":{}`), ",") + "]"
	chain := func(count int, link string) string {
		return fmt.Sprintf(`{"$ref":"#/definitions/%d","definitions":{"0":{"type":"array","items":{"$ref":"#"}},%s}}`, count,
			series(count, `"§":`+strings.ReplaceAll(link, "NEXT", `{"$ref":"#/definitions/¶"}`), ","))
	}
	var nested []byte
	for range 2 * DepthMax {
		nested = protowire.AppendBytes([]byte{0x12}, nested)
	}
	long := strings.Repeat("n", 1000)
	for name, c := range map[string]struct {
		format, schema string
		payload        []byte
		text           string
	}{
		"billion nulls":     {formatAvro, arrayOf(`"null"`), binary.AppendVarint(nil, 1e9), ""},
		"long names":        {formatAvro, arrayOf(record("R", long, `"null"`)), binary.AppendVarint(nil, 1e6), ""},
		"endless record":    {formatAvro, record("R", "r", `"R"`), nil, ""},
		"endless default":   {formatAvro, record("R", "r", `"R","default":{}`), nil, "{}"},
		"doubling records":  {formatAvro, doubling, []byte{120}, ""},
		"doubling defaults": {formatAvro, doubling, nil, `{"R60":{}}`},
		"long decimal":      {formatAvro, avroPrice, bytes.Repeat([]byte{1}, 1<<20), ""},
		"large scale":       {formatAvro, `{"type":"bytes","logicalType":"decimal","precision":2000000000,"scale":2000000000}`, []byte{1}, ""},
		"large input":       {formatAvro, `"bytes"`, make([]byte, InputBytesMax), ""},
		"large schema":      {formatAvro, `"int"` + strings.Repeat(" ", SchemaBytesMax), nil, ""},
		"deep message":      {formatProtobuf, protoTree, append([]byte{0}, nested...), ""},
		"zero values":       {formatProtobuf, proto3("repeated M " + long + " = 1;"), append([]byte{0}, bytes.Repeat([]byte{10, 0}, 1e5)...), ""},
		"deep declarations": {formatProtobuf, strings.Repeat("message M {", 50000), nil, ""},
		"long full name":    {formatProtobuf, "message " + long + " { message " + long + " {} }", nil, ""},
		"deep JSON":         {formatJSON, `{}`, bytes.Repeat([]byte("["), 1e6), ""},
		"many subschemas":   {formatJSON, `{"allOf":[` + series(50000, "{}", ",") + `]}`, nil, "1"},
		"doubling anyOf":    {formatJSON, chain(60, `{"anyOf":[NEXT,NEXT]}`), nil, "1"},
		"long chain":        {formatJSON, chain(2000, `NEXT`), nil, strings.Repeat("[", 90) + strings.Repeat("]", 90)},
		"large patterns":    {formatJSON, `{"pattern":"` + strings.Repeat("a{1000}", 2000) + `"}`, nil, "1"},
		"slow pattern":      {formatJSON, `{"pattern":"` + strings.Repeat("[ab]{1000}", 20) + `c"}`, nil, `"` + strings.Repeat("a", 1e6) + `"`},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			id := f.remote.Add("s", c.format, c.schema)
			encoder, err := f.Encoder(t.Context(), Choice{ID: id})
			if c.text == "" {
				_, err = f.Decode(t.Context(), Part{Data: frame(id, c.payload)}, nil)
			} else if err == nil {
				_, err = encoder.Encode([]byte(c.text), nil)
			}
			if !isLimit(err) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func heap() (live, allocated int) {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc), int(stats.TotalAlloc)
}

func TestReserveCoversTheMemory(t *testing.T) {
	const slack = 128 << 10
	objects := `{"l":[` + series(40000, `{"id":§,"name":"anna"}`, ",") + `]}`
	keys := `{` + series(90000, `"§":1`, ",") + `}`
	for name, c := range map[string]struct{ format, schema, text string }{
		"Avro records":      {formatAvro, record("R", "l", arrayOf(record("I", "id", `"int"`, "name", `["null","string"]`))), objects},
		"Avro map":          {formatAvro, avroMap, keys},
		"Avro escapes":      {formatAvro, `["string","bytes"]`, `"` + strings.Repeat("a", 1<<20) + `\n"`},
		"Protobuf messages": {formatProtobuf, proto3(`repeated M l = 1; int32 id = 2; string name = 3;`), objects},
		"Protobuf struct":   {formatProtobuf, protoKnown, `{"s":` + keys + `}`},
		"JSON objects":      {formatJSON, `{"properties":{"l":{"items":{"properties":{"id":{"type":"integer"}}}}}}`, objects},
		"JSON alternatives": {formatJSON, `{"anyOf":[{"properties":{"l":{"items":{"properties":{"id":false}}}}},{}]}`, objects},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			encoder := must(f.Encoder(t.Context(), Choice{ID: f.remote.Add("s", c.format, c.schema)}))
			text := []byte(c.text)
			reserved := 0
			before, _ := heap()
			data, err := encoder.Encode(text, func(bytes int) error {
				if live, _ := heap(); live-before > reserved+slack || bytes > 48<<20 {
					t.Errorf("Encode holds %d bytes, has reserved %d and asks for %d", live-before, reserved, bytes)
				}
				reserved = bytes
				return nil
			})
			if errors.Is(err, errTime) {
				t.Skip("the machine is too busy")
			}
			t.Logf("Encode reserved %d KiB for %d KiB", reserved>>10, len(text)>>10)
			_, before = heap()
			must(f.Decode(t.Context(), Part{Data: must(data, err)}, func(bytes int) error { reserved = bytes; return nil }))
			if _, after := heap(); after-before > reserved+slack || reserved > 12<<20 {
				t.Errorf("Decode allocated %d bytes and reserved %d", after-before, reserved)
			}
			t.Logf("Decode reserved %d KiB for %d KiB", reserved>>10, len(data)>>10)
		})
	}
}

func TestReserveErrorIsReturnedUnchanged(t *testing.T) {
	f := newFixture(t)
	id := f.remote.Add("s", formatAvro, arrayOf(`"null"`))
	full := errors.New("full")
	for _, limit := range []int{0, 100_000} {
		reserve := func(bytes int) error {
			if bytes > limit {
				return full
			}
			return nil
		}
		decoded, errDecode := f.Decode(t.Context(), Part{Data: frame(id, binary.AppendVarint(nil, 1e6))}, reserve)
		_, errEncode := must(f.Encoder(t.Context(), Choice{ID: id})).Encode([]byte("["+series(9000, "null", ",")+"]"), reserve)
		if !errors.Is(full, errDecode) || !errors.Is(full, errEncode) || decoded.SchemaID != id {
			t.Errorf("got %v and %v for the id %d", errDecode, errEncode, decoded.SchemaID)
		}
	}
}
