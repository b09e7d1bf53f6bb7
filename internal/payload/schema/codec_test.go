package schema

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/internal/payload/schema/registrytest"
)

type fixture struct {
	*Registry
	remote *registrytest.Registry
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func serve(t testing.TB, handler http.Handler) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func newFixture(t testing.TB) fixture {
	remote := registrytest.New()
	r := must(New(Config{URL: serve(t, remote)}))
	t.Cleanup(r.Close)
	return fixture{r, remote}
}

func frame(id int, payload []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(id)), payload...)
}

func unhex(text string) []byte { return must(hex.DecodeString(strings.ReplaceAll(text, " ", ""))) }

func wantError(t testing.TB, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got the error %v, want %q", err, part)
	}
}

// An example encodes its input, if it has any, and decodes the payload.
type example struct {
	schema  string
	input   string
	payload string // in hex; not compared if empty
	result  string // decoded JSON if it differs from the input, or "!" and a part of the error
}

func (f fixture) check(t *testing.T, choice Choice, e example) (data []byte) {
	t.Helper()
	data = frame(choice.ID, unhex(e.payload))
	encoder, err := f.Encoder(t.Context(), choice)
	if err == nil && e.input != "" {
		data, err = encoder.Encode([]byte(e.input), nil)
	}
	var decoded recordjson.Decoded
	if err == nil {
		decoded, err = f.Decode(t.Context(), Part{Data: data}, nil)
	}
	if part, ok := strings.CutPrefix(e.result, "!"); ok {
		wantError(t, err, part)
		return nil
	}
	if want := cmp.Or(e.result, e.input); err != nil || string(decoded.JSON) != want {
		t.Errorf("got %s and %v, want %s", decoded.JSON, err, want)
		return nil
	}
	if e.payload != "" && !bytes.Equal(data[prefixBytes:], unhex(e.payload)) {
		t.Errorf("%s is encoded as %x, want %s", e.input, data[prefixBytes:], e.payload)
	}
	if again, err := encoder.Encode(decoded.JSON, nil); err != nil || e.input != "" && !bytes.Equal(again, data) {
		t.Errorf("%s is encoded as %x and %v, want %x", decoded.JSON, again, err, data)
	}
	return data
}

func logical(base, name string) string { return `{"type":"` + base + `","logicalType":"` + name + `"}` }

func record(name string, fields ...string) string {
	var list []string
	for i := 0; i < len(fields); i += 2 {
		list = append(list, `{"name":"`+fields[i]+`","type":`+fields[i+1]+`}`)
	}
	return `{"type":"record","name":"` + name + `","fields":[` + strings.Join(list, ",") + `]}`
}

func arrayOf(items string) string { return `{"type":"array","items":` + items + `}` }

const (
	avroPrice = `{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}`
	avroMap   = `{"type":"map","values":"int"}`
	avroEnum  = `{"type":"enum","name":"E","symbols":["NEW","PAID"],"default":"NEW"}`
)

var (
	avroOrder = record("my-shop.Order", "id", `"long"`, "customer", `["null",`+record("Customer", "name", `"string"`)+`],"default":null`,
		"others", arrayOf(`"Customer"`)+`,"default":[]`)
	avroTwins = "[" + record("A", "x", `"int"`) + "," + record("B", "x", `"int"`) + "," + record("C", "y", `"int"`) + "]"
)

