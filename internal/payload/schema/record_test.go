package schema

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"

	"github.com/trunkline-mq/trunkline/internal/payload/schema/registrytest"
)

func (r *Registry) wantJSON(t *testing.T, p Part, want string) {
	t.Helper()
	if d := r.Show(t.Context(), p, nil); string(d.JSON) != want {
		t.Errorf("%s has %s and %v, want %s", p.Topic, d.JSON, d.Err, want)
	}
}

func TestContextsHaveTheirOwnIDsAndReferences(t *testing.T) {
	remote := registrytest.New()
	for context, field := range map[string]string{"": "pieces", ":.eu:": "cents"} {
		remote.Add(context+"amount", formatAvro, record("Amount", field, `"int"`))
		remote.Add(context+field+"-value", formatAvro, record("R", "a", `"Amount"`), ref("Amount", "amount"))
	}
	olderRegistry := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI == "/schemas/ids/2/versions?subject=cents-value" {
			fmt.Fprint(w, `[{"subject":":.eu:cents-value","version":1}]`)
			return
		}
		response := httptest.NewRecorder()
		remote.ServeHTTP(response, r)
		w.WriteHeader(response.Code)
		fmt.Fprint(w, strings.Replace(response.Body.String(), `"subject":":.eu:`, `"omitted":"`, 1))
	})
	for _, handler := range []http.Handler{remote, olderRegistry} {
		r := must(New(Config{URL: serve(t, handler)}))
		data := frame(2, []byte{2})
		r.wantJSON(t, Part{Topic: "pieces", Name: "value", Data: data}, `{"a":{"pieces":1}}`)
		r.wantJSON(t, Part{Topic: "cents", Name: "value", Data: data}, `{"a":{"cents":1}}`)
		r.wantJSON(t, Part{Topic: "other", Name: "value", Data: data}, `{"a":{"pieces":1}}`)
		for _, choice := range []Choice{{Subject: ":.eu:cents-value"}, {ID: 2, Subject: "cents-value"}, {ID: 2, Subject: ":.eu:other"}} {
			if got, err := must(r.Encoder(t.Context(), choice)).Encode([]byte(`{"a":{"cents":1}}`), nil); !bytes.Equal(got, data) {
				t.Errorf("%+v: %x, %v", choice, got, err)
			}
		}
	}
}

func TestHeadersNameSchemasByIDOrGUID(t *testing.T) {
	f := newFixture(t)
	f.remote.Add("avro", formatAvro, record("R", "n", `"int"`))
	f.remote.Add("proto", formatProtobuf, `syntax = "proto3"; message A {} message B { int32 n = 1; }`)
	for _, c := range []struct {
		choice     Choice
		text, data string
		header     int // bytes
	}{
		{Choice{Subject: "avro"}, `{"n":1}`, "02", 17},
		{Choice{ID: 1}, `{"n":1}`, "02", 5},
		{Choice{Subject: "proto", Message: "B"}, `{"n":1}`, "0801", 19},
		{Choice{ID: 2}, `{}`, "", 6},
	} {
		e := must(f.Encoder(t.Context(), c.choice))
		header, data := e.Detach(must(e.Encode([]byte(c.text), nil)))
		if len(header) != c.header || !bytes.Equal(data, unhex(c.data)) {
			t.Errorf("%+v: the header is %x, and the data %x", c.choice, header, data)
		}
		d := must(f.Decode(t.Context(), Part{Data: data, Header: header}, nil))
		e = must(f.Encoder(t.Context(), Choice{ID: d.SchemaID, GUID: d.GUID, Message: d.Message}))
		if again, _ := e.Detach(must(e.Encode(d.JSON, nil))); string(d.JSON) != c.text || !bytes.Equal(again, header) {
			t.Errorf("%+v: got %s, and then the header %x", c.choice, d.JSON, again)
		}
	}
	wantError(t, f.Show(t.Context(), Part{Name: "key", Data: []byte{2}, Header: []byte("7")}, nil).Err, "__key_schema_id has neither")
	if d := f.Show(t.Context(), Part{Header: frame(1, nil)}, nil); d.Err != nil || d.JSON != nil {
		t.Errorf("a tombstone is decoded as %+v", d)
	}
}

func TestInvalidProtobufTextIsRequestedAsDescriptor(t *testing.T) {
	valid := must(compileProto(t.Context(), []source{{Text: `message M { optional int32 n = 1; }`}})).(*protoCodec)
	text, descriptors := registrytest.New(), registrytest.New()
	descriptors.Add("s", formatProtobuf, base64.StdEncoding.EncodeToString(must(proto.Marshal(protodesc.ToFileDescriptorProto(valid.root)))))
	text.Add("s", formatProtobuf, `message M { reserved 2, "coupon"; optional int32 n = 1; }`)
	f := fixture{Registry: must(New(Config{URL: serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("format") == "serialized" {
			descriptors.ServeHTTP(w, r)
		} else {
			text.ServeHTTP(w, r)
		}
	}))}))}
	f.check(t, Choice{Subject: "s"}, example{input: `{"n":1}`})
}

