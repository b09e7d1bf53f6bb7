package address

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Election holds the arguments of CLUSTER ELECT.
type Election struct {
	Topic     string // may be an internal one
	Partition partition.ID
	DryRun    bool
	Force     bool // running brokers that do not describe their replicas are ignored
}

// CutPartition splits <topic>/<partition>. It does not check the name of the topic.
func CutPartition(text string) (topic string, id partition.ID, ok bool) {
	topic, number, _ := strings.Cut(text, "/")
	n, err := strconv.ParseUint(number, 10, 31)
	return topic, partition.ID(n), topic != "" && err == nil
}

// ParseElection parses the arguments after CLUSTER ELECT.
func ParseElection(args []string) (e Election, _ *errcode.Error) {
	const usage = "use CLUSTER ELECT <topic>/<partition> unclean=true [dry_run=true] [force=true]"
	if len(args) == 0 {
		return e, errcode.New(errcode.BadArgs, "CLUSTER ELECT names no partition", usage)
	}
	var ok, unclean bool
	if e.Topic, e.Partition, ok = CutPartition(args[0]); !ok {
		return e, errcode.New(errcode.BadAddress, fmt.Sprintf("%.64q is not a partition", args[0]), usage)
	}
	for _, arg := range args[1:] {
		switch arg {
		case "unclean=true":
			unclean = true
		case "dry_run=true":
			e.DryRun = true
		case "force=true":
			e.Force = true
		default:
			return e, errcode.New(errcode.BadArgs, fmt.Sprintf("%.64q is not known", arg), usage)
		}
	}
	if !unclean {
		return e, errcode.New(errcode.BadArgs, "this election can lose acknowledged records", "add unclean=true to accept that")
	}
	return e, nil
}

// SingleReplica returns the error for a partition that has no other replica to elect.
func (e Election) SingleReplica() *errcode.Error {
	return errcode.New(errcode.BadArgs, fmt.Sprintf("%s/%d has only one replica", e.Topic, e.Partition), "no other broker can lead it")
}