var avroExamples = []example{
	{`"long"`, `-9223372036854775808`, "ffffffffffffffffff01", ""},
	{`"long"`, `9223372036854775808`, "", "!whole number from"},
	{`"long"`, `1.20e1`, "18", "12"},
	{`"long"`, `1e999999999`, "", "!1000 digits"},
	{`"int"`, `1.5`, "", "!whole number"},
	{`"int"`, `1 2`, "", "!not valid JSON"},
	{`"int"`, "", "0200", "!trailing"},
	{`"int"`, "", "8080808010", "!damaged"},
	{`"boolean"`, "", "02", "!damaged"},
	{`"null"`, `null`, "", ""},
	{`"string"`, `"<é\"\\\n\u0001\ud83d\ude00"`, "", `"<é\"\\\n\u0001😀"`},
	{`"string"`, `"\ud83d"`, "", "!surrogate"},
	{`"string"`, "", "02ff", "!UTF-8"},
	{`"bytes"`, `"AP8="`, "00ff", ""},
	{arrayOf(`"float"`), `[0.1,"NaN","-Infinity",-0.0,1.0995116e+12,3.4028235e+38]`, "", ""},
	{`[` + logical("int", "date") + `,"float"]`, `12`, "02 00004041", ""},
	{`"float"`, `1e39`, "", "!out of range"},
	{`"double"`, `1e-400`, "", "!out of range"},
	{`"double"`, `9007199254740993`, "", "!rounded"},
	{arrayOf(`"int"`), "", "01 02 02 02 04 00", "[1,2]"},
	{avroMap, "", "06 026102 026204 026106 00", `{"b":2,"a":3}`},
	{avroEnum, `"PAYED"`, "", "!one of NEW, PAID"},
	{avroEnum, "", "04", "!index 2"},
	{arrayOf(avroPrice), `["-1.28",1.28,0]`, "06 0280 040080 0200 00", `["-1.28","1.28","0.00"]`},
	{avroPrice, `"1234567890123456789012345678.90"`, "", ""},
	{avroPrice, `1.005`, "", "!rounded"},
	{avroPrice, `1e28`, "", "!28 digits before"},
	{avroPrice, `"1e999999999"`, "", "!1000 digits"},
	{`{"type":"fixed","name":"F","size":3,"logicalType":"decimal","precision":4}`, `"-1"`, "ffffff", ""},
	{`{"type":"fixed","name":"F","size":16,"logicalType":"uuid"}`, `"123e4567-e89b-12d3-a456-426614174000"`, "", ""},
	{`{"type":"fixed","name":"F","size":12,"logicalType":"duration"}`, `"P1M2DT0.003S"`, "010000000200000003000000", ""},
	{`{"type":"fixed","name":"F","size":3}`, `"AP8="`, "", "!expected 3 bytes"},
	{logical("string", "uuid"), `"x"`, "", "!UUID"},
	{logical("bytes", "decimal"), `"AQ=="`, "01", ""},
	{`{"type":"bytes","logicalType":"decimal","precision":1,"scale":2}`, `"AQ=="`, "01", ""},
	{`{"type":"fixed","name":"F","size":1,"logicalType":"duration"}`, `"AQ=="`, "01", ""},
	{record("R", "a", avroEnum, "b", `{"type":"E"}`), `{"a":"NEW","b":"PAID"}`, "0002", ""},
	{`["null",` + logical("long", "timestamp-millis") + `]`, `9223372036854775807`, "", ""},
	{`{"type":"array","size":3,"items":{"type":"enum","name":"E","namespace":null,"symbols":["A"]}}`, `["A"]`, "020000", ""},
	{`["null","double"]`, `"NaN"`, "", ""},
	{logical("string", "date"), `"x"`, "", ""},
	{logical("int", "date"), `"1969-12-31"`, "01", ""},
	{logical("int", "time-millis"), `"00:00:00.001"`, "02", ""},
	{logical("long", "local-timestamp-micros"), `"1969-12-31T23:59:59.999999"`, "01", ""},
	{logical("long", "timestamp-millis"), `"1970-01-01T01:00:00+01:00"`, "00", `"1970-01-01T00:00:00Z"`},
	{logical("long", "timestamp-millis"), `9223372036854775807`, "", ""},
	{logical("long", "timestamp-millis"), `"2026-01-01T00:00:00.0001Z"`, "", "!rounded"},
	{logical("long", "timestamp-nanos"), `"2026-01-01T00:00:00.0000000001Z"`, "", "!rounded"},
	{logical("long", "timestamp-nanos"), `"2300-01-01T00:00:00Z"`, "", "!out of range"},
	{avroOrder, `{"customer":{"name":"a"},"id":1}`, "02 02 0261 00", `{"id":1,"customer":{"name":"a"},"others":[]}`},
	{avroOrder, `{}`, "", "!field id: the field is missing"},
	{avroOrder, `{"id":1,"id":1}`, "", "!field id: the field appears twice"},
	{avroOrder, `{"id":1,"customer":{"nmae":""}}`, "", "!field customer.nmae: the schema has no such field; did you mean name?"},
	{avroOrder, `{"id":1,"others":[{"name":1}]}`, "", "!field others[0].name: expected a string"},
	{record("R", "p", avroPrice+`,"default":"\u00ff"`), `{}`, "02ff", `{"p":"-0.01"}`},
	{record("R", "s", `"string","default":null`), `{"s":""}`, "00", ""},
	{record("R", "s", `"string","default":null`), `{}`, "", "!default in the schema is invalid"},
	{record("R", "next", `["null","R"]`), `{"next":{"next":null}}`, "0200", ""},
	{`["null","string"]`, `{"string":"a"}`, "020261", `"a"`},
	{`["null","string"]`, `1`, "", "!one of null, string"},
	{arrayOf(`["float","double","int","long"]`), `[1,{"long":1},4294967296,1.5,{"double":1},{"float":1.5}]`, "", ""},
	{arrayOf(`["bytes","string","double",` + avroEnum + `]`), `["abcd",{"bytes":"abcd"},{"double":"NaN"},{"E":"NEW"}]`, "", ""},
	{arrayOf(`["int",` + avroMap + `]`), `[1,{},{"map":{"int":1}},{"int":1,"b":2}]`, "", ""},
	{arrayOf(avroTwins), `[{"A":{"x":1}},{"B":{"x":1}},{"y":1}]`, "", ""},
	{avroTwins, `{"x":1}`, "", "!fits both A and B"},
}

