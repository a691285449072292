package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	export "github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
)

// topicRestore is one run of `archive restore-topic`.
type topicRestore struct {
	url, name, at, dir string
	options            export.ImportOptions
	archive            *archive.Archive
}

func archiveRestoreTopic(contextFile *string) *cobra.Command {
	var r topicRestore
	cmd := &cobra.Command{
		Use:   "restore-topic URL NAME",
		Short: "Recover one topic from the archive into a running cluster",
		Long: `Recover a topic as it was just before its latest deletion, or at the time given with --at. The topic gets
its settings, its committed records with their offsets, its subscriptions and the offsets of its Kafka groups. Under its
original name, new records continue above every offset that the original has issued.

A topic that returns under its name as it was deleted goes into service at once. With --at, --topic or
--subscriptions=false, it is held until 'trunkline topic resume', so that it cannot repeat what the original has done.

The command runs trunklined on this machine, and needs room for two copies of the topic in --dir. If it is interrupted,
run it again for the same time. The exit code is 3 if the topic lacks something that the command has listed.`,
		Example: `  trunkline archive restore-topic s3://backups/prod calls
  trunkline archive restore-topic s3://backups/prod calls --at 2026-03-01T09:30:00Z --topic calls-morning`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.url, r.name = args[0], args[1]
			r.options.Topic, r.options.Warnings = cmp.Or(r.options.Topic, r.name), cmd.ErrOrStderr()
			r.options.Hold = chosenHold(cmd)
			for _, name := range []string{r.name, r.options.Topic} {
				if !protocol.ValidName(name) {
					return fmt.Errorf("%q is not a valid topic name", name)
				}
			}
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error { return r.run(cmd, c) })
		},
	}
	cmd.Flags().StringVar(&r.at, "at", "", "time or age to restore (default: just before the topic was deleted)")
	cmd.Flags().StringVar(&r.options.Topic, "topic", "", "topic to create (default: the original name)")
	cmd.Flags().IntVar(&r.options.Replicas, "replicas", 0, "number of replicas (default: the original number)")
	cmd.Flags().BoolVar(&r.options.Subscriptions, "subscriptions", true, "restore the subscriptions and Kafka consumer groups too")
	cmd.Flags().StringVar(&r.dir, "dir", ".", "where to create the working directory, which is removed at the end")
	addHoldFlag(cmd)
	return cmd
}

func (r *topicRestore) run(cmd *cobra.Command, c *client.Client) (err error) {
	ctx := cmd.Context()
	if r.archive, err = openArchive(cmd, r.url); err != nil {
		return err
	}
	cut, err := r.findCut(cmd)
	if err != nil {
		return err
	}
	work := filepath.Join(r.dir, fmt.Sprintf("restore-%s-%d", r.name, cut.TimeMs))
	_, missing := os.Stat(work)
	exists, err := checkTarget(ctx, c.Admin(), r.options.Topic, missing == nil)
	if err != nil {
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "restoring %s as of %s, by way of %s\n", r.name, archiveTime(cut.Time()), work)
	if err := os.MkdirAll(work, 0o700); err != nil {
		return err
	}
	// Both the replay and the import skip what an earlier run has done.
	exports := filepath.Join(work, "export")
	losses := r.replay(cmd, cut.Seq, work, "--out="+exports)
	if losses != nil && !errors.Is(losses, exitLosses) {
		return losses
	}
	undoesDeletion := false
	if r.options.Topic == r.name {
		if undoesDeletion, err = r.findIssued(cmd, cut, work, exists); err != nil {
			return err
		}
	}
	if r.options.Hold == nil {
		r.options.Hold = new(!undoesDeletion || !r.options.Subscriptions || cmd.Flags().Changed("at"))
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "importing into %s\n", r.options.Topic)
	if err := importTopic(cmd, c, filepath.Join(exports, r.name), r.options); err != nil {
		return fmt.Errorf("%w; to continue, repeat the command (it restores the time %s)", err, archiveTime(cut.Time()))
	}
	return cmp.Or(os.RemoveAll(work), losses)
}

// replay replays the topic up to a cut, and leaves its ends in the working directory.
func (r *topicRestore) replay(cmd *cobra.Command, cut uint64, work string, flags ...string) error {
	flags = append(flags, "--topic="+r.name, "--ends="+endsFile(work, cut))
	return runReplay(cmd, r.url, cut, filepath.Join(work, "replicas"), flags...)
}

