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
	registry   *schema.Registry // nil: the part is published unchanged
	encoder    *schema.Encoder  // set by load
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

func (f *schemaFlags) load(ctx context.Context) (err error) {
	if f.registry != nil {
		defer f.registry.Close()
		f.encoder, err = f.registry.Encoder(ctx, f.choice)
	}
	return err
}

// encode keeps null, as Confluent's serializers do.
func (f *schemaFlags) encode(text []byte) ([]byte, error) {
	if f.encoder == nil || text == nil {
		return text, nil
	}
	data, err := f.encoder.Encode(bytes.TrimPrefix(text, []byte("\ufeff")), nil)
	if err != nil {
		return nil, fmt.Errorf("%w: %s for %s: %w", trunkline.ErrInvalid, f.part, f.choice.Subject, err)
	}
	return data, nil
}

// encoding turns the JSON of messages into the wire format of their schemas.
type encoding struct {
	key, value schemaFlags
	hasIgnored bool // a line of --records has a decoded part, for which no schema is named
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
	if e.key.encoder == nil && e.value.encoder == nil {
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
	if !bytes.Contains(line, []byte(`_decoded"`)) { // most lines need no second pass
		return
	}
	var decoded struct {
		Key   json.RawMessage `json:"key_decoded"`
		Value json.RawMessage `json:"value_decoded"`
	}
	_ = json.Unmarshal(line, &decoded) // the line was parsed before
	m.Key = e.choose(&e.key, m.Key, decoded.Key)
	m.Value = e.choose(&e.value, m.Value, decoded.Value)
}

func (e *encoding) choose(part *schemaFlags, original, decoded []byte) []byte {
	if decoded != nil && part.encoder != nil {
		return decoded
	}
	e.hasIgnored = e.hasIgnored || decoded != nil
	return original
}
