package recordcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lines"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
)

const encodeHelp = "With --schema SUBJECT, each value is JSON, and is stored in Confluent's wire format with the subject's latest schema:\n" +
	"Avro, Protobuf or JSON Schema. A value that does not fit is refused. --key-schema does the same for keys. With\n" +
	"--records, these flags encode value_decoded and key_decoded if a line has them. A line with a schema id or GUID keeps\n" +
	"that schema, unless you add --schema-latest or --schema-version, which refuse a line of another type.\n\n"

// schemaFlags choose the schema for the keys or for the values.
type schemaFlags struct {
	flag, part string
	choice     schema.Choice
	latest     bool // lines of --records do not keep their schemas
	inHeader   bool
	registry   *schema.Registry // nil: the part is published unchanged
	encoders   map[schema.Choice]*schema.Encoder
	line       decodedPart     // the part in the current line of --records
	hasIgnored bool            // a line of --records has this part decoded, and no schema is named
	changed    int             // lines of --records whose part has got other bytes
	doubt      string          // the first schema.Encoded.Doubt
	first      *schema.Encoder // for choice, which by default has the first Protobuf message
	recent     recentParts
	guessed    string // a Protobuf message that was used although recent records have another message
	isUnlike   bool   // a new key has another schema than the newest key, or names it in another place
}

func (f *schemaFlags) declare(sh *shell.Shell, cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.choice.Subject, f.flag, "", "encode the JSON "+f.part+" with the schema of the registry's `SUBJECT`")
	cmd.Flags().IntVar(&f.choice.Version, f.flag+"-version", 0, "with --"+f.flag+": use version `N` instead of the latest")
	cmd.Flags().StringVar(&f.choice.Message, f.flag+"-message", "", "with --"+f.flag+": use the Protobuf message `NAME` instead of the topic's")
	cmd.Flags().BoolVar(&f.latest, f.flag+"-latest", false, "with --"+f.flag+" and --records: use the latest version instead of each line's schema")
	cmd.Flags().BoolVar(&f.inHeader, f.flag+"-in-header", false,
		"with --"+f.flag+": name the schema in the header "+schema.HeaderOf(f.part)+" instead of a prefix")
	_ = cmd.RegisterFlagCompletionFunc(f.flag, sh.CompleteSchemas) // fails only for a flag that does not exist
}

func (f *schemaFlags) check(sh *shell.Shell, cmd *cobra.Command) (err error) {
	switch {
	case cmd.Flags().Changed(f.flag+"-version") && f.choice.Version < 1:
		return fmt.Errorf("--%s-version %d is less than 1", f.flag, f.choice.Version)
	case f.latest && f.choice.Version > 0:
		return fmt.Errorf("--%s-latest and --%[1]s-version both select the version; leave one of them out", f.flag)
	case f.inHeader && (cmd.Flags().Changed("after") || cmd.Flags().Changed("at")):
		return fmt.Errorf("--%s-in-header cannot be combined with --after and --at, which send only text headers", f.flag)
	case f.choice == schema.Choice{} && !f.latest && !f.inHeader && !cmd.Flags().Changed(f.flag):
		return nil
	case f.choice.Subject == "":
		return fmt.Errorf("the schema of the %s has no subject; write --%s SUBJECT", f.part, f.flag)
	}
	f.registry, err = sh.Registry()
	if err == nil && f.registry == nil {
		return fmt.Errorf("--%s needs a schema registry; %s", f.flag, shell.NameRegistry)
	}
	return err
}

// load fetches the schema before anything is published.
func (f *schemaFlags) load(ctx context.Context) error {
	if f.registry == nil {
		return nil
	}
	encoder, err := f.registry.Encoder(ctx, f.choice)
	f.first = encoder
	f.encoders = map[schema.Choice]*schema.Encoder{f.choice: encoder}
	return err
}

// encodersMax bounds the memory for input with many topics and schemas.
const encodersMax = 1024

func (f *schemaFlags) encoder(choice schema.Choice) (_ *schema.Encoder, err error) {
	if f.encoders[choice] == nil {
		if len(f.encoders) >= encodersMax {
			clear(f.encoders)
		}
		f.encoders[choice], err = f.registry.Encoder(context.Background(), choice) // it has its own time limit
	}
	return f.encoders[choice], err
}

