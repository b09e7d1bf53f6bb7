package schema

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/twmb/avro"
)

// These properties hide defaults and logical types from the library. Registries accept invalid ones, which must not
// prevent decoding, and nested defaults can expand exponentially.
const (
	defaultProperty = "trunkline.default"
	logicalProperty = "trunkline.logicalType"
)

// An avroType is a node of a schema whose names are resolved, so it may be part of a cycle.
type avroType struct {
	base     string // Avro type without the logical type
	name     string // full name, or base if the type has no name
	logical  logicalType
	size     int         // bytes of a fixed, a float or a double
	element  *avroType   // of an array or a map
	children []*avroType // fields of a record, or branches of a union
	names    []string    // of the children, or the symbols of an enum
	indexes  map[string]int
	defaults []value // by field; "" if the field has no default
	shared   []bool  // by branch; whether another branch may accept its JSON
}

// An avroCodec is the root type of a schema.
type avroCodec struct {
	*avroType
	branches map[string]bool // names of the branches of all unions
	bytes    int
}

// The estimated memory of a type, of the index of its names, and of each field, branch or symbol.
const (
	avroTypeBytes   = 224
	avroIndexBytes  = 256
	avroMemberBytes = 112
)

func (c *avroCodec) memory() int { return c.bytes }

func compileAvro(j *job, sources []source) (codec, error) {
	var cache avro.SchemaCache
	named := avroNames{}
	known := avroDefinitions{signatures: map[string]string{}}
	c := &avroCodec{branches: map[string]bool{}}
	for _, s := range sources {
		v, err := j.parse([]byte(s.Text))
		if err != nil {
			return nil, err
		}
		j.out = j.out[:0]
		if err := simplifyAvro(j, v); err != nil {
			return nil, err
		}
		text := string(j.out)
		if len(sources) > 1 {
			if text, err = known.withoutRepeats(text); err != nil {
				return nil, err
			}
		}
		parsed, err := cache.Parse(text, avro.WithLaxNames(checkAvroName))
		if err != nil {
			// Some clients register other versions of the referenced types inside the schema.
			var errAlone error
			parsed, errAlone = avro.Parse(string(j.out), avro.WithLaxNames(checkAvroName))
			if errAlone != nil {
				return nil, known.explain(err)
			}
		}
		j.checkTime()
		c.avroType = named.resolve(j, parsed.Root(), "")
	}
	types := map[*avroType]bool{}
	c.findSharedBranches(j, types)
	for t := range types {
		c.add(t)
	}
	return c, nil
}

// add counts the memory of a type, and notes the names of its branches.
func (c *avroCodec) add(t *avroType) {
	c.bytes += avroTypeBytes + len(t.name) + avroMemberBytes*len(t.names)
	if t.indexes != nil {
		c.bytes += avroIndexBytes
	}
	if t.base == "union" {
		for _, name := range t.names {
			c.branches[name] = true
		}
	}
}

// checkAvroName accepts more than the specification, as registries do, but nothing that JSON must escape.
func checkAvroName(name string) error {
	if strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == '"' || r == '\\' }) {
		return fmt.Errorf("%q is not a valid name", name)
	}
	return nil
}

// simplifyAvro prints a schema with only the attributes that affect the data.
func simplifyAvro(j *job, v value) error {
	switch v.kind() {
	case kindArray:
		j.open("[")
		for _, item := range v.items() {
			j.separate()
			j.fail(simplifyAvro(j, item))
		}
		j.close("]")
	case kindObject:
		j.open("{")
		for name, member := range v.members() {
			if name == "namespace" && member == "null" || name == "size" && v.member("type") != `"fixed"` {
				continue
			}
			switch name {
			case "type", "name", "namespace", "fields", "items", "values", "symbols", "size", "precision", "scale":
				j.printKey(name)
				j.fail(simplifyAvro(j, member))
			case "logicalType":
				j.printKey(logicalProperty)
				j.print(string(member))
			case "default":
				j.printKey(defaultProperty)
				j.fail(j.printString([]byte(member)))
			}
		}
		j.close("}")
	default:
		if len(v) > NameBytesMax+len(`""`) {
			return errNameSize
		}
		j.print(string(v))
	}
	return j.err
}

