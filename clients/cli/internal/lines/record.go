package lines

import (
	"bytes"
	"encoding/json"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// ErrNoRecord is the error for a line that is not a record.
var ErrNoRecord = recordjson.ErrNoRecord

// NamesPartition reports whether a record that ParseRecord has accepted names a partition other than 0.
func NamesPartition(text []byte) bool {
	if !bytes.Contains(text, []byte(`"partition"`)) || bytes.Contains(text, []byte(`"partition":0,`)) { // most lines need no second pass
		return false
	}
	var l struct{ Partition int }
	return json.Unmarshal(text, &l) == nil && l.Partition != 0
}

// Origin returns the topic from which a record that ParseRecord has accepted was saved, or "" unless it has a topic and an offset.
func Origin(text []byte) string {
	var l struct {
		Topic  string
		Offset *int64
	}
	if json.Unmarshal(text, &l) != nil || l.Offset == nil {
		return ""
	}
	return l.Topic
}

// IsBlank reports whether a line is blank, as the last line of a file may be.
func IsBlank(line []byte) bool { return len(bytes.Trim(line, " \t\r")) == 0 }

// ParseRecord parses a record in JSON. A misspelt or missing field is an error, so that no data is lost silently.
func ParseRecord(text []byte) (trunkline.Message, error) {
	r, err := recordjson.Decode(text, time.Time{}.UnixMilli())
	if err != nil {
		return trunkline.Message{}, err
	}
	m := trunkline.Message{Key: r.Key, Value: r.Value, Timestamp: timestamp.Milli(r.Timestamp).Time()}
	for _, h := range r.Headers {
		m.Headers = append(m.Headers, trunkline.Header{Name: string(h.Key), Value: h.Value})
	}
	return m, nil
}