func TestAvroExamples(t *testing.T) {
	f := newFixture(t)
	for _, e := range avroExamples {
		f.check(t, Choice{ID: f.remote.Add("s", formatAvro, e.schema)}, e)
	}
}

func proto3(fields string) string {
	head := `syntax = "proto3"; package shop; import "confluent/meta.proto"; import "confluent/type/decimal.proto";`
	for _, name := range []string{"any", "timestamp", "duration", "struct", "wrappers", "field_mask"} {
		head += `import "google/protobuf/` + name + `.proto";`
	}
	return head + "message M {" + strings.ReplaceAll(fields, "G.", "google.protobuf.") + "} enum E { NEW = 0; PAID = 1; }"
}

var (
	protoScalars = proto3(`int32 a = 1; sint32 b = 2; uint32 c = 3; fixed32 d = 4; sfixed32 e = 5; int64 f = 6; sint64 g = 7;
		uint64 h = 8; fixed64 i = 9; sfixed64 j = 10; float k = 11; double l = 12; bool m = 13; bytes n = 14; E o = 15;`)
	protoTree  = proto3(`string first_name = 1 [(confluent.field_meta) = {tags: "PII"}]; M next = 2; oneof o { int32 a = 3; int32 b = 4; }`)
	protoLists = proto3(`repeated int32 n = 1; map<int32, M> m = 2; repeated string s = 3; map<bool, E> e = 4;`)
	protoKnown = proto3(`G.Timestamp t = 1; G.Duration d = 2; G.Int64Value w = 3; G.Struct s = 4; G.Any a = 5; G.FieldMask f = 6;
		G.Value v = 7; confluent.type.Decimal p = 8;`)
)

const protoOld = `syntax = "proto2"; message M { required int32 id = 1; repeated group G = 2 { optional int32 x = 1 [default = 5]; } }`

