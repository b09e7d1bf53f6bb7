package format

import (
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func TestRecordCannotControlATerminal(t *testing.T) {
	f, err := Parse(`\x1b[1m%k %v %K`)
	if err != nil {
		t.Fatal(err)
	}
	got := f.AppendVisible(nil, &trunkline.Record{Key: []byte("\x1b[2J"), Value: []byte("é\u009b\x9b\r\t\r\n")})
	if want := "\x1b[1m" + `\x1b[2J é\u009b\x9b\x0d` + "\t\r\n 4"; string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
