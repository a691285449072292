package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
)

// completionTimeout bounds how long somebody who pressed the tab key waits.
const completionTimeout = 2 * time.Second

// completion proposes arguments and values of flags.
type completion = func(*cobra.Command, []string, string) ([]cobra.Completion, cobra.ShellCompDirective)

// complete proposes what the cluster has for the first argument of a command, nothing for others.
func complete(cmd *cobra.Command, contextFile *string, list func(context.Context, *client.Admin) ([]string, error)) *cobra.Command {
	propose := fromCluster(contextFile, list)
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return propose(cmd, args, begun)
	}
	return cmd
}

func fromCluster(contextFile *string, list func(context.Context, *client.Admin) ([]string, error)) completion {
	return func(cmd *cobra.Command, _ []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()
		var names []string
		err := withAdmin(ctx, *contextFile, func(ctx context.Context, a *client.Admin) (err error) {
			names, err = list(ctx, a)
			return err
		})
		if err != nil && len(names) == 0 {
			return nil, cobra.ShellCompDirectiveError
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeFlags proposes values of flags, by their names, and files only where a command takes one.
func completeFlags(cmd *cobra.Command, contextFile *string) {
	fixed := func(values ...cobra.Completion) completion {
		return cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
	}
	topics, brokers := fromCluster(contextFile, listTopics), fromCluster(contextFile, listBrokers)
	by := map[string]completion{
		"context": nil, "dir": nil, "out": nil, "local": nil, "cursors": nil, // files
		"format": fixed("value", "json"), "from": fixed("earliest", "latest", "latest-per-key"), "compression": fixed("auto", "none", "zstd", "s2"),
		"transport": fixed("auto", "quic", "tcp"),
		"topic":     topics, "receipt-to": topics, "replica": brokers, "with": brokers, "skip": brokers,
		"subscription": func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
			if len(args) == 0 || cmd.Name() != "sub" && cmd.Name() != "work" && cmd.Parent().Name() != "message" { // that of a dead letter is of another topic
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return fromCluster(contextFile, subscriptionsOf(args[0]))(cmd, args, begun)
		},
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		propose, known := by[f.Name]
		if !known {
			propose = cobra.NoFileCompletions
		}
		if propose != nil {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, propose) // it fails for flags of the commands above, which are registered
		}
	})
	takesFile := strings.HasPrefix(cmd.Use, cmd.Name()+" DIR") || strings.HasPrefix(cmd.Use, cmd.Name()+" FILE")
	if cmd.ValidArgsFunction == nil && !cmd.HasSubCommands() && !takesFile {
		cmd.ValidArgsFunction = cobra.NoFileCompletions
	}
	for _, below := range cmd.Commands() {
		completeFlags(below, contextFile)
	}
}

func subscriptionsOf(topic string) func(context.Context, *client.Admin) ([]string, error) {
	return func(ctx context.Context, a *client.Admin) (names []string, err error) {
		all, err := a.Lag(ctx, topic)
		for _, l := range all {
			names = append(names, l.Subscription)
		}
		return names, err
	}
}

func listTopics(ctx context.Context, a *client.Admin) ([]string, error) {
	topics, err := a.ListTopics(ctx)
	topics = slices.DeleteFunc(topics, func(t client.Topic) bool { return t.Internal() })
	return xslices.Map(topics, func(t client.Topic) string { return t.Name }), err
}

func listBrokers(ctx context.Context, a *client.Admin) ([]string, error) {
	brokers, err := a.ClusterStatus(ctx)
	return xslices.Map(brokers, func(b client.BrokerStatus) string { return strconv.FormatUint(uint64(b.ID), 10) }), err
}
