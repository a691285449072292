package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonsession"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const sessionIDHelp = "Give the client ID as 'trunkline session list' prints it. It is percent-encoded, so write %25 for a percent sign."

func sessionCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "session",
		Short: "List, describe and delete the sessions of MQTT clients",
		Example: `  trunkline session list --prefix meter- --offline
  trunkline session describe meter-17
  trunkline session delete meter-17`,
	}
	cmd.AddCommand(sessionList(contextFile), completeSession(sessionDescribe(contextFile), contextFile), completeSession(sessionDelete(contextFile), contextFile))
	return cmd
}

// completeSession proposes only the IDs that begin with what was typed, because a cluster may have millions.
func completeSession(cmd *cobra.Command, contextFile *string) *cobra.Command {
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		prefix, err := phrase.UnescapeID(begun)
		if len(args) > 0 || err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return fromCluster(contextFile, func(ctx context.Context, a *client.Admin) ([]string, error) {
			page, err := a.Sessions(ctx, client.SessionQuery{Prefix: prefix})
			return xslices.Map(page.Sessions, func(s client.SessionInfo) string { return phrase.EscapeID(s.ID) }), err
		})(cmd, args, begun)
	}
	return cmd
}

func sessionList(contextFile *string) *cobra.Command {
	var q client.SessionQuery
	var connected, offline bool
	cmd := &cobra.Command{
		Use: "list", Short: "List the sessions in the order of their client IDs", Args: cobra.NoArgs,
		Long: `List the sessions in the order of their client IDs. This requires the role observe.

Unusual characters in an ID are percent-encoded, as in a URL. If a coordinator does not respond, the command lists the sessions of the others and exits with 1.`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) (err error) {
			switch {
			case q.Limit < 1:
				return errors.New("--limit must be at least 1")
			case connected:
				q.Filter = client.ConnectedSessions
			case offline:
				q.Filter = client.OfflineSessions
			}
			if q.Prefix, err = phrase.UnescapeID(q.Prefix); err != nil {
				return err
			}
			if q.From, err = phrase.UnescapeID(q.From); err != nil {
				return err
			}
			all, err := readSessions(ctx, a.Sessions, q)
			if err != nil {
				return err
			}
			return printSessions(cmd, jsonsession.NewList(all))
		}),
	}
	cmd.Flags().StringVar(&q.Prefix, "prefix", "", "list only the client IDs that begin with this text")
	cmd.Flags().StringVar(&q.From, "start", "", "begin the list at this client ID")
	cmd.Flags().IntVar(&q.Limit, "limit", 1000, "list at most this many sessions")
	cmd.Flags().BoolVar(&connected, "connected", false, "list only the sessions whose clients are connected")
	cmd.Flags().BoolVar(&offline, "offline", false, "list only the sessions whose clients are offline")
	cmd.MarkFlagsMutuallyExclusive("connected", "offline")
	return withJSON(cmd)
}

// readSessions joins pages until it has q.Limit sessions. It stops early when a coordinator is missing, because each
// further page would wait for it again.
func readSessions(ctx context.Context, read func(context.Context, client.SessionQuery) (client.SessionPage, error), q client.SessionQuery) (client.SessionPage, error) {
	var all []client.SessionInfo
	for {
		page, err := read(ctx, q)
		all, q.From, q.Limit = append(all, page.Sessions...), page.Next, q.Limit-len(page.Sessions)
		if err != nil || page.Next == "" || q.Limit <= 0 || len(page.Unavailable) > 0 {
			page.Sessions = all
			return page, err
		}
	}
}

func printSessions(cmd *cobra.Command, all jsonsession.List) (err error) {
	if wantsJSON(cmd) {
		err = printJSON(cmd.OutOrStdout(), all)
	} else {
		err = table(cmd.OutOrStdout(), "CLIENT ID\tOWNER\tSTATE\tBROKER\tFOR\tEXPIRES", all.Sessions, func(s jsonsession.Session) string {
			state := "offline\t-"
			if s.Connected {
				state = fmt.Sprintf("connected\t%d", s.Broker)
			}
			return fmt.Sprintf("%s\t%s\t%s\t%s\t%s", s.ID, printable(cmp.Or(s.Owner, "-")), state, formatAge(1, s.AgeMS), sessionExpiry(s))
		})
	}
	if err == nil && all.Next != "" {
		_, err = fmt.Fprintf(cmd.ErrOrStderr(), "the list continues: add --start %s\n", all.Next)
	}
	if err == nil && len(all.Unavailable) > 0 {
		names := xslices.Map(all.Unavailable, func(p protocol.Partition) string { return phrase.Partition(protocol.SessionsTopic, uint32(p)) })
		return fmt.Errorf("the list may be incomplete: no coordinator responded for %s; see `trunkline cluster health`", strings.Join(names, ", "))
	}
	return err
}