// standardProtoExamples have the JSON that Protobuf specifies.
var standardProtoExamples = []example{
	{protoScalars, `{}`, "00", `{"a":0,"b":0,"c":0,"d":0,"e":0,"f":"0","g":"0","h":"0","i":"0","j":"0","k":0,"l":0,"m":false,"n":"","o":"NEW"}`},
	{protoScalars, `{"a":-1,"b":-2147483648,"c":4294967295,"d":1,"e":-1,"f":"-9223372036854775808","g":"-1",` +
		`"h":"18446744073709551615","i":"1","j":"-1","k":"Infinity","l":-0.0,"m":true,"n":"AA==","o":-7}`, "", ""},
	{protoTree, `{"firstName":"a","next":null,"a":0}`, "00 0a0161 1800", `{"first_name":"a","a":0}`},
	{protoTree, "", "00 1801 2002 12030a0161 12021801", `{"first_name":"","next":{"first_name":"a","a":1},"b":2}`},
	{protoLists, `{"n":[1,-1],"m":{"-5":{"n":[],"m":{},"s":[],"e":{}}},"s":["","a"],"e":{"true":"PAID"}}`, "", ""},
	{protoLists, "", "00 0801 0a020203 2200 22021001", `{"n":[1,2,3],"m":{},"s":[],"e":{"false":"PAID"}}`},
	{protoKnown, `{"t":"2026-01-01T00:00:00.500Z","d":"-1.500s","w":"0","s":{"a":[null,1,"x",true,{}]},"f":"a,bC","v":null}`, "", ""},
	{protoKnown, `{"a":{"@type":"x/shop.M","a":{"@type":"x/google.protobuf.Duration","value":"1s"}}}`, "", ""},
	{protoOld, `{"id":0,"g":[{"x":1},{}]}`, "00 0800 13080114 1314", ""},
	{proto3(`optional int32 a = 1; optional E b = 2; map<string, string> by_URL2 = 3; reserved 9;`), `{"a":0,"by_URL2":{}}`, "00 0800", ""},
	{`edition = "2024"; message M { int32 a = 1; repeated int32 b = 2; }`, `{"a":0,"b":[1]}`, "00 0800 120101", ""},
	{`edition = "2023"; message M { int32 a = 1; int32 b = 2; }`, `{"a":0}`, "00 0800", ""},
}

var protoExamples = []example{
	{proto3(`string tenant = 2; oneof o { int32 n = 3; } string account = 1;`), `{"tenant":"t","n":1,"account":"a"}`, "00 0a0161 120174 1801", ""},
	{proto3(`confluent.type.Decimal p = 1;`), "", "00 0a06 0a0204ce 1802", `{"p":"12.30"}`},
	{proto3(`bytes b = 1;`), `{"b":"-_8="}`, "00 0a02fbff", `{"b":"+/8="}`},
	{`enum E { A = 1; B = 1; } message M { optional E e = 1; }`, `{"e":"A"}`, "00 0801", ""},
	{protoTree, `{"first_name":"","@unknown":"SAE="}`, "00 4801", ""},
	{protoTree, `{"@unknown":"GAE="}`, "", "!fields that this schema declares"},
	{protoTree, `{"firstName":"","first_name":""}`, "", "!appears twice"},
	{protoTree, `{"next":{"a":1,"b":1}}`, "", "!field next.b: a also belongs"},
	{protoTree, `{"next":{"frist_name":""}}`, "", "!did you mean first_name?"},
	{protoTree, "", "00 0a05", "!damaged"},
	{protoTree, "", "00 1801 00", "!damaged"},
	{protoTree, "", "02 08", "!name no message"},
	{protoScalars, `{"c":-1}`, "", "!field c: expected a whole number from 0 to 4294967295"},
	{protoScalars, `{"o":"X"}`, "", "!field o: expected one of NEW, PAID"},
	{protoLists, `{"m":{"1e0":{}}}`, "", "!field m.1e0"},
	{protoLists, `{"n":[1,null]}`, "", "!field n[1]"},
	{protoKnown, `{"t":{"seconds":"999999999999","nanos":0},"a":{"@type":"x/Other","@value":"AQ=="},"p":"-12.30"}`, "", ""},
	{protoKnown, `{"p":{"value":"AQ==","precision":9,"scale":2000000000}}`, "", ""},
	{protoKnown, `{"t":"today"}`, "", "!field t: expected a Timestamp"},
	{protoKnown, `{"s":{"n":9007199254740993}}`, "", "!field s.n: 9007199254740993 would be rounded"},
	{proto3(`repeated .shop.M.TagsEntry tags = 1; message TagsEntry { option map_entry = true; string key = 1; string value = 2; }`),
		`{"tags":{"a":"b"}}`, "00 0a06 0a0161 120162", ""},
	{`option php_generic_services = false; message M { optional int32 a = 1 [(no.import) = {a: 1}]; }`, `{"a":1}`, "00 0801", ""},
	{proto3(`optional int32 a = 1 [json_name = "x"]; optional int32 b = 2; repeated int32 c = 3 [packed = false];`),
		`{"x":0,"c":[1]}`, "00 0800 1801", `{"a":0,"c":[1]}`},
	{`enum E { option allow_alias = true; A = 1; B = 1; } message M { optional E e = 1 [default = B]; optional double d = 2 [default = -inf]; ` +
		`optional string s = 3 [default = "x"]; optional double n = 4 [default = nan]; }`, `{"e":"A"}`, "00 0801", ""},
	{`edition = "2023"; option features.field_presence = IMPLICIT; message M { int32 a = 1; }`, `{"a":0}`, "00", ""},
	{protoOld, `{}`, "", "!field id: the field is missing"},
	{`import "codec_test.go"; message M {}`, `{}`, "", "!not among the registered references"},
}