// keepsSchema reports whether the current line is encoded with the schema that it names.
func (f *schemaFlags) keepsSchema() bool {
	return f.line.namesSchema() && !f.latest && f.choice.Version == 0
}

// currentEncoder refuses a line whose meaning would change.
func (f *schemaFlags) currentEncoder() (*schema.Encoder, error) {
	choice := f.choice
	choice.Message = cmp.Or(choice.Message, f.line.message)
	if !f.line.namesSchema() {
		return f.encoder(choice)
	}
	source := schema.Choice{ID: f.line.id, GUID: f.line.guid, Message: f.line.message}
	source.Subject = cmp.Or(schema.SubjectOf(f.line.original.Topic, f.part), choice.Subject)
	original, err := f.encoder(source)
	if err != nil {
		return nil, fmt.Errorf("%w; to use the subject's schema, remove %s_schema_id or %[2]s_schema_guid from the line", err, f.part)
	}
	if f.keepsSchema() {
		choice.ID, choice.GUID = source.ID, source.GUID
	}
	target, err := f.encoder(choice)
	switch {
	case err != nil:
		return nil, err
	case f.keepsSchema() && !target.HasSameSchema(original):
		return nil, fmt.Errorf("the id %d names another schema in this subject's context than in that of %s; add --%s-latest",
			source.ID, source.Subject, f.flag)
	case f.choice.Message == "" && original.Name() != "" && target.Name() != "" && original.Name() != target.Name():
		return nil, fmt.Errorf("the line has the type %s, but the subject has %s; leave --%s-latest and --%[3]s-version out",
			original.Name(), target.Name(), f.flag)
	}
	return target, nil
}

// encode replaces data, which is a part of m, and sets the header that names its schema. It keeps null, as Confluent's
// serializers do.
func (f *schemaFlags) encode(m *trunkline.Message, data *[]byte) (err error) {
	if f.registry == nil || *data == nil && f.line.text == nil {
		return nil
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w: %s for %s: %w", trunkline.ErrInvalid, f.part, f.choice.Subject, err)
		}
	}()
	f.line.original.Name = f.part
	f.line.original.Data = *data
	f.line.original.Header = nil
	name := schema.HeaderOf(f.part)
	for _, h := range m.Headers {
		if h.Name == name {
			f.line.original.Header = h.Value
		}
	}
	text := []byte(f.line.text)
	if text == nil && f.line.original.HasSchema() {
		return fmt.Errorf("it is encoded already; leave --%s out, or use the output of get --decode --json", f.flag)
	} else if text == nil {
		text = bytes.TrimPrefix(*data, []byte("\ufeff"))
	}
	encoder, err := f.currentEncoder()
	if err != nil {
		return err
	}
	original := f.registry.Show(context.Background(), f.line.original, nil)
	if (original.InHeader || !f.inHeader) && encoder.IsUnchanged(text, original) {
		return nil
	}
	model := original
	if original.JSON == nil && f.part == "key" {
		model = f.recent.newest
	}
	var encoded schema.Encoded
	if f.needsMessage() && f.line.message == "" && len(f.recent.messages) > 0 && !f.line.namesSchema() {
		encoder, encoded, err = f.encodeAsRecent(text, model)
	} else {
		encoded, err = encoder.EncodeLike(text, model, nil)
	}
	if err != nil {
		return err
	}
	*data = encoded.Data
	hasOnlyGUID := f.keepsSchema() && f.line.guid != ""
	inHeader := f.inHeader || f.line.original.Header != nil || hasOnlyGUID
	if original.JSON == nil && model.JSON != nil {
		f.isUnlike = f.isUnlike || inHeader != model.InHeader || !encoder.HasSchemaOf(model)
	}
	if inHeader {
		header := trunkline.Header{Name: name}
		header.Value, *data = encoder.Detach(*data)
		m.Headers = append(slices.DeleteFunc(slices.Clone(m.Headers), func(h trunkline.Header) bool { return h.Name == name }), header)
	}
	if !bytes.Equal(*data, f.line.original.Data) {
		f.doubt = cmp.Or(f.doubt, encoded.Doubt)
		if f.line.text != nil && f.line.original.Data != nil {
			f.changed++
		}
	}
	return nil
}

