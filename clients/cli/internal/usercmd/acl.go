package usercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
)

// RulesHelp explains the arguments of trunkline acl.
const RulesHelp = "Actions: produce, consume, describe, create, alter, delete, backup. Kafka ACLs have actions such as kafka:read.\n" +
	"The action backup applies only to cluster. It allows reading all records and credential verifiers, and no changes.\n" +
	"Resources: topic:NAME, topic:PATTERN with * or >, group:NAME, transaction:ID, cluster. A > at the end matches any\n" +
	"suffix, as in topic:shop->, group:> and transaction:billing->. Quote * and > for the shell.\n" +
	"Deny rules take precedence, and anything that no rule allows is denied. Administrators need no rules.\n" +
	"The rules of the user '*' apply to all other users, including users that you add later."

// ACLCommands returns the commands of trunkline acl.
func ACLCommands(sh *shell.Shell) []*cobra.Command {
	s := &commands{sh}
	add := s.ruleCommand("add", "added", (*trunkline.Client).AddRule)
	add.Short, add.SuggestFor = "Allow or deny actions of a user", []string{"allow", "deny", "grant"}
	add.Example = "  trunkline acl add shop produce topic:orders\n  trunkline acl add billing consume 'topic:orders.>'\n" +
		"  trunkline acl add billing consume group:billing\n  trunkline acl add billing consume topic:orders.secret --deny\n" +
		"  trunkline acl add nightly backup cluster"
	rm := s.ruleCommand("rm", "deleted", (*trunkline.Client).DeleteRule)
	rm.Short, rm.SuggestFor = "Delete rules of a user", []string{"delete", "remove", "revoke"}
	rm.Example = "  trunkline acl rm shop produce topic:orders\n  trunkline acl rm billing consume topic:orders.secret --deny"
	return []*cobra.Command{add, rm, {
		Use: "ls [USER]", Short: "List the rules of a user, or of all users", Args: shell.ArgCount(0, 1), RunE: s.Connected(s.listRules),
		Example: "  trunkline acl ls\n  trunkline acl ls shop", SuggestFor: []string{"list", "show"}, ValidArgsFunction: s.completeUser,
	}, {
		Use: "test USER ACTION RESOURCE", Short: "Show whether a user may do something, and the deciding rule",
		Args: shell.ArgCount(3, 3), RunE: s.Connected(s.test),
		Long:    "Show whether a user may do something, and the deciding rule. Exit code 0: allowed. Exit code 10: denied.\n\n" + RulesHelp,
		Example: "  trunkline acl test shop produce topic:orders", SuggestFor: []string{"check"}, ValidArgsFunction: s.completeRule,
	}}
}

func (s *commands) ruleCommand(name, done string, change func(*trunkline.Client, context.Context, trunkline.Rule) error) *cobra.Command {
	cmd := &cobra.Command{
		Use: name + " USER ACTION[,ACTION…] RESOURCE [--deny]", Args: shell.ArgCount(3, 3), DisableFlagsInUseLine: true, ValidArgsFunction: s.completeRule,
		Long: "Change the rules of a user. The change also applies to open connections.\n\n" + RulesHelp,
	}
	deny := cmd.Flags().Bool("deny", false, "deny the actions instead of allowing them")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if strings.HasSuffix(args[2], ".") || strings.HasSuffix(args[2], ":") {
			return shell.Usage("%s is not complete; if it ends with >, quote it, as in '%[1]s>'", args[2])
		}
		return nil
	}
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		r := trunkline.Rule{User: args[0], Action: args[1], Resource: args[2], Deny: *deny}
		if err := change(c, ctx, r); err != nil {
			return err
		}
		if pattern, ok := strings.CutPrefix(r.Resource, "topic:"); ok && r.Deny && name == "add" {
			s.noteUnmatched(ctx, c, pattern)
		}
		if !s.JSON {
			_, err := fmt.Fprintf(s.Out, "%s rule: %s\n", done, describe(&r))
			return err
		}
		var rules []trunkline.Rule
		for r.Action = range strings.SplitSeq(args[1], ",") {
			rules = append(rules, r)
		}
		return s.PrintJSON(map[string]any{"rules": rules})
	})
	return cmd
}

// noteUnmatched points out a denial that may have a typing error, because nothing else would show that.
func (s *commands) noteUnmatched(ctx context.Context, c *trunkline.Client, pattern string) {
	matches := func(t trunkline.Topic) bool { return access.NamesTopic(pattern, t.Name) }
	topics, err := c.Topics(ctx)
	if err == nil && !slices.ContainsFunc(topics, matches) {
		s.Note("no topic matches %s; the rule applies to subjects and to later topics", pattern)
	}
}

func effect(r *trunkline.Rule) string {
	if r.Deny {
		return "deny"
	}
	return "allow"
}

func describe(r *trunkline.Rule) string {
	return strings.Join([]string{effect(r), r.User, r.Action, r.Resource}, " ")
}

func (s *commands) listRules(ctx context.Context, c *trunkline.Client, args []string) error {
	rules, err := c.Rules(ctx, strings.Join(args, ""))
	if err != nil {
		return err
	}
	if s.JSON {
		return s.PrintJSON(map[string]any{"rules": append([]trunkline.Rule{}, rules...)})
	}
	t := s.Table()
	t.Row("USER", "ACTION", "RESOURCE", "EFFECT")
	for _, r := range rules {
		t.Row(r.User, r.Action, r.Resource, effect(&r))
	}
	return t.Flush()
}

func (s *commands) test(ctx context.Context, c *trunkline.Client, args []string) error {
	d, err := c.TestAccess(ctx, args[0], args[1], args[2])
	if err != nil {
		return err
	}
	verdict, result := "allowed", error(nil)
	if !d.Allowed {
		verdict, result = "denied", shell.ErrUnhealthy
	}
	switch {
	case s.JSON:
		err = s.PrintJSON(d)
	case d.Rule != nil:
		_, err = fmt.Fprintf(s.Out, "%s by the rule: %s\n", verdict, describe(d.Rule))
	default:
		_, err = fmt.Fprintf(s.Out, "%s: %s\n", verdict, d.Reason)
	}
	return cmp.Or(err, result)
}

// completeRule completes a user, a list of actions, and a resource.
func (s *commands) completeRule(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	switch len(args) {
	case 1:
		var all []string
		before := begun[:strings.LastIndex(begun, ",")+1]
		names := slices.Clone(access.ActionNames)
		if begun != before { // Kafka's operations would crowd the first list
			for _, action := range access.KafkaActions {
				names = append(names, string(action))
			}
		}
		for _, action := range names {
			if strings.HasPrefix(before+action, begun) && !slices.Contains(strings.Split(before, ","), action) {
				all = append(all, before+action)
			}
		}
		return all, cobra.ShellCompDirectiveNoFileComp
	case 2:
		return s.CompleteNames(cmd, resources, begun)
	}
	return s.completeUser(cmd, args, begun)
}

// resources returns the resources that exist. Those that cannot be listed are left out.
func resources(ctx context.Context, c *trunkline.Client) ([]string, error) {
	all := []string{access.Cluster().String()}
	topics, _ := c.Topics(ctx)
	for _, t := range topics {
		all = append(all, access.Topic(t.Name).String())
	}
	groups, _ := c.Groups(ctx)
	for _, g := range groups {
		all = append(all, access.Group(g.Name).String())
	}
	transactions, _ := c.Transactions(ctx, true)
	for _, t := range transactions {
		if !strings.HasPrefix(t.ID, access.PrivateTransactionPrefix) {
			all = append(all, access.Transaction(t.ID).String())
		}
	}
	return all, nil
}