// avroNames has the named types by their full names, and the shared primitive types by keys such as "int type".
type avroNames map[string]*avroType

func (named avroNames) resolve(j *job, node *avro.SchemaNode, namespace string) *avroType {
	t := &avroType{base: node.Type, name: node.Type, size: node.Size, logical: logicalTypeOf(node)}
	switch node.Type {
	case "null", "boolean", "int", "long", "string", "bytes":
		if t.logical.name == "" { // wide schemas have hundreds of these
			named[t.base+" type"] = cmp.Or(named[t.base+" type"], t)
			return named[t.base+" type"]
		}
	case "float":
		t.size = 4
	case "double":
		t.size = 8
	case "array":
		t.element = named.resolve(j, node.Items, namespace)
	case "map":
		t.element = named.resolve(j, node.Values, namespace)
	case "union":
		for i := range node.Branches {
			t.children = append(t.children, named.resolve(j, &node.Branches[i], namespace))
			t.names = append(t.names, t.children[i].name)
		}
	case "fixed", "enum":
		t.name = fullName(node.Namespace, node.Name)
		t.names = node.Symbols
		named[t.name] = t
	case "record", "error":
		t.base = "record"
		t.name = fullName(node.Namespace, node.Name)
		named[t.name] = t
		namespace = t.name[:max(strings.LastIndex(t.name, "."), 0)]
		for _, field := range node.Fields {
			fallback, _ := field.Props[defaultProperty].(string)
			t.children = append(t.children, named.resolve(j, &field.Type, namespace))
			t.names = append(t.names, field.Name)
			t.defaults = append(t.defaults, value(fallback))
		}
	default:
		if target := cmp.Or(named[fullName(namespace, node.Type)], named[node.Type]); target != nil {
			return target
		}
		j.fail(fmt.Errorf("the type %s is used before its definition", node.Type))
	}
	if len(t.names) > 0 {
		t.indexes = make(map[string]int, len(t.names))
	}
	for i, name := range t.names {
		t.indexes[name] = i
	}
	return t
}

func fullName(namespace, name string) string {
	if strings.Contains(name, ".") {
		return strings.TrimPrefix(name, ".")
	}
	return strings.TrimPrefix(namespace+"."+name, ".")
}

// decode and encoder leave out the length of top-level bytes, as Confluent's serializers do.
func (t *avroType) decode(j *job, payload []byte) (string, error) {
	r := avroReader{job: j, rest: payload}
	if t.base == "bytes" {
		return "", r.printBinary(t, payload)
	}
	if err := r.read(t); err != nil {
		return "", err
	}
	if len(r.rest) > 0 {
		return "", fmt.Errorf("%d trailing bytes follow the value, so the data is damaged or has another schema", len(r.rest))
	}
	if r.wrapped {
		if _, depth := scan(j.out); depth > DepthMax {
			return "", errDepth
		}
	}
	if t.base == "union" {
		index, _ := binary.Varint(payload) // read has checked it
		return t.children[index].ownName(), nil
	}
	return t.ownName(), nil
}

// ownName returns the full name of a record, an enum or a fixed, and "" for other types.
func (t *avroType) ownName() string {
	if t.name == t.base {
		return ""
	}
	return t.name
}

func (t *avroType) encoder(*job, string) (encodeFunc, string, error) {
	return func(j *job, v value) error {
		w := avroWriter{job: j}
		if t.base != "bytes" {
			return w.encode(t, v)
		}
		data, err := w.binary(t, v)
		j.write(data)
		return err
	}, t.ownName(), nil
}