func TestProtobufExamples(t *testing.T) {
	f := newFixture(t)
	for _, e := range protoExamples {
		f.check(t, Choice{ID: f.remote.Add("s", formatProtobuf, e.schema)}, e)
	}
}

func TestProtobufAgreesWithProtojson(t *testing.T) {
	f := newFixture(t)
	for _, e := range standardProtoExamples {
		id := f.remote.Add("s", formatProtobuf, e.schema)
		data := f.check(t, Choice{ID: id}, e)
		if data == nil {
			continue
		}
		c := f.cache.get(schemaKey{id: id}).codec.(*protoCodec)
		got := dynamicpb.NewMessage(c.root.Messages().Get(0))
		want := got.New().Interface()
		options := protojson.UnmarshalOptions{Resolver: dynamicpb.NewTypes(&c.files)}
		err := errors.Join(proto.Unmarshal(data[prefixBytes+1:], got), options.Unmarshal([]byte(cmp.Or(e.result, e.input)), want))
		if err != nil || !proto.Equal(got, want) {
			t.Errorf("got %v and %v, want %v", got, err, want)
		}
	}
}

func TestProtobufAcceptsDescriptorsWithoutJSONNames(t *testing.T) {
	f := newFixture(t)
	for _, e := range standardProtoExamples {
		c := must(compileProto(t.Context(), []source{{Text: e.schema}})).(*protoCodec)
		file := protodesc.ToFileDescriptorProto(c.root)
		for _, m := range slices.Concat(file.MessageType, file.MessageType[0].NestedType) {
			for _, field := range m.Field {
				field.JsonName = nil
			}
		}
		text := base64.StdEncoding.EncodeToString(must(proto.Marshal(file)))
		f.check(t, Choice{ID: f.remote.Add("s", formatProtobuf, text)}, e)
	}
}

func TestProtobufSelectsMessages(t *testing.T) {
	f := newFixture(t)
	id := f.remote.Add("s", formatProtobuf, `syntax = "proto3"; package p; message A { message X {} }
		message B { message X {} message Y { int32 y = 1; } } message C { map<int32, int32> m = 1; message Z { int32 z = 1; } }`)
	for name, e := range map[string]example{
		"":    {payload: "0200", result: `{}`},
		"p.B": {input: `{}`, payload: "0202"},
		"Y":   {input: `{"y":0}`, payload: "040202"},
		"C.Z": {payload: "040400", result: `{"z":0}`},
		"X":   {result: "!one of p.A, p.A.X"},
	} {
		f.check(t, Choice{ID: id, Message: name}, e)
	}
}

