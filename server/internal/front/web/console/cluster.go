package console

import (
	"fmt"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func running(c answer.Cluster) (n int) {
	for _, b := range c.Brokers {
		if b.State == answer.StateRunning {
			n++
		}
	}
	return n
}

type brokerRow struct {
	answer.ClusterBroker
	IsController bool
	Disk         answer.BrokerActivity
	Used         int64 // bytes of the disk
}

// trouble is a partition that needs attention.
type trouble struct {
	Topic          string
	Partition      partition.ID
	State, Details string
}

func (v *visit) brokers() *errcode.Error {
	cluster, err := ask(v, request.ClusterInfo{})
	if err != nil {
		return err
	}
	activity, err := v.client.Monitor().Activity(v.r.Context())
	var rows []brokerRow
	for _, b := range cluster.Brokers {
		row := brokerRow{ClusterBroker: b, IsController: cluster.Level > 0 && cluster.Controller != nil && *cluster.Controller == b.ID}
		if i := slices.IndexFunc(activity.Brokers, func(a answer.BrokerActivity) bool { return a.ID == b.ID }); i >= 0 {
			row.Disk = activity.Brokers[i]
			row.Used = row.Disk.DiskSize - row.Disk.DiskFree
		}
		rows = append(rows, row)
	}
	return v.show(data{
		"Cluster": cluster, "Running": running(cluster), "Brokers": rows, "ActivityErr": err,
		"List": paginate(v.r.Form, troubles(cluster, activity.Replicas), nil, nil),
	})
}

func troubles(c answer.Cluster, lags []answer.ReplicaLag) (all []trouble) {
	for _, p := range c.Offline {
		all = append(all, trouble{p.Topic, p.Partition, "offline", p.Reason})
	}
	for _, p := range c.Damaged {
		all = append(all, trouble{p.Topic, p.Partition, "damaged", fmt.Sprintf("At broker %d, from offset %d on.", p.Broker, p.Offset)})
	}
	for _, p := range c.UnderReplicated {
		t := trouble{p.Topic, p.Partition, "under-replicated", fmt.Sprintf("%d of %d replicas are in sync.", len(p.Running), len(p.Replicas))}
		if len(p.Running) < p.MinInSync {
			t.State = "refuses records"
		}
		for _, l := range lags {
			if partition.ID(l.Partition) == p.Partition && l.Topic == p.Topic {
				t.Details += fmt.Sprintf(" Broker %d lacks %s%s.", l.Broker, lagBound(c, l.Broker), plural(l.Lag, "record"))
			}
		}
		all = append(all, t)
	}
	return all
}

// lagBound qualifies the lag of a broker that is not running, because a new leader does not know where its log ends.
func lagBound(c answer.Cluster, id int32) string {
	if slices.ContainsFunc(c.Brokers, func(b answer.ClusterBroker) bool { return int32(b.ID) == id && b.State == answer.StateRunning }) {
		return ""
	}
	return "at least "
}

func (v *visit) moves() *errcode.Error {
	moves, err := ask(v, request.Move{Action: request.ListMoves, Broker: request.AnyBroker})
	if err != nil {
		return err
	}
	return v.show(data{"Moves": moves, "Left": float64(moves.Seconds), "List": paginate(v.r.Form, moves.Moves, nil, nil)})
}

func (v *visit) plugins() *errcode.Error {
	cluster, err := ask(v, request.ClusterInfo{})
	if err != nil {
		return err
	}
	all := make([]data, len(cluster.Brokers))
	var asks sync.WaitGroup
	for i, b := range cluster.Brokers {
		asks.Go(func() {
			found, err := ask(v, request.ListPlugins{Broker: b.ID})
			all[i] = data{"ID": b.ID, "Plugins": found.Plugins, "Err": err}
		})
	}
	asks.Wait()
	return v.show(data{"Brokers": all})
}

func (v *visit) bridges() *errcode.Error {
	all, err := ask(v, request.ListBridges{})
	if err != nil {
		return err
	}
	return v.show(data{"Bridges": all.Bridges})
}

func (v *visit) mirrors() *errcode.Error {
	all, err := ask(v, request.ListMirrors{})
	if err != nil {
		return err
	}
	return v.show(data{"Mirrors": all.Mirrors})
}

func (v *visit) connections() *errcode.Error {
	all, err := ask(v, request.ListClients{})
	if err != nil {
		return err
	}
	text := func(c answer.Connection) string { return c.Address + " " + c.Name + " " + c.User + " " + c.Identity }
	l := paginate(v.r.Form, all.Connections, text, orders[answer.Connection]{
		"pending": func(c answer.Connection) float64 { return float64(c.PendingBytes) },
		"in":      func(c answer.Connection) float64 { return float64(c.BytesIn) },
		"out":     func(c answer.Connection) float64 { return float64(c.BytesOut) },
	})
	return v.show(data{"List": l, "Unanswered": all.Unanswered})
}
