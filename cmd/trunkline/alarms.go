package main

import (
	"context"
	"fmt"
	"io"
	"os/user"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/alarm"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

// alarmFlags are what all commands on alarms share.
type alarmFlags struct {
	contextFile *string
	topic       string
	json        bool
}

func alarmsCommand(contextFile *string) *cobra.Command {
	f := &alarmFlags{contextFile: contextFile}
	cmd := &cobra.Command{
		Use: "alarms", Short: "Show, acknowledge and shelve the alarms of the cluster",
		Example: `  trunkline alarms list
  trunkline alarms history --json
  trunkline alarms ack broker/3/broker_unreachable --comment "new disk on its way"
  trunkline alarms shelve cluster/fragile_topics --for 7d`,
	}
	cmd.PersistentFlags().StringVar(&f.topic, "alarms-topic", alarm.DefaultTopic, "topic that the brokers write alarms to (their alarms.topic)")
	cmd.AddCommand(alarmsList(f), alarmsHistory(f),
		alarmsAction(f, alarm.Acknowledged, "ack", "Acknowledge alarms to show that you are handling them"),
		alarmsAction(f, alarm.Shelved, "shelve", "Silence alarms for a time"),
		alarmsAction(f, alarm.Unshelved, "unshelve", "Stop silencing shelved alarms"))
	return cmd
}

// with opens the alarms for a command.
func (f *alarmFlags) with(ctx context.Context, do func(context.Context, *client.Client, *alarm.View) error) error {
	return withBoundedClient(ctx, *f.contextFile, func(ctx context.Context, c *client.Client) error {
		v, err := alarm.Open(ctx, c, f.topic)
		if err != nil {
			return err
		}
		return do(ctx, c, v)
	})
}

func alarmsList(f *alarmFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "Show active alarms, most severe first", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.with(cmd.Context(), func(ctx context.Context, c *client.Client, v *alarm.View) error {
				var active []alarm.Alarm
				if err := v.WithState(func(b *alarm.State) { active = b.Active() }); err != nil {
					return err
				}
				if brokers, err := c.Admin().ClusterStatus(ctx); err == nil && (&health.Snapshot{Brokers: brokers}).MetadataLeader() == 0 {
					fmt.Fprintln(cmd.ErrOrStderr(), alarm.NotWatchedWarning)
				}
				if f.json {
					return printJSON(cmd.OutOrStdout(), map[string]any{"alarms": active})
				}
				return printAlarms(cmd.OutOrStdout(), active)
			})
		},
	}
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON")
	return cmd
}

func printAlarms(w io.Writer, active []alarm.Alarm) error {
	var text strings.Builder
	if len(active) == 0 {
		text.WriteString("No alarms.\n")
	}
	for i, a := range active {
		if i > 0 {
			text.WriteString("\n")
		}
		fmt.Fprintf(&text, "%s %s, since %s\n  %s\n", strings.ToUpper(a.Severity.String()), a.ID, a.Raised.Local().Format(time.DateTime), a.Text)
		if a.ToDo != "" {
			fmt.Fprintf(&text, "  %s\n", a.ToDo)
		}
		for _, c := range a.Consequences {
			fmt.Fprintf(&text, "  - %s\n", c.Text)
		}
		if a.Returns > 0 {
			fmt.Fprintf(&text, "  This alarm is flapping: it has returned %s.\n", phrase.Plural(a.Returns, "time"))
		}
		if m := a.Acknowledged; m != nil {
			fmt.Fprintf(&text, "  acknowledged by %s\n", formatAnnotation(m))
		}
		if s := a.Shelved; s != nil {
			fmt.Fprintf(&text, "  shelved until %s by %s\n", s.Until.Local().Format(time.DateTime), formatAnnotation(&s.Annotation))
		}
	}
	_, err := io.WriteString(w, text.String())
	return err
}

func formatAnnotation(m *alarm.Annotation) string {
	if m.Comment == "" {
		return m.By
	}
	return m.By + ": " + m.Comment
}

func alarmsHistory(f *alarmFlags) *cobra.Command {
	var limit int
	cmd := &cobra.Command{
		Use: "history", Short: "Show alarm events, newest first", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if limit < 1 || limit > alarm.MaxHistory {
				return fmt.Errorf("--limit %d is not between 1 and %d; `trunkline read %s` shows every event", limit, alarm.MaxHistory, f.topic)
			}
			return f.with(cmd.Context(), func(_ context.Context, _ *client.Client, v *alarm.View) error {
				var events []alarm.Event
				if err := v.WithState(func(b *alarm.State) { events = b.History(limit) }); err != nil {
					return err
				}
				if f.json {
					return printJSON(cmd.OutOrStdout(), map[string]any{"events": append([]alarm.Event{}, events...)})
				}
				return table(cmd.OutOrStdout(), "TIME\tEVENT\tSEVERITY\tALARM\tTEXT", events, func(e alarm.Event) string {
					text := e.Alarm.Text
					if e.By != "" {
						text = formatAnnotation(&alarm.Annotation{By: e.By, Comment: e.Comment})
					}
					return fmt.Sprintf("%s\t%s\t%s\t%s\t%s", e.Time.Local().Format(time.DateTime), e.Kind, e.Alarm.Severity, e.Alarm.ID, text)
				})
			})
		},
	}
	cmd.Flags().IntVar(&limit, "limit", 50, "maximum number of events")
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON")
	return cmd
}

func alarmsAction(f *alarmFlags, kind alarm.Kind, verb, short string) *cobra.Command {
	var comment string
	span := 8 * time.Hour
	cmd := &cobra.Command{
		Use: verb + " ALARM...", Short: short, Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.with(cmd.Context(), func(ctx context.Context, c *client.Client, v *alarm.View) error {
				by := alarm.IdentityOf(ctx, c)
				if u, err := user.Current(); by == "" && err == nil {
					by = u.Username // nobody has to prove who they are
				}
				for _, id := range args {
					err := v.Act(ctx, c, f.topic, alarm.Action{Kind: kind, Alarm: id, By: by, Comment: comment, For: span})
					if err != nil {
						return addListHint("trunkline alarms list", err)
					}
					if err := printResult(cmd.OutOrStdout(), fields{"id": id}, "%s %s", kind, id); err != nil {
						return err
					}
				}
				return nil
			})
		},
		ValidArgsFunction: func(cmd *cobra.Command, _ []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
			ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
			defer cancel()
			var ids []string
			err := f.with(ctx, func(_ context.Context, _ *client.Client, v *alarm.View) error {
				return v.WithState(func(b *alarm.State) {
					for _, a := range b.Active() {
						ids = append(ids, a.ID)
					}
				})
			})
			if err != nil {
				return nil, cobra.ShellCompDirectiveError
			}
			return ids, cobra.ShellCompDirectiveNoFileComp
		},
	}
	cmd.Flags().StringVar(&comment, "comment", "", "comment for other operators")
	if kind == alarm.Shelved {
		cmd.Flags().DurationVar(&span, "for", span, "how long to shelve the alarms, like 2h or 7d")
	}
	return cmd
}
