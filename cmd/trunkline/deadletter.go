package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

func deadLetterCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dead-letter",
		Short: "List and resend messages that workers could not process",
		Example: `  trunkline dead-letter list calls.dead
  trunkline dead-letter resend calls.dead --subscription billing --reason "no rate"`,
	}
	cmd.AddCommand(complete(deadLetterList(contextFile), contextFile, listTopics), complete(deadLetterResend(contextFile), contextFile, listTopics))
	return cmd
}

// withDeadLetters is withAdmin without a limit, since a topic may have millions, for a topic that has dead letters: whoever goes through them
// leaves a subscription there, which other topics should not get by a slip. It calls none instead if no job has failed yet.
func withDeadLetters(ctx context.Context, file, topic string, none func() error, do func(context.Context, *client.Admin) error) (err error) {
	c, err := connect(ctx, file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(ctx)) }()
	switch err := hasDeadLetters(ctx, c, topic); {
	case err == nil:
		return do(ctx, c.Admin())
	// A topic's rules apply to its default dead-letter topic only once that exists.
	case (errors.Is(err, client.ErrTopicNotFound) || errors.Is(err, client.ErrForbidden)) && awaitsFirstFailure(ctx, c.Admin(), topic):
		return none()
	default:
		return err
	}
}

// awaitsFirstFailure reports whether a name is that of a default dead-letter topic which the brokers have not needed yet.
func awaitsFirstFailure(ctx context.Context, a *client.Admin, name string) bool {
	source, isDefault := strings.CutSuffix(name, protocol.DeadLetterSuffix)
	if !isDefault {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	states, err := a.Subscriptions(ctx, source)
	queues := slices.DeleteFunc(states, func(s client.SubscriptionState) bool { return s.Queue == nil || !protocol.IsWorkQueue(s.Subscription) })
	exists := slices.ContainsFunc(queues, func(s client.SubscriptionState) bool { return s.DeadLetterTopic == name })
	usesDefault := func(s client.SubscriptionState) bool { return s.Policy == nil || s.Policy.DeadLetterTopic == "" }
	// If all queues send their dead letters elsewhere, "none" would mislead.
	return err == nil && !exists && (len(queues) == 0 || slices.ContainsFunc(queues, usesDefault))
}

// hasDeadLetters looks at the first records of a topic. It is an error if there are some, and none is a dead letter.
func hasDeadLetters(ctx context.Context, c *client.Client, topic string) (err error) {
	const enough = 1000
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r, err := c.Reader(ctx, topic, client.StopAtEnd(), client.OnGap(func(client.Gap) {}))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close(canceled())) }()
	n := 0
	for ; n < enough; n++ {
		m, err := r.Receive(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil || slices.ContainsFunc(m.Headers, namesOrigin) {
			return err
		}
	}
	if n == 0 {
		return nil
	}
	return fmt.Errorf("the records of %s are not dead letters: give the DeadLetterTopic of the workers' policy, by default %s",
		topic, protocol.DefaultDeadLetterTopic(topic))
}

func namesOrigin(h client.Header) bool {
	return h.Key == attr.OriginTopic || h.Key == attr.RefusedOriginTopic
}

// deadLetterFilter says which dead letters are meant; empty fields do not matter.
type deadLetterFilter struct {
	subscription, outcome, reason string
	since                         time.Duration
	seen, matched                 int
}

func (f *deadLetterFilter) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.subscription, "subscription", "", "select only dead letters of this subscription")
	cmd.Flags().StringVar(&f.outcome, "outcome", "", "select only dead letters with this outcome: rejected or exhausted")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if !slices.Contains([]string{"", "rejected", "exhausted"}, f.outcome) {
			return fmt.Errorf("--outcome %q is neither rejected nor exhausted", f.outcome)
		}
		return nil
	}
	cmd.Flags().StringVar(&f.reason, "reason", "", "select only dead letters whose reason contains this text")
	cmd.Flags().DurationVar(&f.since, "since", 0, "select only dead letters newer than this, like 2h or 7d (0s: all)")
}

// matches reports whether a dead letter is meant, and counts it.
func (f *deadLetterFilter) matches(d *client.DeadLetter, now time.Time) bool {
	meant := (f.subscription == "" || d.Subscription == f.subscription) && (f.outcome == "" || d.Outcome == f.outcome) &&
		strings.Contains(d.Reason, f.reason) && (f.since == 0 || d.AppendTime.After(now.Add(-f.since)))
	if f.seen++; meant {
		f.matched++
	}
	return meant
}

// noteNoMatch says if there are dead letters and none was meant: a slip in a flag would look like an empty topic.
func (f *deadLetterFilter) noteNoMatch(w io.Writer, topic string) {
	if f.seen > 0 && f.matched == 0 {
		_, _ = fmt.Fprintf(w, "the flags match none of %s; `trunkline dead-letter list %s` shows all\n", phrase.Plural(f.seen, "dead letter"), topic)
	}
}

// deadLetterRow counts dead letters that are alike.
type deadLetterRow struct {
	Topic        string `json:"topic"`
	Unverified   bool   `json:"unverified,omitempty"` // see client.DeadLetter.UnverifiedTopic
	Subscription string `json:"subscription"`
	Outcome      string `json:"outcome"`
	Reason       string `json:"reason"`
	Messages     int    `json:"messages"`
}

