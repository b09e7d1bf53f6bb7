package program

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// clientOrders have the value by which --sort orders, the largest first.
var clientOrders = map[string]func(c *trunkline.Connection) float64{
	"broker":  func(*trunkline.Connection) float64 { return 0 }, // the server's order
	"in":      func(c *trunkline.Connection) float64 { return float64(c.BytesIn) },
	"out":     func(c *trunkline.Connection) float64 { return float64(c.BytesOut) },
	"pending": func(c *trunkline.Connection) float64 { return float64(c.PendingBytes) },
	"idle":    func(c *trunkline.Connection) float64 { return c.IdleSeconds },
}

func (a *app) clientCommand() *cobra.Command {
	var order string
	orders := slices.Sorted(maps.Keys(clientOrders))
	ls := &cobra.Command{
		Use: "ls [TEXT] [--sort KEY]", Short: "List the connections of all brokers",
		Args: shell.ArgCount(0, 1), SuggestFor: []string{"list"}, DisableFlagsInUseLine: true,
		Long: "List the connections of all brokers, or those whose address, user, identity or name contains TEXT. IN and OUT count\n" +
			"bytes from and to the client, and PENDING counts bytes queued for the client. You need the describe permission on\n" +
			"the cluster.",
		Example: "  trunkline client ls\n  trunkline client ls 10.0.3. --sort pending",
	}
	ls.Flags().StringVar(&order, "sort", "broker", "order by `KEY`: "+strings.Join(orders, ", "))
	_ = ls.RegisterFlagCompletionFunc("sort", cobra.FixedCompletions(orders, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	ls.PreRunE = func(*cobra.Command, []string) error {
		if clientOrders[order] == nil {
			return shell.Usage("--sort %q is none of %s", order, strings.Join(orders, ", "))
		}
		return nil
	}
	ls.RunE = a.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		all, err := c.Connections(ctx)
		if err != nil {
			return err
		}
		all.Connections = slices.DeleteFunc(all.Connections, func(one trunkline.Connection) bool {
			return !strings.Contains(one.Address+"\n"+one.User+"\n"+one.Identity+"\n"+one.Name, strings.Join(args, ""))
		})
		value := clientOrders[order]
		slices.SortStableFunc(all.Connections, func(x, y trunkline.Connection) int { return cmp.Compare(value(&y), value(&x)) })
		return a.printClients(all)
	})
	cmd := shell.Parent("client", "Show the connected clients")
	cmd.AddCommand(ls)
	return cmd
}

func (a *app) printClients(all *trunkline.Connections) error {
	for _, broker := range all.Unanswered {
		a.shell.Note("trunkline: warning: the clients of broker %d are missing: it is down or slow", broker)
	}
	if a.shell.JSON {
		return a.shell.PrintJSON(all)
	}
	converted := make([]answer.Connection, len(all.Connections))
	for i, c := range all.Connections {
		converted[i] = answer.Connection{
			Broker: c.Broker, Address: c.Address, User: c.User, Identity: c.Identity, Protocol: c.Protocol, Name: c.Name, Lang: c.Lang, Version: c.Version,
			Start: c.Start, IdleSeconds: c.IdleSeconds, Subscriptions: c.Subscriptions, PendingBytes: int(c.PendingBytes),
			BytesIn: c.BytesIn, BytesOut: c.BytesOut,
		}
	}
	a.shell.Printer().Clients(converted, time.Now())
	return nil
}
