// Package remote lets the checks of package doctor reach a server through the Go client.
package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Broker is the broker to which a client is connected. It implements doctor.Source and doctor.Network.
type Broker struct{ Client *trunkline.Client }

// Ask implements doctor.Source.
func (b Broker) Ask(ctx context.Context, r request.Admin) (any, error) {
	result, err := send(ctx, b.Client, r)
	if refusal, ok := errors.AsType[*trunkline.ServerError](err); ok {
		return nil, errcode.New(refusal.Code, refusal.What(), refusal.Hint())
	}
	if cause := errors.Unwrap(err); cause != nil && strings.HasSuffix(err.Error(), cause.Error()) {
		return nil, cause // without the name of the request, which the check adds
	}
	return result, err
}

func send(ctx context.Context, c *trunkline.Client, r request.Admin) (any, error) {
	switch r := r.(type) {
	case request.ClusterInfo:
		return c.ClusterInfo(ctx)
	case request.ListPlugins:
		if r.Broker == request.AnyBroker {
			plugins, err := c.Plugins(ctx)
			return answer.Plugins{Plugins: plugins}, err
		}
		plugins, err := c.PluginsAt(ctx, r.Broker)
		return answer.Plugins{Plugins: plugins}, err
	case request.ListBridges:
		bridges, err := c.Bridges(ctx)
		return answer.Bridges{Bridges: bridges}, err
	case request.ListMirrors:
		mirrors, err := c.Mirrors(ctx)
		return answer.Mirrors{Mirrors: mirrors}, err
	case request.CheckProviders:
		return c.CheckProviders(ctx)
	case request.ListOwned:
		text, err := c.Command(ctx, "USER OWNED", nil)
		return json.RawMessage(text), err
	case request.CheckSchemas:
		return c.CheckSchemaRegistry(ctx)
	case request.ListTopics:
		topics, err := c.Topics(ctx)
		return map[string]any{"topics": topics}, err
	case request.TopicInfo:
		return c.TopicInfo(ctx, r.Name)
	case request.ListGroups:
		groups, err := c.Groups(ctx)
		return answer.Groups{Groups: groups}, err
	case request.GroupInfo:
		return c.GroupInfo(ctx, r.Name)
	case request.GroupLag:
		return c.GroupLag(ctx, r.Name)
	case request.ListTransactions:
		all, err := c.Transactions(ctx, r.All)
		return answer.Transactions{Transactions: all}, err
	case request.TransactionInfo:
		return c.TransactionInfo(ctx, r.Name, int64(r.Serial))
	case request.Redrive:
		return c.RedriveGroup(ctx, r.Name, r.DryRun)
	}
	panic(fmt.Sprintf("request %T has no method of the client", r))
}

// IsSource implements doctor.Network.
func (b Broker) IsSource(id int32) bool {
	return strconv.Itoa(int(id)) == string(b.Client.Info().Trunkline.Broker)
}

// At implements doctor.Network.
func (b Broker) At(address string) doctor.Source {
	return otherBroker{address: address, login: trunkline.WithLoginOf(b.Client)}
}

// otherBroker opens a connection for each request.
type otherBroker struct {
	address string
	login   trunkline.Option
}

func (o otherBroker) Ask(ctx context.Context, r request.Admin) (any, error) {
	c, err := trunkline.Dial(ctx, o.address, o.login, trunkline.WithName("trunkline-cli"), trunkline.WithoutRetry())
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return Broker{Client: c}.Ask(ctx, r)
}