const jsonOrder = `{"type":"object","required":["id"],"additionalProperties":false,"properties":{"id":{"type":"integer","minimum":1},
	"tags":{"items":{"enum":["a"]}},"code":{"pattern":"^[a-z]+$"},"next":{"oneOf":[{"type":"null"},{"$ref":"#"}]}}}`

var jsonExamples = []example{
	{jsonOrder, `{ "tags": ["a"], "id": 123456789012345678901234567890, "code": "a" }`, "", `{"tags":["a"],"id":123456789012345678901234567890,"code":"a"}`},
	{jsonOrder, `{"id":1,"next":{}}`, "", "!field next.id: the field is missing"},
	{jsonOrder, `{"id":0}`, "", "!field id: minimum"},
	{jsonOrder, `{"id":"1"}`, "", "!field id: expected integer, but got string"},
	{jsonOrder, `{"id":1e999999999}`, "", "!field id: the number exceeds"},
	{jsonOrder, `{"id":1,"x":1}`, "", "!field x: the schema has no such field"},
	{jsonOrder, `{"id":1,"tags":["a","b"]}`, "", "!field tags[1]: value must be"},
	{jsonOrder, `{"id":1,"code":"A"}`, "", "!field code: expected a string that matches"},
	{jsonOrder, "", "7b7d7d", "!not valid JSON"},
	{`{"$ref":"#"}`, `1`, "", "!cycle"},
	{`{"minimum":1e999999999}`, `1`, "", "!1000 digits"},
	{`{"pattern":"^[\\u0020-\\u007e]$"}`, `"a"`, "", ""},
	{`{"uniqueItems":true}`, `[1,"1",-1,10,[1],[[1]],{"1":1},{},[],null,true]`, "", ""},
	{`{"properties":{"l":{"uniqueItems":true}}}`, `{"l":[{"a":1,"b":0},2,{"b":0e3,"a":1.0}]}`, "", "!field l: the items 0 and 2 are equal"},
	{`{"pattern":"(?=a)"}`, `1`, "", "!RE2"},
	{`{"$schema":"https://json-schema.org/draft/2020-12/schema","prefixItems":[{"const":1}]}`, `[2]`, "", "!field [0]"},
}

func TestJSONSchemaExamples(t *testing.T) {
	f := newFixture(t)
	for _, e := range jsonExamples {
		f.check(t, Choice{ID: f.remote.Add("s", formatJSON, e.schema)}, e)
	}
}

func ref(name, subject string) registrytest.Reference {
	return registrytest.Reference{Name: name, Subject: subject, Version: 1}
}

func TestReferencesMayFormDiamonds(t *testing.T) {
	for format, texts := range map[string][4]string{
		formatAvro: {record("n.D", "x", `"int","default":1`), record("n.B", "d", `"D"`), record("C", "d", `"n.D"`), record("m.A", "b", `"n.B"`, "c", `"C"`)},
		formatProtobuf: {`message D { optional int32 x = 1; }`, `import "d"; message B { optional D d = 1; }`,
			`import "d"; message C { optional D d = 1; }`, `import "x/b"; import "c"; message A { optional B b = 1; optional C c = 2; }`},
		formatJSON: {`{"properties":{"x":{"type":"integer"}}}`, `{"properties":{"d":{"$ref":"d"}}}`, `{"additionalProperties":{"$ref":"d"}}`,
			`{"$id":"shop://schemas/a","properties":{"b":{"$ref":"x/b"},"c":{"$ref":"c"}}}`},
	} {
		f := newFixture(t)
		f.remote.Add("x/d ?#%", format, texts[0])
		f.remote.Add("b", format, texts[1], ref("d", "x/d ?#%"))
		f.remote.Add("c", format, texts[2], ref("d", "x/d ?#%"))
		f.remote.Add("a", format, texts[3], ref("x/b", "b"), ref("c", "c"))
		f.check(t, Choice{Subject: "a"}, example{input: `{"b":{"d":{"x":1}},"c":{"d":{"x":2}}}`})
		f.check(t, Choice{Subject: "a", Version: 1}, example{input: `{"b":{"d":{"x":true}}}`, result: "!field b.d.x"})
	}
}

