package command

import (
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func (c subcommand) parseTopic() (request.Admin, *errcode.Error) {
	switch c.word {
	case "CREATE":
		if len(c.args) == 0 {
			return nil, errcode.New(errcode.BadArgs, "TOPIC CREATE names no topic", "use TOPIC CREATE <name> [partitions=N]")
		}
		return request.ParseCreateTopic(c.args[0], c.args[1:])
	case "LIST":
		return request.ListTopics{}, c.noArgs()
	case "INFO":
		name, err := c.name()
		return request.TopicInfo{Name: name}, err
	case "GROUPS":
		name, err := c.name()
		return request.TopicGroups{Name: name}, err
	case "ALTER":
		if len(c.args) < 2 {
			return nil, c.miscounted("<name> key=value…")
		}
		return request.ParseAlterTopic(c.args[0], c.args[1:])
	case "TRIM":
		const usage = "<topic>/<partition>@<position>"
		if len(c.args) != 1 {
			return nil, c.miscounted(usage)
		}
		to, err := request.ReadAddress([]byte(c.args[0]), false)
		if err == nil && (to.Partition == partition.None || to.Position.Kind == address.None) {
			err = errcode.New(errcode.BadAddress, "TOPIC TRIM names no partition or no position", "use TOPIC TRIM "+usage)
		}
		return request.TrimTopic{To: to}, err
	case "COMPACT":
		name, err := c.name()
		return request.CompactTopic{Name: name}, err
	case "DELETE":
		name, err := c.name()
		return request.DeleteTopic{Name: name}, err
	}
	return nil, c.unknown()
}
