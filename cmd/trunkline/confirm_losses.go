package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/bytesize"
	"github.com/trunkline/trunkline/internal/ops/definitions"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/jsonsession"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

// flagValue returns the value of a flag, or nil if it was not given.
func flagValue[T any](cmd *cobra.Command, name string, get func(string) (T, error)) *T {
	value, err := get(name)
	if err != nil || !cmd.Flags().Changed(name) {
		return nil
	}
	return &value
}

// isOn reports whether a boolean flag is true.
func isOn(cmd *cobra.Command, name string) bool { return cmd.Flag(name).Value.String() == "true" }

// contents says how much a topic holds, or returns "" if it is empty. A partition that does not answer is an error.
func contents(t *client.TopicDescription) (text string, err error) {
	var records, keys, size uint64
	for _, p := range t.Partitions {
		records, keys, size = records+p.Gaps.Count(p.Start, p.Next), keys+p.Keys, size+p.Bytes
		if p.Epoch > 0 && !newPartitionRow(p).known() {
			err = fmt.Errorf("no replica of partition %d answered", p.Partition)
		}
	}
	switch {
	case keys > 0:
		text = fmt.Sprintf("%s holds %s in %s", t.Name, phrase.Plural(int(keys), "key"), phrase.Size(size))
	case records > 0:
		text = fmt.Sprintf("%s holds %s in %s", t.Name, phrase.Plural(int(records), "record"), phrase.Size(size))
	}
	return text, err
}

func backlogText(l *client.SubscriptionLag) string {
	return fmt.Sprintf("%s has %s and %s", nameCell(l.Subscription),
		phrase.Plural(len(l.Consumers), "consumer"), phrase.Plural(int(l.Records), "unacknowledged record"))
}

func topicLoss(ctx context.Context, c *client.Client, _ *cobra.Command, args []string) (losses []string, err error) {
	t, err := describeAfterElection(ctx, c.Admin().DescribeTopic, args[0])
	if err != nil {
		return nil, err
	}
	held, unknown := contents(t)
	if held != "" {
		losses = append(losses, held)
	}
	groups := newGroupLags(ctx, c.Admin(), args[0])
	lags, err := groups.withSubscriptions(ctx, args[0])
	for _, l := range lags {
		if len(l.Consumers) > 0 || l.Records > 0 {
			losses = append(losses, backlogText(&l))
		}
	}
	return losses, errors.Join(unknown, err, groups.missing())
}

func alterLoss(ctx context.Context, c *client.Client, cmd *cobra.Command, args []string) (losses []string, err error) {
	t, err := describeAfterElection(ctx, c.Admin().DescribeTopic, args[0])
	if err != nil {
		return nil, err
	}
	f := cmd.Flags()
	settings, _ := f.GetStringArray("kafka-setting")
	change := client.TopicChange{
		Retention: flagValue(cmd, "retention", f.GetDuration), QueueRetention: flagValue(cmd, "queue-retention", f.GetBool),
		CompactionLag: flagValue(cmd, "compaction-lag", f.GetDuration), LogCompaction: flagValue(cmd, "log-compaction", f.GetBool),
		TombstoneRetention: flagValue(cmd, "tombstone-retention", f.GetDuration), KafkaSettings: strings.Join(settings, " "),
		RetentionBytes: flagValue(cmd, "retention-bytes", func(name string) (uint64, error) {
			size, err := bytesize.Parse(cmd.Flag(name).Value.String())
			return uint64(size), err
		}),
	}
	if loss := definitions.TopicLoss(t.Name, t.Config, change); loss != "" {
		losses = append(losses, loss)
	}
	if partitions, _ := f.GetInt("partitions"); partitions > len(t.Partitions) {
		losses = append(losses, "keys move to other partitions, so their newer records may overtake older ones")
	}
	held, err := contents(t)
	switch {
	case len(losses) == 0:
		return nil, nil
	case held == "":
		return nil, err
	}
	return append(losses, held), err
}