func deadLetterList(contextFile *string) *cobra.Command {
	var filter deadLetterFilter
	cmd := &cobra.Command{
		Use: "list TOPIC", Short: "Count the dead letters that have not been resent, by origin and reason", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			none := func() error { return printDeadLetters(cmd.OutOrStdout(), nil, wantsJSON(cmd)) }
			return withDeadLetters(cmd.Context(), *contextFile, args[0], none, func(ctx context.Context, a *client.Admin) error {
				counts := map[deadLetterRow]int{}
				now := time.Now()
				_, err := a.ResendDeadLetters(ctx, args[0], func(d *client.DeadLetter) (bool, error) {
					if filter.matches(d, now) {
						counts[deadLetterRow{
							Topic: cmp.Or(d.Topic, d.UnverifiedTopic), Unverified: d.UnverifiedTopic != "",
							Subscription: d.Subscription, Outcome: d.Outcome, Reason: d.Reason,
						}]++
					}
					return false, nil
				})
				if err != nil && !errors.Is(err, client.ErrLimitExceeded) { // then those before the limit are worth seeing
					return err
				}
				filter.noteNoMatch(cmd.ErrOrStderr(), args[0])
				return errors.Join(printDeadLetters(cmd.OutOrStdout(), counts, wantsJSON(cmd)), err)
			})
		},
	}
	filter.flags(cmd)
	return withJSON(cmd)
}

func printDeadLetters(w io.Writer, counts map[deadLetterRow]int, asJSON bool) error {
	rows := slices.SortedFunc(maps.Keys(counts), func(x, y deadLetterRow) int {
		return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Subscription, y.Subscription), counts[y]-counts[x], cmp.Compare(x.Reason, y.Reason))
	})
	for i, r := range rows {
		rows[i].Messages = counts[r]
	}
	if asJSON {
		return printJSON(w, append([]deadLetterRow{}, rows...))
	}
	return table(w, "TOPIC\tSUBSCRIPTION\tOUTCOME\tMESSAGES\tREASON", rows, func(r deadLetterRow) string {
		if r.Unverified {
			r.Topic += " (unverified)"
		}
		return fmt.Sprintf("%s\t%s\t%s\t%d\t%s", cell(r.Topic), cell(r.Subscription), cell(r.Outcome), r.Messages, cell(r.Reason))
	})
}

// cell returns what a header of a dead letter says, which anybody may have written.
func cell(text string) string { return cmp.Or(printable(text), "-") }

func deadLetterResend(contextFile *string) *cobra.Command {
	var filter deadLetterFilter
	var trusted string
	cmd := &cobra.Command{
		Use: "resend TOPIC", Short: "Send dead letters back to their original topics", Args: cobra.ExactArgs(1),
		Long: `Send dead letters back to their original topics.

Only the work queue in which a message has failed gets it again, but readers and exclusive subscriptions see it too.
A message stays if it has expired, or if that queue is gone. Each dead letter is resent once, even if you interrupt the
command and run it again. Dead letters that arrive during a run are left for the next one. To see what would be resent,
run "list" with the same flags.

Regardless of the flags, the command also takes over the resends of deleted identities that the brokers have not
written yet.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			none := func() error { return printResent(cmd.OutOrStdout(), 0) }
			return withDeadLetters(cmd.Context(), *contextFile, args[0], none, func(ctx context.Context, a *client.Admin) error {
				pending, resumeErr := a.ResumeResends(ctx, args[0]) // its failure must not keep the other dead letters back
				if pending > 0 {
					_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "earlier runs have left %s for the brokers to write; `trunkline cluster health` "+
						"reports any that are refused\n", phrase.Plural(pending, "message"))
				}
				now := time.Now()
				stay, obsolete, unverified := 0, 0, map[string]int{}
				sent, err := a.ResendDeadLetters(ctx, args[0], func(d *client.DeadLetter) (bool, error) {
					meant := filter.matches(d, now)
					if d.UnverifiedTopic == trusted {
						d.Topic = cmp.Or(d.Topic, trusted)
					}
					switch {
					case !meant:
					case d.Truncated || d.Topic == "" && !protocol.ValidName(d.UnverifiedTopic):
						stay++
					case d.Obsolete:
						obsolete++
					case d.Topic == "":
						unverified[d.UnverifiedTopic]++
					}
					return meant, nil
				})
				if stay > 0 {
					_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "%s cannot be sent back because of truncation or an invalid origin\n", phrase.Plural(stay, "record"))
				}
				if obsolete > 0 {
					_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "%s would reach no worker, because of an expiry or a deleted subscription, and stayed\n",
						phrase.Plural(obsolete, "message"))
				}
				filter.noteNoMatch(cmd.ErrOrStderr(), args[0])
				if failed := printResent(cmd.OutOrStdout(), sent); err == nil {
					err = failed
				}
				return cmp.Or(err, resumeErr, errUnverified(args[0], unverified))
			})
		},
	}
	filter.flags(cmd)
	cmd.Flags().StringVar(&trusted, "trust-origin", "", "also resend to this topic for publishers that may not write to it, such as its stream processors")
	return cmd
}

func printResent(w io.Writer, sent int) error {
	return printResult(w, fields{"resent": sent}, "%s sent back", phrase.Plural(sent, "message"))
}

// errUnverified explains the dead letters that stay because of their origin, by which they are counted. It is nil if
// there are none.
func errUnverified(topic string, counts map[string]int) error {
	if len(counts) == 0 {
		return nil
	}
	origin := slices.Min(slices.Collect(maps.Keys(counts)))
	return fmt.Errorf("%s for %s stayed, because the publisher may not write to that topic; "+
		"if you trust everybody who publishes to %s, add --trust-origin %[2]s", phrase.Plural(counts[origin], "dead letter"), origin, topic)
}
