package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// destination is what pub has learnt about its topic before the first record.
type destination struct {
	shell     *shell.Shell
	client    *trunkline.Client
	topic     string
	isMissing bool // the topic did not exist when it was last described
	keys      keySearch
}

func newDestination(ctx context.Context, sh *shell.Shell, c *trunkline.Client, to address.Address) *destination {
	d := &destination{shell: sh, client: c, topic: string(to.Topic), keys: keySearch{client: c, to: to}}
	if address.ValidTopic(d.topic) != nil {
		return d
	}
	t, err := d.describe(ctx)
	d.isMissing = errors.Is(err, trunkline.ErrNotFound)
	switch {
	case d.isMissing, to.Partition != partition.None:
	case err != nil:
		d.keys.failure = err
	case len(t.Partitions) > 1 && strings.Contains(fmt.Sprint(t.Settings["cleanup"]), "compact"):
		for id := range t.Partitions {
			d.keys.from = append(d.keys.from, fmt.Sprintf("%s/%d@earliest", d.topic, id))
		}
	}
	return d
}

func (d *destination) describe(ctx context.Context) (*trunkline.Topic, error) {
	ctx, cancel := context.WithTimeout(ctx, shell.ConnectPatience)
	defer cancel()
	all, err := d.client.Metadata(ctx, d.topic)
	if err != nil {
		return nil, err
	}
	t := &all.Topics[0]
	if t.Error != "" {
		return nil, &trunkline.ServerError{Code: errcode.Code(t.Error), Text: "topic " + d.topic + " cannot be described"}
	}
	return t, nil
}

// noteCreation reports a topic that the publishes have created, because its name may be mistyped.
func (d *destination) noteCreation(ctx context.Context) {
	if !d.isMissing {
		return
	}
	if _, err := d.describe(ctx); err == nil {
		d.isMissing = false
		d.shell.Note("trunkline: created the topic %s", d.topic)
	}
}

// WatchCreation is for other commands that publish. The function that it returns reports a topic that was created in between.
func WatchCreation(ctx context.Context, sh *shell.Shell, c *trunkline.Client, to address.Address) func() {
	d := newDestination(ctx, sh, c, to)
	return func() { d.noteCreation(ctx) }
}