func backlogLoss(ctx context.Context, c *client.Client, _ *cobra.Command, args []string) ([]string, error) {
	lags, err := c.Admin().Lag(ctx, args[0])
	i := slices.IndexFunc(lags, func(l client.SubscriptionLag) bool { return l.Subscription == args[1] })
	if i < 0 || lags[i].Records == 0 {
		return nil, err
	}
	return []string{backlogText(&lags[i])}, err
}

// filterLoss gives an upper bound, because only a read of the whole backlog could tell which records match.
func filterLoss(ctx context.Context, c *client.Client, cmd *cobra.Command, args []string) ([]string, error) {
	if isOn(cmd, "all") {
		return nil, nil
	}
	backlog, err := backlogLoss(ctx, c, cmd, args)
	if len(backlog) == 0 {
		return nil, err
	}
	return append(backlog, "it will skip those that the new filter does not match"), err
}

func policyLoss(ctx context.Context, c *client.Client, cmd *cobra.Command, args []string) ([]string, error) {
	if !mergePolicy(cmd, new(client.JobPolicy), client.JobPolicy{}) {
		return nil, nil
	}
	old, err := c.Admin().SubscriptionPolicy(ctx, args[0], args[1])
	if err != nil {
		return nil, err
	}
	var given client.JobPolicy
	given.MaxAttempts, _ = cmd.Flags().GetInt("max-attempts")
	given.DeadLetterTopic, _ = cmd.Flags().GetString("dead-letter-topic")
	given.KeyPattern, _ = cmd.Flags().GetString("key-pattern")
	next := old.JobPolicy
	mergePolicy(cmd, &next, given)
	loss := definitions.PolicyLoss(old.JobPolicy, next)
	if loss == "" {
		return nil, nil
	}
	backlog, err := backlogLoss(ctx, c, cmd, args)
	return append([]string{loss}, backlog...), err
}

func seekLoss(ctx context.Context, c *client.Client, cmd *cobra.Command, args []string) ([]string, error) {
	f := seekFlags{earliest: isOn(cmd, "to-earliest"), latest: isOn(cmd, "to-latest"), force: isOn(cmd, "force"), discard: isOn(cmd, "discard"), dryRun: true}
	f.offset, _ = cmd.Flags().GetUint64("to-offset")
	f.time, _ = cmd.Flags().GetString("to-time")
	f.shift, _ = cmd.Flags().GetInt64("shift")
	f.partitions, _ = cmd.Flags().GetUintSlice("partitions")
	seek, err := f.parse(time.Now(), cmd.Flags().Changed)
	if err != nil || isOn(cmd, "dry-run") {
		return nil, nil //nolint:nilerr // the command itself refuses the flags
	}
	moves, err := c.Admin().SeekSubscription(ctx, args[0], args[1], seek)
	gaps := topicGaps(ctx, c.Admin(), args[0])
	var skipped uint64
	for _, m := range moves {
		switch {
		case m.Discarded > 0:
			skipped += m.Discarded
		case m.Existed:
			skipped += gaps[int(m.Partition)].Count(m.From, m.To)
		}
	}
	if skipped == 0 {
		return nil, err
	}
	return []string{fmt.Sprintf("%s skips %s", args[1], phrase.Plural(int(skipped), "unacknowledged record"))}, err
}

// prefixLoss does not ask about a single key, which the user has named, and which kv put would replace as well.
func prefixLoss(cmd *cobra.Command, contextFile string, args []string) ([]string, error) {
	if !isOn(cmd, "prefix") {
		return nil, nil
	}
	keys := 0
	err := withBucket(cmd, contextFile, args[0], func(ctx context.Context, b *client.Bucket, stall *stallTimer) error {
		for _, err := range b.Keys(ctx, args[1]) {
			if err != nil {
				return err
			}
			stall.restart()
			keys++
		}
		return nil
	})
	if keys == 0 {
		return nil, err
	}
	return []string{fmt.Sprintf("%s has %s with the prefix %q", args[0], phrase.Plural(keys, "key"), args[1])}, err
}

func objectLoss(ctx context.Context, c *client.Client, _ *cobra.Command, args []string) ([]string, error) {
	b, err := c.Bucket(ctx, args[0])
	if err != nil {
		return nil, err
	}
	info, err := b.StatObject(ctx, args[1])
	if err != nil {
		return nil, err
	}
	return []string{fmt.Sprintf("object %s has %s", args[1], phrase.Size(uint64(info.Size)))}, nil
}

