package schema

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/twmb/avro"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

type avroCodec struct{ schema *avro.Schema }

func compileAvro(_ *job, sources []source) (_ codec, err error) {
	var cache avro.SchemaCache
	var c avroCodec
	for _, s := range sources {
		if c.schema, err = cache.Parse(s.text); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c avroCodec) decode(j *job, payload []byte) (_ string, err error) {
	var v any
	if rest, err := c.schema.Decode(payload, &v); err != nil || len(rest) > 0 {
		return "", errTruncated
	}
	j.out, err = c.schema.AppendEncodeJSON(j.out, v)
	return "", err
}

func (c avroCodec) encoder(string) (encodeFunc, error) {
	return func(j *job, v value) error {
		tree, err := jsonschema.UnmarshalJSON(strings.NewReader(string(v)))
		if err == nil {
			j.out, err = c.schema.AppendEncode(j.out, tree)
		}
		return err
	}, nil
}

type protoCodec struct {
	messages protoreflect.MessageDescriptors
}

func compileProto(ctx context.Context, sources []source) (codec, error) {
	texts := map[string]string{"schema": sources[len(sources)-1].text}
	for _, s := range sources {
		texts[s.name] = s.text
	}
	resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)}
	files, err := (&protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}).Compile(ctx, "schema")
	if err != nil {
		return nil, err
	}
	return protoCodec{files[0].Messages()}, nil
}

func (c protoCodec) decode(j *job, payload []byte) (string, error) {
	index := 0
	if payload[0] != 0 {
		payload = payload[1:]
		index = int(payload[0] / 2)
	}
	m := dynamicpb.NewMessage(c.messages.Get(index))
	if proto.Unmarshal(payload[1:], m) != nil {
		return "", errTruncated
	}
	text, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	if err == nil {
		j.out, err = appendCompact(j.out, text)
	}
	return string(m.Descriptor().FullName()), err
}

func (c protoCodec) encoder(name string) (encodeFunc, error) {
	d := c.messages.ByName(protoreflect.FullName(name).Name())
	if name == "" && c.messages.Len() > 0 {
		d = c.messages.Get(0)
	}
	if d == nil {
		return nil, errors.New("the schema has no such message")
	}
	return func(j *job, v value) (err error) {
		m := dynamicpb.NewMessage(d)
		if err := protojson.Unmarshal([]byte(v), m); err != nil {
			return err
		}
		if d.Index() > 0 {
			j.writeVarint(1)
		}
		j.out, err = proto.MarshalOptions{Deterministic: true}.MarshalAppend(binary.AppendVarint(j.out, int64(d.Index())), m)
		return err
	}, nil
}

type jsonCodec struct{ schema *jsonschema.Schema }

func compileJSON(_ *job, sources []source) (codec, error) {
	c := jsonschema.NewCompiler()
	c.UseLoader(jsonschema.SchemeURLLoader{})
	for _, s := range sources {
		tree, err := jsonschema.UnmarshalJSON(strings.NewReader(s.text))
		if err := errors.Join(err, c.AddResource("registry:///"+s.name, tree)); err != nil {
			return nil, err
		}
	}
	s, err := c.Compile("registry:///")
	return jsonCodec{s}, err
}

func (jsonCodec) decode(j *job, payload []byte) (_ string, err error) {
	j.out, err = appendCompact(j.out, payload)
	return "", err
}

func (c jsonCodec) encoder(string) (encodeFunc, error) {
	return func(j *job, v value) error {
		j.print(string(v))
		tree, err := jsonschema.UnmarshalJSON(strings.NewReader(string(v)))
		return errors.Join(err, c.schema.Validate(tree))
	}, nil
}