// encoding turns the JSON of messages into the wire format of their schemas, and notes what the user may not have meant.
type encoding struct {
	key, value schemaFlags
	topic      string // the destination
	nulled     int    // lines of --records whose null has overridden another form of the value

	mayLackSchema   bool // there is a registry, but values are published as they are typed
	topicHasSchemas bool
	lacksSchema     bool // both apply to a value that is JSON
}

func (e *encoding) declare(sh *shell.Shell, cmd *cobra.Command) {
	e.key = schemaFlags{flag: "key-schema", part: "key"}
	e.value = schemaFlags{flag: "schema", part: "value"}
	e.key.declare(sh, cmd)
	e.value.declare(sh, cmd)
	sh.DeclareRegistry(cmd)
}

// encode does not change m, because its key may be that of the next message too.
func (e *encoding) encode(m *trunkline.Message) (*trunkline.Message, error) {
	e.lacksSchema = e.lacksSchema || e.mayLackSchema && e.topicHasSchemas && json.Valid(m.Value)
	if e.key.registry == nil && e.value.registry == nil {
		return m, nil
	}
	encoded := *m
	err := cmp.Or(e.key.encode(&encoded, &encoded.Key), e.value.encode(&encoded, &encoded.Value))
	return &encoded, err
}

// addsHeaders reports whether records get binary headers, which only a batch can carry.
func (e *encoding) addsHeaders() bool { return e.key.inHeader || e.value.inHeader }

// inputLimit returns the limit for the bytes of a record before it is encoded. The client checks the encoded record.
func (e *encoding) inputLimit(payloadMax int) int {
	if e.value.registry == nil {
		return payloadMax
	}
	return max(payloadMax, schema.InputBytesMax)
}

// wrap returns a source of the encoded messages of next.
func (e *encoding) wrap(next func() (*trunkline.Message, error)) func() (*trunkline.Message, error) {
	return func() (*trunkline.Message, error) {
		m, err := next()
		if err != nil {
			return nil, err
		}
		return e.encode(m)
	}
}

// decodedPart is what a line of --records says about its decoded key or value.
type decodedPart struct {
	text     json.RawMessage // nil: the line has no decoded form
	id       int
	guid     string
	message  string
	original schema.Part
}

func (p *decodedPart) namesSchema() bool { return p.text != nil && (p.id != 0 || p.guid != "") }

// useDecoded makes the next call of encode use the decoded forms in a line of --records, which was parsed into m.
func (e *encoding) useDecoded(line []byte, m *trunkline.Message) error {
	var l struct {
		Topic        any             `json:"topic"`
		Key          json.RawMessage `json:"key_decoded"`
		KeyID        int             `json:"key_schema_id"`
		KeyGUID      string          `json:"key_schema_guid"`
		KeyMessage   string          `json:"key_message"`
		PlainValue   json.RawMessage `json:"value"`
		Value        json.RawMessage `json:"value_decoded"`
		ValueBase64  string          `json:"value_base64"`
		ValueID      int             `json:"value_schema_id"`
		ValueGUID    string          `json:"value_schema_guid"`
		ValueMessage string          `json:"value_message"`
	}
	if m.Value == nil || bytes.Contains(line, []byte(`_decoded"`)) { // most lines need no second pass
		if json.Unmarshal(line, &l) != nil && (e.key.registry != nil || e.value.registry != nil) {
			return fmt.Errorf("%w: a schema id must be a number, and a GUID must be a string", lines.ErrNoRecord)
		}
	}
	isTombstone := m.Value == nil && l.PlainValue != nil // a null in value_base64 only drops the old bytes
	if isTombstone && (l.Value != nil || l.ValueBase64 != "") {
		e.nulled++
		l.Value = nil
		m.Headers = slices.DeleteFunc(m.Headers, func(h trunkline.Header) bool { return h.Name == schema.HeaderOf("value") })
	}
	topic, _ := l.Topic.(string)
	e.key.line = decodedPart{l.Key, l.KeyID, l.KeyGUID, l.KeyMessage, schema.Part{Topic: topic}}
	e.value.line = decodedPart{l.Value, l.ValueID, l.ValueGUID, l.ValueMessage, schema.Part{Topic: topic}}
	for _, f := range []*schemaFlags{&e.key, &e.value} {
		f.hasIgnored = f.hasIgnored || f.line.text != nil && f.registry == nil
	}
	return nil
}
