package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/spelling"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

var roles = []string{
	protocol.RolePublish.String(), protocol.RoleConsume.String(), protocol.RoleManage.String(), protocol.RoleObserve.String(), protocol.RoleAdminister.String(),
	protocol.RoleKafkaACL.String(),
}

const rolesText = `The roles are:
  publish TOPICS                          publish to the topics
  consume TOPICS [--subscription NAMES]   read the topics, and use, move and delete its own subscriptions, or else these
  manage TOPICS                           publish and consume; create, alter and delete the topics; grant these rights
  observe                                 see everything except records
  administer                              do everything
  kafka-acl OPERATION:RESOURCE:NAMES      do what one of Kafka's ACLs allows, such as read:group:billing

TOPICS and NAMES are each a name, or a quoted prefix followed by *.

--key-prefix limits publish or consume to the keys and objects whose names begin with a text. --reply-prefix limits them to the correlation IDs that do.
--key-pattern limits them to the keys, or MQTT topic names, that match a pattern, in which + is one level and a final # is any number of levels. It covers no objects.
In all three, {identity} stands for the identity's name, as in 'presence/{identity}/', and {subject} for a member of a fleet: see add-certificate and add-claim.
Such a rule allows only subscriptions named IDENTITY.NAME, and no workers, dead letters, forwards, receipts or seeking.

A worker also needs publish on a dead-letter topic that it names, and on topics that it forwards or replies to. A client that makes requests needs consume on the topic replies.
On that topic, and on any that a rule with --reply-prefix names, consume covers only the client's own replies.
Receipts go only to topics to which the identity receipts may publish.`

// limitFlags limit a rule to some records.
var limitFlags = []string{"key-prefix", "key-pattern", "reply-prefix"}

// ruleCommand is a command with the arguments of a rule.
func ruleCommand(contextFile *string, use, short string, run func(*cobra.Command, string, client.Rule) error) *cobra.Command {
	var subscription, keyPrefix, keyPattern, replyPrefix string
	cmd := &cobra.Command{
		Use: use + " IDENTITY ROLE [TOPICS]", Short: short, Long: short + ".\n\n" + rolesText, Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			rule, err := parseRule(cmd.CommandPath(), args)
			if err != nil {
				return err
			}
			if rule.Subscription = subscription; subscription != "" && rule.Role != protocol.RoleConsume {
				return fmt.Errorf("--subscription applies to the role consume, not to %s", rule.Role)
			}
			rule.KeyPrefix, rule.KeyPattern, rule.ReplyPrefix = keyPrefix, keyPattern, replyPrefix
			if err := checkLimitFlags(cmd, rule.Role); err != nil {
				return err
			}
			return run(cmd, args[0], rule)
		},
	}
	cmd.Flags().StringVar(&subscription, "subscription", "", "give the role consume these subscriptions, whoever owns them: a name or a prefix followed by * (default: its own)")
	cmd.Flags().StringVar(&keyPrefix, "key-prefix", "", "limit publish or consume to the keys and objects whose names begin with this text (default: all)")
	cmd.Flags().StringVar(&replyPrefix, "reply-prefix", "", "limit publish or consume to the replies whose correlation IDs begin with this text (default: all)")
	cmd.Flags().StringVar(&keyPattern, "key-pattern", "", "limit publish or consume to the keys that match this pattern with + and # (default: all)")
	cmd.MarkFlagsMutuallyExclusive(limitFlags...)
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		switch len(args) {
		case 0:
			return fromCluster(contextFile, listIdentities)(cmd, args, begun)
		case 1:
			return roles, cobra.ShellCompDirectiveNoFileComp
		case 2:
			return fromCluster(contextFile, listTopics)(cmd, args, begun)
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return cmd
}

// checkLimitFlags also refuses an empty text, because an unset shell variable would otherwise grant the whole topic.
func checkLimitFlags(cmd *cobra.Command, role protocol.Role) error {
	for _, name := range limitFlags {
		switch flag := cmd.Flags().Lookup(name); {
		case !flag.Changed:
		case role != protocol.RolePublish && role != protocol.RoleConsume:
			return fmt.Errorf("--%s applies to the roles publish and consume, not to %s", name, role)
		case flag.Value.String() == "":
			return fmt.Errorf("--%s is empty: leave it out if you mean all records", name)
		}
	}
	return nil
}

// withIdentityName replaces the placeholders in a rule, which a question about access takes literally. The name may be that
// of a member of a fleet.
func withIdentityName(rule client.Rule, name string) client.Rule {
	identity, subject, member := strings.Cut(name, protocol.SubjectSeparator)
	for _, text := range []*string{&rule.KeyPrefix, &rule.KeyPattern, &rule.ReplyPrefix} {
		if *text = strings.Replace(*text, protocol.IdentityPlaceholder, identity, 1); member {
			*text = strings.Replace(*text, protocol.SubjectPlaceholder, subject, 1)
		}
	}
	return rule
}

