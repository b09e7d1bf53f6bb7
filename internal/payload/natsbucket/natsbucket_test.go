package natsbucket

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestDownloadWithholdsTheEndOfAWrongFile(t *testing.T) {
	const digestOfABC = "SHA-256=ungWv48Bz-pBQUDeXa4iI7ADYaOWF3qctBD_YfIAFa0="
	for _, row := range []struct{ name, parts, ids, written, err string }{
		{"whole", "ab,c", "11", "abc", "<nil>"},
		{"changed byte", "ab,d", "11", "ab", "size and digest"},
		{"missing chunk", "ab,", "11", "ab", "size and digest"},
		{"too long", "ab,cd", "11", "ab", "size and digest"},
		{"replaced", "ab,c", "12", "ab", "replaced"},
	} {
		written := ""
		err := Download(func(from int64) (answer.FilePart, error) {
			file := answer.File{Bytes: 3, Digest: digestOfABC, ID: row.ids[from : from+1]}
			return answer.FilePart{File: file, Data: []byte(strings.Split(row.parts, ",")[from]), Next: from + 1}, nil
		}, func(p answer.FilePart) error {
			written += string(p.Data)
			return nil
		})
		if written != row.written || !strings.Contains(fmt.Sprint(err), row.err) {
			t.Errorf("%s: got %q and %v", row.name, written, err)
		}
	}
}

func TestEntryOfHasJSONForAnyRecord(t *testing.T) {
	for value, want := range map[string]string{"aä": `"value":"a","truncated":true`, "\xff": `"value_base64":"/w=="`, "": `"value":""`} {
		text, err := json.Marshal(EntryOf("k", 0, &record.Record{Timestamp: math.MaxInt64, Value: []byte(value)}, 2))
		if !strings.Contains(string(text), want) {
			t.Errorf("%q: got %s and %v", value, text, err)
		}
	}
}
