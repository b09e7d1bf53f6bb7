package bridgecmd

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

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Finding is a problem of a bridge.
type Finding struct{ What, Fix string }

// Examine returns the number of bridges and their problems, for trunkline doctor. own are the bridges of the broker to
// which c is connected. Examine asks the other running brokers, because a bridge may run on any of them.
func Examine(ctx context.Context, c *trunkline.Client, own []trunkline.Bridge, brokers []trunkline.ClusterBroker) (int, []Finding) {
	brokers = slices.DeleteFunc(slices.Clone(brokers), func(b trunkline.ClusterBroker) bool { return b.State != "running" })
	lists, places := [][]trunkline.Bridge{own}, []string{""}
	if len(brokers) > 1 {
		lists, places = make([][]trunkline.Bridge, len(brokers)), make([]string, len(brokers))
	} else {
		brokers = nil
	}
	letters := map[string]*Finding{} // by topic; nil: it has no records
	examineLetters := func(bridges []trunkline.Bridge) {
		for _, b := range bridges {
			if _, ok := letters[b.DeadLetter]; !ok && b.DeadLetter != "" {
				letters[b.DeadLetter] = deadLetters(ctx, c, &b)
			}
		}
	}
	examineLetters(own) // first, because a hanging broker uses up the time
	var tasks sync.WaitGroup
	for i, b := range brokers {
		places[i] = fmt.Sprintf(" on broker %d", b.ID)
		if lists[i] = own; strconv.Itoa(int(b.ID)) != string(c.Info().Trunkline.Broker) {
			tasks.Go(func() { lists[i] = bridgesOf(ctx, c, &b) })
		}
	}
	tasks.Wait()
	var all []Finding
	names := map[string]bool{}
	for i, bridges := range lists {
		examineLetters(bridges)
		for _, b := range bridges {
			names[b.Name] = true
			all = append(all, examineFlows(b.Name+places[i], &b)...)
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(letters)) {
		if f := letters[topic]; f != nil {
			all = append(all, *f)
		}
	}
	return len(names), all
}

// bridgesOf returns the bridges of a broker, or none if it cannot be reached. The check of the cluster reports that.
func bridgesOf(ctx context.Context, first *trunkline.Client, b *trunkline.ClusterBroker) []trunkline.Bridge {
	c, err := trunkline.Dial(ctx, net.JoinHostPort(b.Host, strconv.Itoa(b.Port)), trunkline.WithLoginOf(first), trunkline.WithName("trunkline-cli"), trunkline.WithoutRetry())
	if err != nil {
		return nil
	}
	defer c.Close()
	bridges, _ := c.Bridges(ctx) // nil after an error
	return bridges
}

func examineFlows(name string, b *trunkline.Bridge) []Finding {
	if len(b.Flows) == 0 && b.Error != "" {
		return []Finding{{name + " does not run: " + b.Error, "the server's log says more"}}
	}
	var all []Finding
	for _, f := range b.Flows {
		what := fmt.Sprintf("%s %s → %s", f.Direction, f.From, f.To)
		if f.State == "waiting" {
			all = append(all, Finding{name + " waits, " + what + ": " + f.LastError,
				"it retries until the cause is removed; look at the NATS server, the topic and the bridge's configuration"})
		}
		if f.Dropped > 0 {
			all = append(all, Finding{fmt.Sprintf("%s has lost %s messages, %s: %s", name, humanize.Comma(f.Dropped), what, cmp.Or(f.LastError, "they did not fit in memory")),
				"import from a stream that keeps its messages, at least until the next backup"})
		}
	}
	return all
}

// deadLetters reports the records in a bridge's topic for dead letters. Unlike the counters, they outlast a restart.
func deadLetters(ctx context.Context, c *trunkline.Client, b *trunkline.Bridge) *Finding {
	t, err := c.TopicInfo(ctx, b.DeadLetter)
	if err != nil || len(t.Partitions) == 0 { // it does not exist, or the check of topics reports it
		return nil
	}
	p := t.Partitions[0] // bridges write only to this one
	if p.Log == nil || p.HighWatermark == p.Start {
		return nil
	}
	return &Finding{fmt.Sprintf("%s has given up messages that it cannot copy; dead letters in %s: %s", b.Name, t.Name, humanize.Comma(int64(p.HighWatermark-p.Start))),
		fmt.Sprintf("trunkline sub %s@earliest --exit --json shows them with the cause", t.Name)}
}