// checkTarget reports whether a topic exists. Before a long replay, it refuses one that the import would refuse.
func checkTarget(ctx context.Context, admin *client.Admin, topic string, resumes bool) (exists bool, _ error) {
	d, err := admin.DescribeTopic(ctx, topic)
	if errors.Is(err, protocol.ErrTopicNotFound) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	isUsed := func(p client.PartitionDescription) bool { return p.Hold.Held() || p.Gaps.Count(0, p.Next) > 0 }
	if !resumes && slices.ContainsFunc(d.Partitions, isUsed) {
		return true, fmt.Errorf("topic %s exists and has been written to: choose another name with --topic, or delete it first", topic)
	}
	return true, nil
}

func (r *topicRestore) findCut(cmd *cobra.Command) (*archive.Cut, error) {
	if !cmd.Flags().Changed("at") {
		fmt.Fprintf(cmd.ErrOrStderr(), "searching the archive for the deletion of %s\n", r.name)
		return beforeDeletion(cmd.Context(), r.archive.WithRetries(), r.name)
	}
	now := time.Now()
	at, err := parseTime(now, r.at)
	if err != nil {
		return nil, fmt.Errorf("--at: %w", err)
	}
	if at.After(now) {
		return nil, fmt.Errorf("--at %s is in the future", archiveTime(at))
	}
	c, err := r.archive.At(cmd.Context(), at)
	if err != nil {
		return nil, err
	}
	existed, err := r.existsAt(cmd.Context(), c)
	if err == nil && !existed {
		err = fmt.Errorf("topic %s did not exist at %s", r.name, archiveTime(c.Time()))
	}
	return c, err
}

func (r *topicRestore) existsAt(ctx context.Context, c *archive.Cut) (bool, error) {
	s, err := r.archive.State(ctx, c.Seq)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(slices.Collect(maps.Values(s.Groups)), func(g archive.Group) bool { return g.Topic == r.name }), nil
}

// beforeDeletion returns the last cut before the latest deletion of a topic.
func beforeDeletion(ctx context.Context, a *archive.Archive, topic string) (*archive.Cut, error) {
	const maxSuggestions = 10
	head, err := a.Latest(ctx)
	if err != nil {
		return nil, err
	}
	var others []string
	for c, err := range a.Deletions(ctx, head) {
		if err != nil {
			return nil, err
		}
		for _, name := range c.Deleted {
			if name == topic {
				return a.Cut(ctx, c.Seq-1)
			}
			if len(others) < maxSuggestions && !slices.Contains(others, name) {
				others = append(others, name)
			}
		}
	}
	err = fmt.Errorf("the archive has no deletion of topic %s up to %s: choose a time with --at", topic, archiveTime(head.Time()))
	if len(others) > 0 {
		err = fmt.Errorf("%w, or a topic that was deleted, such as %s", err, strings.Join(others, ", "))
	}
	return nil, err
}

// runReplay runs `trunklined replay`, because this program does not contain the state machines.
func runReplay(cmd *cobra.Command, url string, cut uint64, dir string, flags ...string) error {
	daemon, err := daemonBinary()
	if err != nil {
		return err
	}
	keyFile, _ := cmd.Flags().GetString("key-file")
	args := append([]string{"replay", url, fmt.Sprint("--cut=", cut), "--dir=" + dir, "--key-file=" + keyFile}, flags...)
	child := exec.CommandContext(cmd.Context(), daemon, args...)
	child.Stdout, child.Stderr = cmd.ErrOrStderr(), cmd.ErrOrStderr()
	child.Cancel = func() error { return child.Process.Signal(syscall.SIGTERM) } // it then saves its progress
	if err = child.Run(); err == nil {
		return nil
	}
	if child.ProcessState.ExitCode() == int(exitLosses) {
		return exitLosses
	}
	return fmt.Errorf("trunklined replay: %w", err)
}

// verifyByReplay restores a cut into a temporary directory.
func verifyByReplay(cmd *cobra.Command, url string, cut uint64) error {
	dir, err := os.MkdirTemp("", "trunkline-replay-")
	if err != nil {
		return err
	}
	return errors.Join(runReplay(cmd, url, cut, dir), os.RemoveAll(dir))
}
