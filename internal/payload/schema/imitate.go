package schema

import (
	"bytes"
	"encoding/json"
	"reflect"
	"regexp"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

// Serializers write different bytes for some equal values. That matters for keys, because partitioners and compaction
// compare bytes. Each of these texts completes "serializers differ in".
const (
	doubtPrecision = "the precision of a Protobuf decimal, which Python's serializer leaves out"
	doubtMap       = "the order of a map's entries"
	doubtJSON      = "the white space, the order and the escapes of JSON"
)

// escapable matches an escape, or a character that only some JSON serializers escape.
var escapable = regexp.MustCompile(`[^ -~]|[\\<>&]`)

// Encoded is the result of EncodeLike.
type Encoded struct {
	Data  []byte
	Doubt string // the detail in which an application's serializer may write other bytes; empty if there is none
}

// IsUnchanged reports whether text is the JSON of original, and the encoder has its schema. The caller then keeps the
// original bytes. The text must be valid JSON.
func (e *Encoder) IsUnchanged(text []byte, original recordjson.Decoded) bool {
	return e.HasSchemaOf(original) && isSameJSON(original.JSON, text)
}

// IsProtobuf reports whether the schema can have several messages to choose from.
func (e *Encoder) IsProtobuf() bool { return e.schema.format == formatProtobuf }

// HasSchemaOf reports whether the encoder has the schema, the id and the Protobuf message of a decoded key or value.
func (e *Encoder) HasSchemaOf(original recordjson.Decoded) bool {
	if original.JSON == nil || !slices.Equal(original.Schema.Sources, e.schema.description.Sources) {
		return false
	}
	hasSameID := original.GUID == "" && original.SchemaID == e.id || original.GUID != "" && original.GUID == e.guid
	hasSameMessage := original.Message == "" || original.Message == e.name
	return hasSameID && hasSameMessage
}

func isSameJSON(a, b []byte) bool {
	parse := func(text []byte) (tree any) {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		_ = decoder.Decode(&tree) // both texts are valid
		return tree
	}
	return bytes.Equal(a, b) || reflect.DeepEqual(parse(a), parse(b))
}

// checkMapOrder notes a map whose entries have more than one order.
func (j *job) checkMapOrder(v value) {
	if j.doubt == "" && v.count() > 1 {
		j.doubt = doubtMap
	}
}
