package doctor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// BridgeGroupPrefix begins the names of the groups in which bridges store how far they have exported.
const BridgeGroupPrefix = "bridge-"

// bridges looks for bridges that wait or lose messages.
func (d *Report) bridges(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	list, err := ask(ctx, d.source, request.ListBridges{})
	if d.isForbidden("bridges", err) {
		return
	}
	if err != nil {
		d.Fail("bridges", fixRetry, "list bridges: %v", err)
		return
	}
	count, found, unreached := ExamineBridges(ctx, d.source, d.network, list.Bridges, d.members)
	for _, f := range found {
		d.Warn("bridges", f.Fix, "%s", f.What)
	}
	d.noteUnreached("bridges", "the bridges", unreached)
	if count > 0 && len(found) == 0 && len(unreached) == 0 {
		d.OK("bridges", "%d", count)
	}
}

// ExamineBridges returns the number of bridges and their problems. own are the bridges of the source. A bridge may run on
// any broker, so the others are asked too. Without a network, the check of the cluster reports their stalled bridges.
// unreached has an error for each running broker that has not answered.
func ExamineBridges(ctx context.Context, source Source, network Network, own []answer.Bridge,
	brokers []answer.ClusterBroker) (count int, _ []Fault, unreached []error) {
	letters := map[string]*Fault{} // by topic; nil: it has no records
	examineLetters := func(bridges []answer.Bridge) {
		for _, b := range bridges {
			if _, ok := letters[b.DeadLetter]; !ok && b.DeadLetter != "" {
				letters[b.DeadLetter] = deadLetters(ctx, source, &b)
			}
		}
	}
	examineLetters(own) // first, because a hanging broker uses up the time
	var all []Fault
	names := map[string]bool{}
	lists, unreached := surveyBridges(ctx, network, own, brokers)
	for _, list := range lists {
		examineLetters(list.bridges)
		for _, b := range list.bridges {
			names[b.Name] = true
			all = append(all, examineFlows(b.Name+list.suffix, &b)...)
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(letters)) {
		if f := letters[topic]; f != nil {
			all = append(all, *f)
		}
	}
	return len(names), all, unreached
}

// bridgeList has the bridges of one broker.
type bridgeList struct {
	suffix  string // names the broker after a bridge's name
	bridges []answer.Bridge
}

// surveyBridges returns a list for each running broker. It is empty if the broker cannot be reached.
func surveyBridges(ctx context.Context, network Network, own []answer.Bridge, brokers []answer.ClusterBroker) (_ []bridgeList, unreached []error) {
	brokers = slices.DeleteFunc(slices.Clone(brokers), func(b answer.ClusterBroker) bool { return b.State != answer.StateRunning })
	if network == nil || len(brokers) < 2 {
		return []bridgeList{{bridges: own}}, nil
	}
	lists := make([]bridgeList, len(brokers))
	failures := make([]error, len(brokers))
	var calls sync.WaitGroup
	for i, b := range brokers {
		lists[i].suffix = fmt.Sprintf(" on broker %d", b.ID)
		if network.IsSource(b.ID) {
			lists[i].bridges = own
			continue
		}
		calls.Go(func() {
			broker := network.At(net.JoinHostPort(b.Host, strconv.Itoa(b.Port)))
			if list, err := ask(ctx, broker, request.ListBridges{}); err == nil {
				lists[i].bridges = list.Bridges
			} else {
				failures[i] = err
			}
		})
	}
	calls.Wait()
	return lists, unreachedOf(brokers, failures)
}

func examineFlows(name string, b *answer.Bridge) []Fault {
	if len(b.Flows) == 0 && b.Error != "" {
		return []Fault{{false, name + " does not run: " + b.Error, "the server's log has details"}}
	}
	var all []Fault
	for _, f := range b.Flows {
		what := fmt.Sprintf("%s %s → %s", f.Direction, f.From, f.To)
		if f.State == "waiting" {
			all = append(all, Fault{false, name + " waits, " + what + ": " + f.LastError,
				"it retries until the cause is removed; check the NATS server, the topic and the bridge's configuration"})
		}
		if f.Dropped > 0 {
			all = append(all, Fault{false,
				fmt.Sprintf("%s has lost %s messages, %s: %s", name, humanize.Comma(f.Dropped), what, cmp.Or(f.LastError, "they did not fit in memory")),
				"import from a stream that keeps its messages, at least until the next backup"})
		}
	}
	return all
}

// deadLetters reports the records in a bridge's topic for dead letters. Unlike the counters, they outlast a restart.
func deadLetters(ctx context.Context, source Source, b *answer.Bridge) *Fault {
	t, err := ask(ctx, source, request.TopicInfo{Name: b.DeadLetter})
	if err != nil || len(t.Partitions) == 0 { // it does not exist, or the check of topics reports it
		return nil
	}
	p := t.Partitions[0] // bridges write only to this one
	if p.Extent == nil || p.HighWatermark == p.Start {
		return nil
	}
	return &Fault{false, fmt.Sprintf("%s has given up on messages that it cannot copy; dead letters in %s: %s",
		b.Name, t.Name, humanize.Comma(int64(p.HighWatermark-p.Start))),
		fmt.Sprintf("trunkline sub %s@earliest --exit --json shows them with the cause", errcode.Quote(t.Name))}
}
