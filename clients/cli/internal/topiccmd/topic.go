// Package topiccmd contains the commands that show and change topics.
package topiccmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/clustercmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
)

type commands struct{ shell *shell.Shell }

// Command returns trunkline topic with its subcommands.
func Command(sh *shell.Shell) *cobra.Command {
	cs := &commands{shell: sh}
	topic := shell.Parent("topic", "Create, list, show, change, copy, trim, compact and delete topics")
	var config trunkline.TopicConfig
	var settings, files []string
	var store string
	var replicas int
	create := &cobra.Command{
		Use:   "create NAME [--partitions N] [--replicas N] [--storage NAME] [--set key=value]… [--set-file key=FILE]…",
		Short: "Create a topic",
		Long:  "Create a topic. --set accepts these settings:\n\n" + topicsetting.Help(100),
		Args:  shell.OnlyName,
		PreRunE: func(cmd *cobra.Command, _ []string) (err error) {
			if cmd.Flags().Changed("partitions") && config.Partitions < 1 {
				return fmt.Errorf("--partitions %d is less than 1", config.Partitions)
			}
			if cmd.Flags().Changed("storage") {
				settings = append(settings, "storage="+store)
			}
			settings, err = addReplicas(cmd, settings, replicas)
			if err != nil {
				return err
			}
			config.Settings, err = readSettings(settings, files)
			return err
		},
		RunE: cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			return cs.createTopic(ctx, c, args[0], config)
		}),
	}
	create.Flags().IntVar(&config.Partitions, "partitions", 0, "number of partitions, `N`; default is the server's")
	create.Flags().IntVar(&replicas, "replicas", 0, "replication factor `N`; default is 3, and 1 until there are three brokers")
	create.Flags().StringVar(&store, "storage", "", "storage plugin `NAME`: filelog, memory or archive; cannot be changed later; default is filelog")
	create.Flags().StringArrayVar(&settings, "set", nil, "a setting, `key=value`, as listed above; repeatable")
	declareSetFile(create, &files)
	completeSetFlag(create, true)
	create.DisableFlagsInUseLine = true
	topic.AddCommand(create, cs.alterCommand(), cs.trimCommand(), cs.compactCommand(),
		cs.removeCommand(), cs.offsetsCommand(), cs.copyCommand(), cs.groupsCommand(), &cobra.Command{
			Use: "ls", Short: "List topics", Args: shell.ArgCount(0, 0), RunE: cs.shell.Connected(cs.listTopics),
		}, &cobra.Command{
			Use: "info NAME", Short: "Show a topic and its partitions", Args: shell.ArgCount(1, 1), RunE: cs.shell.Connected(cs.describeTopic),
			ValidArgsFunction: cs.shell.CompleteTopics, SuggestFor: []string{"describe", "show"},
		})
	return topic
}

func (cs *commands) alterCommand() *cobra.Command {
	var list, files []string
	var settings map[string]string
	var partitions, replicas int
	alter := &cobra.Command{
		Use:               "alter NAME [--partitions N] [--replicas N] [--set key=value]… [--set-file key=FILE]…",
		Short:             "Change settings, or add partitions or replicas",
		Args:              shell.OnlyName,
		ValidArgsFunction: cs.shell.CompleteTopics,
		PreRunE: func(cmd *cobra.Command, _ []string) (err error) {
			if cmd.Flags().Changed("partitions") {
				list = append(list, "partitions="+strconv.Itoa(partitions))
			}
			list, err = addReplicas(cmd, list, replicas)
			if err != nil {
				return err
			}
			if len(list)+len(files) == 0 {
				return shell.Usage("name what to change with --set key=value or --partitions N")
			}
			settings, err = readSettings(list, files)
			return err
		},
		RunE: cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			if err := c.AlterTopic(ctx, args[0], settings); err != nil {
				return err
			}
			if args[0] == clustercmd.GroupsTopic { // TOPIC INFO does not describe it
				return cs.printGroupsMinInSync(settings["min.insync"])
			}
			return cs.describeTopic(ctx, c, args)
		}),
	}
	alter.Flags().IntVar(&partitions, "partitions", 0, "grow the topic to `N` partitions")
	alter.Flags().IntVar(&replicas, "replicas", 0, "change the replication factor to `N`")
	alter.Flags().StringArrayVar(&list, "set", nil, "a setting, `key=value`; repeatable")
	declareSetFile(alter, &files)
	completeSetFlag(alter, false)
	alter.DisableFlagsInUseLine = true
	return alter
}

