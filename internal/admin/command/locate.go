package command

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// ParseLocate parses LOCATE, whose payload has <length>:<key> for each key.
func ParseLocate(cmd *line.Command) (request.Locate, *errcode.Error) {
	r := request.Locate{Topic: cmd.Args[0], Keys: partition.Keys{Blob: make([]byte, 0, len(cmd.Payload))}}
	for rest := cmd.Payload; len(rest) > 0; {
		digits, after, found := bytes.Cut(rest, []byte(":"))
		n, err := strconv.ParseUint(string(digits), 10, 31)
		if !found || err != nil || int(n) > len(after) {
			return r, errcode.New(errcode.BadArgs, fmt.Sprintf("key %d of LOCATE is not <length>:<key>", r.Keys.Len()+1), "write the keys as in 5:alice3:bob")
		}
		r.Keys.Append(after[:n])
		rest = after[n:]
	}
	return r, nil
}