// parseRule reads IDENTITY ROLE [TOPICS] and names the usual mistakes.
func parseRule(command string, args []string) (client.Rule, error) {
	role, err := protocol.ParseRole(args[1])
	isRole := func(text string) bool { return slices.Contains(roles, text) }
	switch {
	case err != nil && isRole(args[0]):
		return client.Rule{}, fmt.Errorf("the identity comes before the role: %s %s", command, shellArgs(slices.Concat([]string{args[1], args[0]}, args[2:])))
	case err != nil && len(args) > 2 && isRole(args[2]):
		return client.Rule{}, fmt.Errorf("the role comes before the topics: %s %s", command, shellArgs(slices.Concat([]string{args[0], args[2], args[1]}, args[3:])))
	case err != nil:
		return client.Rule{}, fmt.Errorf("%w%s", err, didYouMean(args[1], roles))
	case len(args) > 3 && allFilesExist(args[2:]):
		return client.Rule{}, fmt.Errorf("the shell expanded a * into %d file names: write it in quotes, like 'calls.*'", len(args)-2)
	case len(args) > 3:
		text := fmt.Sprintf("%s takes one topic name, or a quoted prefix followed by *, like 'calls.*', but got %d", command, len(args)-2)
		if role == protocol.RoleConsume {
			text += ". Use --subscription to name a subscription"
		}
		return client.Rule{}, errors.New(text)
	case role.OnCluster() && len(args) > 2:
		return client.Rule{}, fmt.Errorf("%s applies to the whole cluster and takes no topics", role)
	case role.OnCluster():
		return client.Rule{Role: role}, nil
	case role == protocol.RoleKafkaACL: // The brokers check its text.
		return client.Rule{Role: role, Topics: strings.Join(args[2:], "")}, nil
	case len(args) < 3 || args[2] == "":
		return client.Rule{}, fmt.Errorf("%s needs topics: give a name, a quoted prefix followed by *, like 'calls.*', or '*' for all", role)
	case !protocol.ValidPattern(args[2]):
		return client.Rule{}, fmt.Errorf("%q is not a topic pattern: give one name, or a prefix followed by *, like 'calls.*'", args[2])
	}
	return client.Rule{Role: role, Topics: args[2]}, nil
}

// shellArgs is arguments as one writes them in a shell.
func shellArgs(args []string) string {
	words := xslices.Map(args, quotePattern)
	return strings.Join(words, " ")
}

// allFilesExist reports whether all names are of files here.
func allFilesExist(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		_, err := os.Lstat(name)
		return err != nil
	})
}

// checkTopics refuses what the shell made of a star, and notes when a rule names no topic that there is.
func checkTopics(ctx context.Context, cmd *cobra.Command, a *client.Admin, rule client.Rule) error {
	pattern := rule.Topics
	if pattern == "" || rule.Role == protocol.RoleKafkaACL {
		return nil
	}
	topics, err := listTopics(ctx, a)
	if err != nil || matchesAnyTopic(pattern, topics) {
		return err
	}
	if allFilesExist([]string{pattern}) {
		return fmt.Errorf("%s is a local file, not a topic: if you typed a *, the shell expanded it, so write it in quotes, like 'calls.*'. "+
			"If you mean a topic that does not exist yet, create it first", pattern)
	}
	text := "no topic is named " + pattern + " yet"
	if before, ok := strings.CutSuffix(pattern, "*"); ok {
		text = "no topic name begins with " + before + " yet"
	}
	if near, ok := nearestPattern(pattern, topics); ok {
		text += ": did you mean " + quotePattern(near) + "?"
	}
	_, err = fmt.Fprintln(cmd.ErrOrStderr(), text)
	return err
}

func accessGrant(contextFile *string) *cobra.Command {
	return ruleCommand(contextFile, "grant", "Grant a role to an identity", func(cmd *cobra.Command, identity string, rule client.Rule) error {
		return withIdentity(cmd.Context(), *contextFile, identity, func(ctx context.Context, a *client.Admin) error {
			if err := checkTopics(ctx, cmd, a, rule); err != nil {
				return err
			}
			if _, err := a.ChangeIdentity(ctx, identity, client.IdentityChange{Grant: []client.Rule{rule}}); err != nil {
				return err
			}
			if err := printResult(cmd.OutOrStdout(), fields{"name": identity}, "%s may %s", identity, ruleText(rule)); err != nil {
				return err
			}
			return noteIneffectiveLimit(ctx, cmd, a, identity, rule)
		})
	})
}