func sessionLoss(ctx context.Context, c *client.Client, _ *cobra.Command, args []string) ([]string, error) {
	id, err := phrase.UnescapeID(args[0])
	if err != nil {
		return nil, err
	}
	d, err := c.Admin().DescribeSession(ctx, id)
	if err != nil {
		return nil, err
	}
	details := jsonsession.NewDetails(d)
	losses := []string{fmt.Sprintf("session %s has %s and %s", args[0],
		phrase.Plural(len(details.Subscriptions), "subscription"), phrase.Plural(details.Unacknowledged, "unacknowledged message"))}
	for _, l := range details.Topics {
		if l.Behind > 0 {
			losses = append(losses, fmt.Sprintf("it has not read %s of %s", phrase.Plural(int(l.Behind), "record"), l.Topic))
		}
	}
	return losses, nil
}

func cancellationLoss(cmd *cobra.Command, contextFile string, args []string) ([]string, error) {
	if hasSelection(cmd) {
		return usingCluster(selectionLoss)(cmd, contextFile, args)
	}
	if args[1] == "-" {
		return []string{"no worker will receive the messages whose IDs you enter"}, nil
	}
	return []string{"no worker will receive " + phrase.Plural(len(args)-1, "message")}, nil
}

func identityLoss(ctx context.Context, c *client.Client, _ *cobra.Command, args []string) (losses []string, err error) {
	access, err := c.Admin().Access(ctx)
	if err != nil {
		return nil, err
	}
	for _, id := range access.Identities {
		if id.Name == args[0] {
			losses = append(losses, fmt.Sprintf("identity %s has %s and %s", id.Name,
				phrase.Plural(len(id.Credentials), "credential"), phrase.Plural(len(id.Rules), "rule")))
		}
	}
	return losses, nil
}

func transactionLoss(ctx context.Context, c *client.Client, _ *cobra.Command, args []string) ([]string, error) {
	id, err := phrase.UnescapeID(args[0])
	if err != nil {
		return nil, err
	}
	return abortLoss(ctx, c.Admin(), phrase.EscapeID(id))
}

// abortLoss also asks about a transaction that is not listed, because its ID may have one by the time of the abort.
func abortLoss(ctx context.Context, a health.TransactionAdmin, id string) ([]string, error) {
	all, err := health.ListTransactions(ctx, a)
	if err != nil {
		return nil, err
	}
	for _, t := range all.Open {
		if t.ID == id {
			return []string{fmt.Sprintf("transaction %s loses what it has written and acknowledged for %s in %s: %s", t.ID,
				formatAge(1, t.AgeMS), phrase.Plural(len(t.Partitions), "partition"), cmp.Or(t.PartitionNames(), "-"))}, nil
		}
	}
	return []string{fmt.Sprintf("transaction %s is not listed now; if it is open, all its records and acknowledgements are lost", id)}, nil
}

func clusterDirectoryLoss(cmd *cobra.Command, _ string, _ []string) ([]string, error) {
	return directoryLoss("the cluster is removed with all its topics", cmd.Flag("dir").Value.String())
}

func brokerDirectoryLoss(cmd *cobra.Command, _ string, args []string) ([]string, error) {
	id, err := strconv.Atoi(args[0])
	if err != nil {
		return nil, nil //nolint:nilerr // the command itself refuses the ID
	}
	dir := filepath.Join(cmd.Flag("dir").Value.String(), "broker-"+strconv.Itoa(id))
	return directoryLoss(fmt.Sprintf("the data of broker %d is removed", id), dir)
}

func directoryLoss(what, dir string) ([]string, error) {
	var size uint64
	// The separator makes the walk follow a directory that is a symbolic link.
	err := filepath.WalkDir(dir+string(filepath.Separator), func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if info, err := entry.Info(); err == nil {
				size += uint64(info.Size())
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // running brokers remove files
			return nil
		}
		return err
	})
	if size == 0 {
		return nil, err
	}
	return []string{fmt.Sprintf("%s; %s holds %s", what, dir, phrase.Size(size))}, err
}
