package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/policydefaults"
	"github.com/trunkline/trunkline/protocol"
)

// policyRow is a policy as JSON. Zero stands for the default.
type policyRow struct {
	LeaseMS         int64  `json:"lease_ms"`
	Ordered         bool   `json:"ordered"`
	MaxAttempts     int    `json:"max_attempts"`
	MinDelayMS      int64  `json:"min_delay_ms"`
	MaxDelayMS      int64  `json:"max_delay_ms"`
	DeadLetterTopic string `json:"dead_letter_topic"`
	KeyPattern      string `json:"key_pattern"`
	Author          string `json:"author"`
	Effective       fields `json:"effective"` // the durations with their defaults applied
}

func subscriptionPolicy(contextFile *string) *cobra.Command {
	var given client.JobPolicy
	cmd := withJSON(&cobra.Command{
		Use: "policy TOPIC SUBSCRIPTION", Short: "Show or change the policy of a shared subscription", Args: cobra.ExactArgs(2),
		Long: `Show or change the policy of a shared subscription.

Only the settings that you give are changed, and workers may keep running. A worker that starts later changes only the settings that its own policy names.`,
		Example: `  trunkline subscription policy texts delivery
  trunkline subscription policy texts delivery --max-attempts 5 --dead-letter-topic texts-dead`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			info, err := a.SubscriptionPolicy(ctx, args[0], args[1])
			if err == nil && mergePolicy(cmd, &info.JobPolicy, given) {
				info, err = a.SetSubscriptionPolicy(ctx, args[0], args[1], info.JobPolicy)
			}
			if err != nil {
				return addListHint("trunkline subscription list "+args[0], err)
			}
			return printPolicy(cmd, info)
		}),
	})
	f := cmd.Flags()
	f.DurationVar(&given.Lease, "lease", 0, "how long an unreachable worker keeps a message; 0: the default")
	f.BoolVar(&given.Ordered, "ordered", false, "deliver the messages of a key one at a time; --ordered=false turns it off")
	f.IntVar(&given.MaxAttempts, "max-attempts", 0, "give up on a message after this many attempts; 0: no limit")
	f.DurationVar(&given.MinDelay, "min-delay", 0, "delay before the second attempt; 0: the default")
	f.DurationVar(&given.MaxDelay, "max-delay", 0, "longest delay between attempts; 0: the default")
	f.StringVar(&given.DeadLetterTopic, "dead-letter-topic", "", `topic for rejected and exhausted messages; "": TOPIC.dead; ":drop": keep none`)
	f.StringVar(&given.KeyPattern, "key-pattern", "", `deliver only messages whose keys match, such as meters/+/reading; "": all`)
	return cmd
}

// mergePolicy copies the settings whose flags were given, and reports whether there were any.
func mergePolicy(cmd *cobra.Command, p *client.JobPolicy, given client.JobPolicy) (changed bool) {
	for flag, set := range map[string]func(){
		"lease":             func() { p.Lease = given.Lease },
		"ordered":           func() { p.Ordered = given.Ordered },
		"max-attempts":      func() { p.MaxAttempts = given.MaxAttempts },
		"min-delay":         func() { p.MinDelay = given.MinDelay },
		"max-delay":         func() { p.MaxDelay = given.MaxDelay },
		"dead-letter-topic": func() { p.DeadLetterTopic = given.DeadLetterTopic },
		"key-pattern":       func() { p.KeyPattern = given.KeyPattern },
	} {
		if cmd.Flags().Changed(flag) {
			set()
			changed = true
		}
	}
	return changed
}

func printPolicy(cmd *cobra.Command, p client.PolicyInfo) error {
	if wantsJSON(cmd) {
		minDelay := cmp.Or(p.MinDelay, policydefaults.MinDelay)
		return printJSON(cmd.OutOrStdout(), policyRow{
			LeaseMS: p.Lease.Milliseconds(), Ordered: p.Ordered, MaxAttempts: p.MaxAttempts, MinDelayMS: p.MinDelay.Milliseconds(),
			MaxDelayMS: p.MaxDelay.Milliseconds(), DeadLetterTopic: p.DeadLetterTopic, KeyPattern: p.KeyPattern, Author: p.Author,
			Effective: fields{
				"lease_ms": cmp.Or(p.Lease, policydefaults.Lease).Milliseconds(), "min_delay_ms": minDelay.Milliseconds(),
				"max_delay_ms": max(cmp.Or(p.MaxDelay, policydefaults.MaxDelay), minDelay).Milliseconds(),
			},
		})
	}
	duration := func(d time.Duration) string {
		if d == 0 {
			return "default"
		}
		return d.String()
	}
	attempts := "no limit"
	if p.MaxAttempts > 0 {
		attempts = strconv.Itoa(p.MaxAttempts)
	}
	return table(cmd.OutOrStdout(), "SETTING\tVALUE", [][2]string{
		{"lease", duration(p.Lease)},
		{"ordered", strconv.FormatBool(p.Ordered)},
		{"max-attempts", attempts},
		{"min-delay", duration(p.MinDelay)},
		{"max-delay", duration(p.MaxDelay)},
		{"dead-letter-topic", cmp.Or(p.DeadLetterTopic, "default, "+protocol.DefaultDeadLetterTopic(cmd.Flags().Arg(0)))},
		{"key-pattern", cmp.Or(p.KeyPattern, "-")},
		{"author", cmp.Or(p.Author, "-")},
	}, func(r [2]string) string { return fmt.Sprintf("%s\t%s", r[0], printable(r[1])) })
}