// noteIneffectiveLimit says if the prefix or pattern of a new rule is unlikely to do what the operator wants.
func noteIneffectiveLimit(ctx context.Context, cmd *cobra.Command, a *client.Admin, identity string, rule client.Rule) error {
	if rule.KeyPrefix+rule.KeyPattern+rule.ReplyPrefix == "" || rule.Topics == "*" {
		return nil
	}
	if rule.ReplyPrefix == "" && rule.Topics == client.DefaultReplyTopic {
		_, err := fmt.Fprintln(cmd.ErrOrStderr(), "replies are selected by correlation ID, not by key: did you mean --reply-prefix?")
		return err
	}
	whole, err := a.ExplainAccess(ctx, identity, client.Rule{Role: rule.Role, Topics: strings.TrimSuffix(rule.Topics, "*")})
	if err != nil || !whole.Allowed {
		return err
	}
	_, err = fmt.Fprintf(cmd.ErrOrStderr(), "other rules allow more than this one: %s\n", whole.Reason)
	return err
}

func accessRevoke(contextFile *string) *cobra.Command {
	return ruleCommand(contextFile, "revoke", "Revoke a role from an identity", func(cmd *cobra.Command, identity string, rule client.Rule) error {
		return withIdentity(cmd.Context(), *contextFile, identity, func(ctx context.Context, a *client.Admin) error {
			id, err := a.ChangeIdentity(ctx, identity, client.IdentityChange{Revoke: []client.Rule{rule}})
			if errors.Is(err, client.ErrNotFound) {
				return noSuchRule(ctx, a, identity, rule, err)
			}
			if err != nil {
				return err
			}
			if err = printResult(cmd.OutOrStdout(), fields{"name": identity}, "revoked from %s: %s", identity, ruleText(rule)); err != nil {
				return err
			}
			return noteOverlappingRules(ctx, cmd, a, id, rule)
		})
	})
}

// noteOverlappingRules says if other rules allow the same still.
func noteOverlappingRules(ctx context.Context, cmd *cobra.Command, a *client.Admin, id *client.Identity, rule client.Rule) error {
	rule.Topics, rule.Subscription = strings.TrimSuffix(rule.Topics, "*"), strings.TrimSuffix(rule.Subscription, "*")
	if !rule.Role.OnCluster() && rule.Topics == "" || rule.Role == protocol.RoleKafkaACL {
		return nil
	}
	still, err := a.ExplainAccess(ctx, id.Name, withIdentityName(rule, id.Name))
	if err != nil || !still.Allowed {
		return err
	}
	_, err = fmt.Fprintf(cmd.ErrOrStderr(), "other rules still allow this: %s\n", still.Reason)
	return err
}

// noSuchRule says which rules are like one that an identity does not have.
func noSuchRule(ctx context.Context, a *client.Admin, identity string, rule client.Rule, err error) error {
	id, unknown := a.Identity(ctx, identity)
	if unknown != nil {
		return err
	}
	like := slices.DeleteFunc(slices.Clone(id.Rules), func(r client.Rule) bool { return r.Role != rule.Role })
	if len(like) == 0 {
		like = id.Rules
	}
	if len(like) == 0 {
		return fmt.Errorf("%s has no rules", identity)
	}
	slices.SortStableFunc(like, func(x, y client.Rule) int {
		return spelling.Distance(ruleText(x), ruleText(rule)) - spelling.Distance(ruleText(y), ruleText(rule))
	})
	return fmt.Errorf("%s has no rule %s; it has: %s", identity, ruleText(rule), summariseRules(like))
}

func accessExplain(contextFile *string) *cobra.Command {
	cmd := ruleCommand(contextFile, "explain", "Show whether an identity may do something, and why", func(cmd *cobra.Command, identity string, rule client.Rule) error {
		if strings.Contains(rule.Topics+rule.Subscription, "*") {
			return errors.New("explain takes one topic and one subscription, without a *")
		}
		allowed := false
		name, _, _ := strings.Cut(identity, protocol.SubjectSeparator)
		err := withIdentity(cmd.Context(), *contextFile, name, func(ctx context.Context, a *client.Admin) error {
			if _, err := a.Identity(ctx, name); err != nil {
				return err
			}
			if err := checkTopics(ctx, cmd, a, rule); err != nil {
				return err
			}
			answer, err := a.ExplainAccess(ctx, identity, withIdentityName(rule, identity))
			if err != nil {
				return err
			}
			allowed = answer.Allowed
			text := "no: " + answer.Reason
			switch {
			case allowed:
				text = "yes: " + answer.Reason
			case !answer.On:
				text += "; access control is off, so it is allowed anyway"
			}
			return printResult(cmd.OutOrStdout(), fields{"allowed": allowed, "reason": answer.Reason, "access_control": answer.On}, "%s", text)
		})
		if err == nil && !allowed {
			return exitCode(1)
		}
		return err
	})
	cmd.Use = "explain IDENTITY ROLE [TOPIC]"
	cmd.Long = "Show whether an identity may do something, and why.\n\nFor one member of a fleet, write IDENTITY:SUBJECT. With --key-pattern, the answer is yes only if all keys " +
		"that match are permitted.\n\nThe exit code is 0 for yes and 1 for no."
	return cmd
}
