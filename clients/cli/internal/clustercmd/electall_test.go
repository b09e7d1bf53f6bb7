package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// outage is a cluster whose groups have one partition, and whose topic orders has more than the server lists.
type outage struct {
	online  map[string]bool
	refusal error // for the last partition
	isStuck bool  // the last partition stays offline after its election
}

const lastPartition = listedMax + 100

func (o *outage) ClusterInfo(ctx context.Context) (*trunkline.Cluster, error) {
	info := new(trunkline.Cluster)
	if !o.online[GroupsTopic+"/0"] {
		info.Offline = append(info.Offline, trunkline.OfflinePartition{Topic: GroupsTopic})
	}
	orders, err := o.TopicInfo(ctx, "orders")
	for _, p := range orders.Partitions {
		if p.Error != "" && len(info.Offline) < listedMax {
			info.Offline = append(info.Offline, trunkline.OfflinePartition{Topic: "orders", Partition: p.Partition})
		}
	}
	return info, err
}

func (o *outage) Topics(context.Context) ([]trunkline.Topic, error) {
	return []trunkline.Topic{{Name: "orders"}}, nil
}

func (o *outage) TopicInfo(_ context.Context, name string) (*trunkline.Topic, error) {
	topic := &trunkline.Topic{Name: name}
	for id := range trunkline.PartitionID(lastPartition + 1) {
		p := trunkline.Partition{Partition: id, Leader: 1}
		if !o.online[fmt.Sprint(name, "/", id)] {
			p.Error = errcode.StorageUnavailable
		}
		topic.Partitions = append(topic.Partitions, p)
	}
	return topic, nil
}

func (o *outage) ElectUnclean(_ context.Context, topic string, id trunkline.PartitionID, dryRun bool) (*trunkline.Election, error) {
	if id == lastPartition && o.refusal != nil {
		o.online[fmt.Sprint(topic, "/", id)] = errors.Is(o.refusal, trunkline.ErrOutcomeUnknown)
		return nil, o.refusal
	}
	o.online[fmt.Sprint(topic, "/", id)] = !dryRun && (id != lastPartition || !o.isStuck)
	return &trunkline.Election{Topic: topic, Partition: id, DryRun: dryRun, Leader: 1}, nil
}

func TestElectAllCoversMoreThanTheServerListsAndFailsIfOneStaysOffline(t *testing.T) {
	refusal := &trunkline.ServerError{Code: errcode.StorageUnavailable}
	for name, c := range map[string]struct {
		outage
		dryRun, fails bool
		want          string
	}{
		"preview":               {outage{}, true, false, "would have a new leader: 1102"},
		"election":              {outage{}, false, false, "that have a new leader: 1102"},
		"refused preview":       {outage{refusal: refusal}, true, true, "orders/1100 would stay offline"},
		"refused election":      {outage{refusal: refusal}, false, true, "orders/1100 stays offline"},
		"leader that fails":     {outage{isStuck: true}, false, true, "orders/1100 stays offline"},
		"unknown outcome":       {outage{refusal: &trunkline.ServerError{Code: errcode.Timeout}}, false, true, "that have a new leader: 1101"},
		"end of the connection": {outage{refusal: errors.New("closed")}, false, true, "that have a new leader: 1101"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			c.online = make(map[string]bool)
			sh := shell.New(shell.Streams{Stdout: &out})
			err := (&commands{Shell: sh}).electAll(t.Context(), &c.outage, c.dryRun)
			_ = sh.Out.Flush() // a strings.Builder does not fail
			if got := out.String(); (err != nil) != c.fails || !strings.Contains(got, c.want) || !strings.Contains(got, GroupsTopic+"/0") {
				t.Errorf("%s: %v, after %s", name, err, got[max(len(got)-300, 0):])
			}
		})
	}
}
