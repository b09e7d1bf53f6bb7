package combined

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// chain is a second stream, whose source is the stream that collects a topic.
type chain struct {
	name        string
	messagesMax int // 0: no limit
	isFiltered  bool
	isTiered    bool
}

var chains = []*chain{
	{name: "second source"},
	{name: "source with a filter", isFiltered: true},
	{name: "source into a stream with limits", messagesMax: 4},
	{name: "source into a tiered stream", isTiered: true},
}

// chainOf returns nil for some topics, because each stream makes a scenario more costly.
func (p *plan) chainOf(t *topic) *chain {
	i := int(p.variant >> 16 % uint64(len(chains)+1))
	if i == len(chains) || chains[i].isTiered && !p.hasTiers() || !t.has(withSource) {
		return nil
	}
	return chains[i]
}

func (t *topic) chainName() string { return "next_" + t.firstName }

// chainFilter selects the records with the first key. Without subjects, it selects those of the topic's first name.
func (t *topic) chainFilter() string {
	if t.kind.subjects {
		return storedPrefix + t.prefix + keys[0]
	}
	return storedPrefix + t.firstName
}

func createChain(c *call) error {
	t := c.topic
	options := c.chainOf(t)
	source := object{"name": t.collectorName()}
	if options.isFiltered {
		source["filter_subject"] = t.chainFilter()
	}
	config := object{"name": t.chainName(), "sources": []object{source}, "max_msgs": cmp.Or(options.messagesMax, -1), "max_msg_size": cmp.Or(t.sizeLimit, -1)}
	if err := c.api("STREAM.CREATE."+t.chainName(), config, nil); err != nil || !options.isTiered {
		return err
	}
	return c.command("TOPIC ALTER %s %s", t.chainName(), tierSettings)
}

// checkChain compares the second stream with the first, which must not grow meanwhile.
func checkChain(c *call) error {
	t := c.topic
	options := c.chainOf(t)
	source, err := c.awaitSource(t.chainName())
	if err != nil {
		return err
	}
	stored, err := c.get(t.chainName())
	if err != nil {
		return err
	}
	origin, err := c.get(t.collectorName())
	if err != nil {
		return err
	}
	want := model.IDs(filter(origin, func(r model.Record) bool { return !options.isFiltered || r.Subject == t.chainFilter() }))
	if options.messagesMax > 0 {
		want = want[max(0, len(want)-options.messagesMax):]
	}
	got := model.IDs(stored)
	if source.Rewinds > 0 && options.messagesMax > 0 { // records that the origin has lost may have displaced others
		return nil
	}
	isComplete := !slices.ContainsFunc(want, func(id int) bool { return !slices.Contains(got, id) })
	if !isComplete && options.messagesMax == 0 {
		c.misreportf(t, "the second stream has the records %v instead of %v, and its source reports %+v", got, want, source)
	}
	if !isComplete || source.Rewinds == 0 && !slices.Equal(got, want) {
		return fmt.Errorf("the stream has the records %v instead of %v, and its source reports %+v", got, want, source)
	}
	if len(got) > 0 {
		c.count(options.name)
	}
	return nil
}