func TestCyclicReferencesEnd(t *testing.T) {
	for format, c := range map[string][3]string{
		formatAvro:     {record("A", "b", `["null","B"]`), record("B", "a", `["null","A"]`), "!cannot be used"},
		formatProtobuf: {`import "b"; message A {}`, `import "a"; message B {}`, "!cycle"},
		formatJSON:     {`{"properties":{"b":{"$ref":"b"}}}`, `{"properties":{"a":{"$ref":"a"}}}`, ""},
	} {
		f := newFixture(t)
		f.remote.Add("a", format, c[0], ref("b", "b"))
		f.remote.Add("b", format, c[1], ref("a", "a"))
		f.check(t, Choice{Subject: "a"}, example{input: `{"b":{"a":null}}`, result: c[2]})
	}
}

// FuzzRoundTrip uses its input both as a payload and as JSON.
func FuzzRoundTrip(f *testing.F) {
	r := newFixture(f)
	var encoders []*Encoder
	formats := []string{formatAvro, formatProtobuf, formatProtobuf, formatJSON}
	for i, examples := range [][]example{avroExamples, standardProtoExamples, protoExamples, jsonExamples} {
		for _, e := range examples {
			if encoder, err := r.Encoder(f.Context(), Choice{ID: r.remote.Add("s", formats[i], e.schema)}); err == nil {
				f.Add(uint8(len(encoders)), []byte(e.input))
				f.Add(uint8(len(encoders)), unhex(e.payload))
				if data, err := encoder.Encode([]byte(e.input), nil); err == nil {
					f.Add(uint8(len(encoders)), data[prefixBytes:])
				}
				encoders = append(encoders, encoder)
			}
		}
	}
	f.Fuzz(func(t *testing.T, index uint8, input []byte) {
		encoder := encoders[int(index)%len(encoders)]
		data, errEncode := encoder.Encode(input, nil)
		if errEncode != nil {
			data = frame(encoder.id, input)
		}
		first, err := r.Decode(t.Context(), Part{Data: data}, nil)
		if errors.Is(errors.Join(err, errEncode), errInternal) || errEncode == nil && err != nil && !errors.Is(err, errDepth) {
			t.Fatal(errEncode, err)
		}
		if err != nil {
			return
		}
		if !json.Valid(first.JSON) || !utf8.Valid(first.JSON) {
			t.Fatalf("%q is invalid", first.JSON)
		}
		encoder = must(r.Encoder(t.Context(), Choice{ID: first.SchemaID, Message: first.Message}))
		data, err = encoder.Encode(first.JSON, nil)
		if err != nil && (first.Type == formatJSON || strings.Contains(err.Error(), "UUID") || strings.Contains(err.Error(), "digits before")) {
			return // readable data may still violate its schema
		}
		second, errSecond := r.Decode(t.Context(), Part{Data: data}, nil)
		if !bytes.Equal(first.JSON, second.JSON) {
			t.Fatalf("%s became %s: %v, %v", first.JSON, second.JSON, err, errSecond)
		}
	})
}

func BenchmarkDecode(b *testing.B) {
	f := newFixture(b)
	text := []byte(`{"id":123456,"customer":{"name":"Anna Example"},"others":[` + strings.Repeat(`{"name":"another customer"},`, 8) + `{"name":""}]}`)
	for format, schema := range map[string]string{formatAvro: avroOrder, formatJSON: `{}`,
		formatProtobuf: proto3(`message C { string name = 1; } int64 id = 1; C customer = 2; repeated C others = 3;`)} {
		data := must(must(f.Encoder(b.Context(), Choice{ID: f.remote.Add("s", format, schema)})).Encode(text, nil))
		b.Run(format, func(b *testing.B) {
			b.ReportAllocs()
			b.SetBytes(int64(len(text)))
			for b.Loop() {
				must(f.Decode(b.Context(), Part{Data: data}, nil))
			}
		})
	}
}
