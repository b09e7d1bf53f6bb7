package command

import (
	"encoding/json"
	"runtime"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// AppendInfo encodes INFO. It sets the fields that are the same for all servers.
func AppendInfo(dst []byte, info answer.Info) []byte {
	info.Version = answer.NATSLevel
	info.Proto = 1
	info.Go = runtime.Version()
	info.Headers = true
	info.Trunkline.Protocol = answer.Protocol
	text, _ := json.Marshal(info) // cannot fail for fields of these types
	return line.AppendEnd(append(append(dst, "INFO "...), text...))
}
