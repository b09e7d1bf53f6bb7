package setting

import "testing"

func TestMessageLimitOfAStreamFollowsAHigherDefault(t *testing.T) {
	const unlimited = `{"config":{"retention":"limits","max_msg_size":-1}}`
	for name, row := range map[string]struct {
		stream, preset string
		stored, want   int
	}{
		"topic":          {"", "8MiB", 1 << 20, 1 << 20},
		"stream":         {unlimited, "8MiB", 1 << 20, 8 << 20},
		"lower default":  {unlimited, "1KiB", 1 << 20, 1 << 20},
		"altered stream": {unlimited, "8MiB", 500, 500},
		"max_msg_size":   {`{"config":{"retention":"limits","max_msg_size":1048576}}`, "8MiB", 1 << 20, 1 << 20},
	} {
		topic := Topic{MessageBytes: row.stored, Stream: ParseStream([]byte(row.stream))}
		if got := topic.MessageLimit(Preset{"message.bytes": row.preset}.MessageBytes()); got != row.want {
			t.Errorf("%s: got %d, want %d", name, got, row.want)
		}
	}
}
