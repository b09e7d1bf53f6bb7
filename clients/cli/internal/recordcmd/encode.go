package recordcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/schema"
)

const encodeHelp = "With --schema SUBJECT, each value is JSON, and is stored in Confluent's wire format with the subject's latest schema:\n" +
	"Avro, Protobuf or JSON Schema. A value that does not fit is refused. --key-schema does the same for keys. With\n" +
	"--records, these flags encode value_decoded and key_decoded if a line has them.\n\n"

// schemaFlags choose the schema for the keys or for the values.
type schemaFlags struct {
	flag, part string
	choice     schema.Choice
	registry   *schema.Registry           // nil: the part is published unchanged
	encoders   map[string]*schema.Encoder // by Protobuf message
	message    string                     // for the current record
	hasIgnored bool                       // a line of --records has this part decoded, and no schema is named
}

func (f *schemaFlags) declare(sh *shell.Shell, cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.choice.Subject, f.flag, "", "encode the JSON "+f.part+" with the schema of the registry's `SUBJECT`")
	cmd.Flags().IntVar(&f.choice.Version, f.flag+"-version", 0, "with --"+f.flag+": use version `N` instead of the latest")
	cmd.Flags().StringVar(&f.choice.Message, f.flag+"-message", "", "with --"+f.flag+": use the Protobuf message `NAME` instead of the first")
	_ = cmd.RegisterFlagCompletionFunc(f.flag, sh.CompleteSchemas) // fails only for a flag that does not exist
}

func (f *schemaFlags) check(sh *shell.Shell, cmd *cobra.Command) (err error) {
	switch {
	case cmd.Flags().Changed(f.flag+"-version") && f.choice.Version < 1:
		return fmt.Errorf("--%s-version %d is less than 1", f.flag, f.choice.Version)
	case f.choice == schema.Choice{} && !cmd.Flags().Changed(f.flag):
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
	f.message = f.choice.Message
	encoder, err := f.registry.Encoder(ctx, f.choice)
	f.encoders = map[string]*schema.Encoder{f.message: encoder}
	return err
}

// encode keeps null, as Confluent's serializers do.
func (f *schemaFlags) encode(text []byte) (data []byte, err error) {
	if f.registry == nil || text == nil {
		return text, nil
	}
	if f.encoders[f.message] == nil {
		choice := f.choice
		choice.Message = f.message
		f.encoders[f.message], err = f.registry.Encoder(context.Background(), choice) // it has its own time limit
	}
	if schema.IsEncoded(text) {
		err = fmt.Errorf("it is encoded already; leave --%s out, or use the output of get --decode --json", f.flag)
	}
	if err == nil {
		data, err = f.encoders[f.message].Encode(bytes.TrimPrefix(text, []byte("\ufeff")), nil)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s for %s: %w", trunkline.ErrInvalid, f.part, f.choice.Subject, err)
	}
	return data, nil
}

// choose returns the form of a part in a line of --records that is published.
func (f *schemaFlags) choose(original, decoded []byte, message string) []byte {
	f.message = cmp.Or(f.choice.Message, message)
	if decoded != nil && f.registry != nil {
		return decoded
	}
	f.hasIgnored = f.hasIgnored || decoded != nil
	return original
}

// encoding turns the JSON of messages into the wire format of their schemas.
type encoding struct{ key, value schemaFlags }

func (e *encoding) declare(sh *shell.Shell, cmd *cobra.Command) {
	e.key = schemaFlags{flag: "key-schema", part: "key"}
	e.value = schemaFlags{flag: "schema", part: "value"}
	e.key.declare(sh, cmd)
	e.value.declare(sh, cmd)
	sh.DeclareRegistry(cmd)
}

// encode does not change m, because its key may be that of the next message too.
func (e *encoding) encode(m *trunkline.Message) (*trunkline.Message, error) {
	if e.key.registry == nil && e.value.registry == nil {
		return m, nil
	}
	encoded := *m
	var badKey, badValue error
	encoded.Key, badKey = e.key.encode(m.Key)
	encoded.Value, badValue = e.value.encode(m.Value)
	return &encoded, cmp.Or(badKey, badValue)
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

// useDecoded replaces the parts of m that will be encoded by their decoded forms in a line of --records.
func (e *encoding) useDecoded(m *trunkline.Message, line []byte) {
	var decoded decodedLine
	if bytes.Contains(line, []byte(`_decoded"`)) { // most lines need no second pass
		decoded = parseDecoded(line)
	}
	m.Key = e.key.choose(m.Key, decoded.Key, decoded.KeyMessage)
	m.Value = e.value.choose(m.Value, decoded.Value, decoded.ValueMessage)
}

type decodedLine struct {
	Key          json.RawMessage `json:"key_decoded"`
	KeyMessage   string          `json:"key_message"`
	Value        json.RawMessage `json:"value_decoded"`
	ValueMessage string          `json:"value_message"`
}

func parseDecoded(line []byte) (decoded decodedLine) {
	_ = json.Unmarshal(line, &decoded) // the line was parsed before
	return decoded
}
