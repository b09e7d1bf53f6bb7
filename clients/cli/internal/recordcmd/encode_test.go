package recordcmd

import (
	"testing"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lines"
)

func TestUseDecodedIgnoresTheDecodedValueOnlyIfValueIsNull(t *testing.T) {
	for line, want := range map[string]string{
		`{"value":null,"value_decoded":{"id":1}}`:                       "",
		`{"value":null,"value_base64":"AA==","value_decoded":{"id":1}}`: "",
		`{"value_base64":"AA==","value_decoded":{"id":1}}`:              `{"id":1}`,
		`{"value_base64":null,"value_decoded":{"id":1}}`:                `{"id":1}`,
	} {
		var e encoding
		m, err := lines.ParseRecord([]byte(line))
		if err == nil {
			err = e.useDecoded([]byte(line), &m)
		}
		if got := string(e.value.line.text); err != nil || got != want {
			t.Errorf("%s: got %q and the error %v, want %q", line, got, err, want)
		}
	}
}