func sessionExpiry(s jsonsession.Session) string {
	switch {
	case !s.Connected:
		return "in " + formatAge(1, max(1, s.ExpiryMS-s.AgeMS))
	case s.ExpiryMS == 0:
		return "at disconnection"
	}
	return formatAge(1, s.ExpiryMS) + " after disconnection"
}

func sessionDescribe(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "describe ID", Short: "Show a session's will, subscriptions and backlog", Args: cobra.ExactArgs(1),
		Long: `Show a session's will, subscriptions and backlog. This requires the role observe.

A session stores a position in each topic that it reads. BEHIND counts all records after that position, whether or not they match its filters. REMOVED counts those that retention removed before the session reached them.

` + sessionIDHelp,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			id, err := phrase.UnescapeID(args[0])
			if err != nil {
				return err
			}
			d, err := a.DescribeSession(ctx, id)
			if err != nil {
				return addListHint("trunkline session list", err)
			}
			if wantsJSON(cmd) {
				return printJSON(cmd.OutOrStdout(), jsonsession.NewDetails(d))
			}
			return printSession(cmd.OutOrStdout(), jsonsession.NewDetails(d))
		}),
	})
}

func printSession(w io.Writer, d jsonsession.Details) error {
	state, will := "offline", "none"
	if d.Connected {
		state = fmt.Sprintf("connected to broker %d", d.Broker)
	}
	if d.Will != nil {
		will = fmt.Sprintf("key %q of topic %s, ", d.Will.Key, d.Will.Topic)
		if d.Will.Due != nil {
			will += "due at " + d.Will.Due.Format(time.RFC3339)
		} else {
			will += fmt.Sprintf("with a delay of %v", time.Duration(d.Will.DelayMS)*time.Millisecond)
		}
	}
	facts := []string{
		"owner\t" + printable(cmp.Or(d.Owner, "-")), fmt.Sprintf("state\t%s since %s", state, d.Since.Format(time.RFC3339)),
		"expires\t" + sessionExpiry(d.Session), "will\t" + will, "unacknowledged\t" + strconv.Itoa(d.Unacknowledged),
	}
	if d.Connected && !d.Live {
		facts = append(facts, "note\tits broker did not respond, so this is what it last saved")
	}
	err := table(w, "client ID\t"+d.ID, facts, func(line string) string { return line })
	if err == nil && len(d.Subscriptions) > 0 {
		sorted := slices.SortedFunc(slices.Values(d.Subscriptions), func(a, b jsonsession.Subscription) int { return cmp.Compare(a.Filter, b.Filter) })
		err = table(w, "\nFILTER\tQOS", sorted, func(s jsonsession.Subscription) string { return fmt.Sprintf("%s\t%d", printable(s.Filter), s.QoS) })
	}
	if err == nil && len(d.Topics) > 0 {
		err = table(w, "\nTOPIC\tBEHIND\tREMOVED", d.Topics, func(l jsonsession.Lag) string {
			if !l.Measured {
				return l.Topic + "\t?\t?"
			}
			return fmt.Sprintf("%s\t%d\t%d", l.Topic, l.Behind, l.Removed)
		})
	}
	return err
}

func sessionDelete(contextFile *string) *cobra.Command {
	var o client.DeleteSessionOptions
	cmd := &cobra.Command{
		Use: "delete ID", Short: "Delete a session and disconnect its client", Args: cobra.ExactArgs(1),
		Long: `Delete a session and disconnect its client. This requires the role administer.

The client loses its subscriptions and the messages that it has not acknowledged. Its will is published at once, whatever its delay. The client may connect again and start a new session; to keep it out, revoke its credential.

` + sessionIDHelp,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			id, err := phrase.UnescapeID(args[0])
			if err != nil {
				return err
			}
			if err := a.DeleteSession(ctx, id, o); err != nil {
				return addListHint("trunkline session list", err)
			}
			return printResult(cmd.OutOrStdout(), fields{"id": phrase.EscapeID(id)}, "deleted session %s", phrase.EscapeID(id))
		}),
	}
	cmd.Flags().BoolVar(&o.DiscardWill, "discard-will", false, "do not publish the client's will")
	return cmd
}