func TestAvroReferencesMayRepeatADefinition(t *testing.T) {
	for second, result := range map[string]string{
		record("n.Money", "cents", `"int"`):                                                   "",
		`{"fields":[{"type":"int","name":"cents"}],"doc":"d","name":"Money","type":"record"}`: "",
		record("Money", "cents", `"long"`):                                                    "!n.Money has two different definitions",
	} {
		f := newFixture(t)
		f.remote.Add("b", formatAvro, record("n.B", "m", record("Money", "cents", `"int"`)))
		f.remote.Add("c", formatAvro, record("n.C", "m", second))
		f.remote.Add("a", formatAvro, record("A", "b", `"n.B"`, "c", `"n.C"`), ref("b", "b"), ref("b again", "b"), ref("c", "c"))
		f.check(t, Choice{Subject: "a"}, example{input: `{"b":{"m":{"cents":1}},"c":{"m":{"cents":2}}}`, result: result})
	}
}

func TestDecodeNamesTheBranchOfATopLevelUnion(t *testing.T) {
	f := newFixture(t)
	id := f.remote.Add("s", formatAvro, "["+record("shop.A")+","+record("shop.B")+"]")
	if d := must(f.Decode(t.Context(), Part{Data: frame(id, []byte{2})}, nil)); d.Name != "shop.B" || d.Message != "" || !d.Branches()["shop.A"] {
		t.Errorf("got %+v", d)
	}
}

func TestForbiddenSchemasDoNotStopOtherLookups(t *testing.T) {
	remote := registrytest.New()
	remote.Add("s", formatAvro, `"null"`)
	r := must(New(Config{URL: serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/schemas/ids/1" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		remote.ServeHTTP(w, r)
	}))}))
	for id := range 2 * outageFailures {
		wantError(t, r.try(t.Context(), id+2), "403")
	}
	must(0, r.try(t.Context(), 1))
}

func TestCacheHoldsManyWideSchemasAndTracksTheirMemory(t *testing.T) {
	const copies = 4
	for format, text := range map[string]string{
		formatAvro:     `{"type":"record","name":"R","fields":[` + series(280, `{"name":"column_000§","type":["null","string"]}`, ",") + `]}`,
		formatProtobuf: `message M {` + series(400, `optional string column_000§ = §;`, "\n") + `}`,
	} {
		f := newFixture(t)
		load := func(topic int) {
			_, _ = must(f.Encoder(t.Context(), Choice{ID: 1, Subject: fmt.Sprint(topic)})).Encode([]byte(`{"columnX":1}`), nil) // builds the lazy indexes
		}
		f.remote.Add("s", format, text)
		load(0)
		estimate := f.cache.bytes
		before, _ := heap()
		for i := range copies {
			load(i + 1)
		}
		after, _ := heap()
		if used := (after - before) / copies; used > estimate || 150*estimate > CacheBytesMax {
			t.Errorf("%s: a schema of %d bytes uses %d, and counts as %d", format, len(text), used, estimate)
		}
		runtime.KeepAlive(f)
	}
}

func TestEncodeLikeImitatesTheModelOrNamesADoubt(t *testing.T) {
	f := newFixture(t)
	id := f.remote.Add("proto", formatProtobuf, proto3(`confluent.type.Decimal p = 1; map<int32, int32> m = 2;`))
	f.remote.Add("avro", formatAvro, `{"type":"map","values":"int"}`)
	f.remote.Add("json", formatJSON, `{}`)
	const python, java = "00 0a06 0a0204ce 1802", "00 0a08 0a0204ce 1004 1802"
	for _, c := range []struct{ subject, text, model, payload, doubt string }{
		{"proto", `{"p":"12.30"}`, python, python, ""},
		{"proto", `{"p":"12.30"}`, java, java, ""},
		{"proto", `{"p":"12.30"}`, "00", java, doubtPrecision},
		{"proto", `{"p":{"value":"BM4=","scale":2}}`, "00", python, ""},
		{"proto", `{"m":{"1":1,"2":1}}`, "00", "00 120408011001 120408021001", doubtMap},
		{"avro", `{"a":1}`, "00", "02 026102 00", ""},
		{"avro", `{"a":1,"b":1}`, "00", "04 026102 026202 00", doubtMap},
		{"json", `"a"`, "00", "226122", ""},
		{"json", `"é"`, "00", "22c3a922", doubtJSON},
		{"json", `[1, 1]`, "00", "5b312c315d", doubtJSON},
	} {
		model := must(f.Decode(t.Context(), Part{Data: frame(id, unhex(c.model))}, nil))
		got := must(must(f.Encoder(t.Context(), Choice{Subject: c.subject})).EncodeLike([]byte(c.text), model, nil))
		if !bytes.Equal(got.Data[prefixBytes:], unhex(c.payload)) || got.Doubt != c.doubt {
			t.Errorf("%+v: got %x with the doubt %q", c, got.Data, got.Doubt)
		}
	}
}