func (cs *commands) printGroupsMinInSync(value string) error {
	if cs.shell.JSON {
		n, _ := strconv.Atoi(value) // the server has accepted it
		return cs.shell.PrintJSON(map[string]any{"name": clustercmd.GroupsTopic, "settings": map[string]int{"min.insync": n}})
	}
	_, err := fmt.Fprintf(cs.shell.Out, "%s has min.insync=%s\n", clustercmd.GroupsTopic, value)
	return err
}

// addReplicas appends the value of --replicas to settings, if the flag was given.
func addReplicas(cmd *cobra.Command, settings []string, replicas int) ([]string, error) {
	switch {
	case !cmd.Flags().Changed("replicas"):
		return settings, nil
	case replicas < 1:
		return nil, fmt.Errorf("--replicas %d is less than 1", replicas)
	}
	return append(settings, "replicas="+strconv.Itoa(replicas)), nil
}

// completeSetFlag completes the key of --set. If fixed is false, it leaves out the settings that cannot be changed.
func completeSetFlag(cmd *cobra.Command, fixed bool) {
	_ = cmd.RegisterFlagCompletionFunc("set", func(_ *cobra.Command, _ []string, begun string) (keys []cobra.Completion, _ cobra.ShellCompDirective) {
		for _, s := range topicsetting.All() {
			start := s.Key + "="
			if s.Key == topicsetting.PartitionerKeys {
				start = partitioning.Prefix
			}
			if strings.HasPrefix(start, begun) && (fixed || !s.Fixed) {
				keys = append(keys, cobra.CompletionWithDesc(start, s.Effect))
			}
		}
		return keys, cobra.ShellCompDirectiveNoSpace | cobra.ShellCompDirectiveNoFileComp
	}) // it fails only for a flag that does not exist
}

func (cs *commands) createTopic(ctx context.Context, c *trunkline.Client, name string, config trunkline.TopicConfig) error {
	if err := c.CreateTopic(ctx, name, config); err != nil {
		return err
	}
	t, err := c.TopicInfo(ctx, name)
	if err != nil {
		return err
	}
	defer cs.noteLocalRetention(t)
	if cs.shell.JSON {
		return cs.shell.PrintJSON(t)
	}
	_, err = fmt.Fprintf(cs.shell.Out, "created %s, partitions: %d\n", t.Name, len(t.Partitions))
	return err
}

func (cs *commands) listTopics(ctx context.Context, c *trunkline.Client, _ []string) error {
	topics, err := c.Topics(ctx)
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(map[string][]trunkline.Topic{"topics": append([]trunkline.Topic{}, topics...)})
	}
	all := make([]answer.Topic, len(topics))
	for i := range topics {
		all[i] = *asAnswer(&topics[i])
	}
	cs.shell.Printer().Topics(all)
	return nil
}

// asAnswer converts a topic of the Go client for package table, which does not need its plan.
func asAnswer(t *trunkline.Topic) *answer.Topic {
	converted := &answer.Topic{Name: t.Name, ID: t.ID, Settings: t.Settings, Ignored: t.Ignored, Mirror: t.Mirror, HasGaps: t.HasGaps, Flows: t.Flows}
	for _, p := range t.Partitions {
		converted.Partitions = append(converted.Partitions, answer.Partition{
			Partition: int32(p.Partition), Leader: p.Leader, Epoch: p.Epoch, Replicas: p.Replicas, ISR: p.ISR,
			Error: string(p.Error), Extent: p.Log, Cleaning: p.Cleaning, Tier: p.Tier,
		})
	}
	return converted
}

func (cs *commands) describeTopic(ctx context.Context, c *trunkline.Client, args []string) error {
	t, err := c.TopicInfo(ctx, args[0])
	if err != nil {
		return err
	}
	defer cs.noteLocalRetention(t)
	if cs.shell.JSON {
		return cs.shell.PrintJSON(t)
	}
	described := asAnswer(t)
	cs.shell.Printer().Topic(described)
	for _, note := range table.TierNotes(described) {
		cs.shell.Note("%s", words.Visible(note))
	}
	cs.shell.NoteDelays(ctx, c, lookup.Delays(t))
	if failure := cleaningFailure(t); failure != nil {
		cs.shell.Note("%s", words.Visible(failure.Error()))
	}
	for _, note := range clustercmd.ReplicaNotes(ctx, c, t) {
		cs.shell.Note("%s", note)
	}
	return nil
}

func (cs *commands) noteLocalRetention(t *trunkline.Topic) {
	for _, f := range doctor.ExamineLocalRetention(t.Name, t.Settings) {
		cs.shell.Note("%s; %s", f.What, f.Fix)
	}
}
