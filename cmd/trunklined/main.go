// Command trunklined runs one broker of a Trunkline cluster.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/internal/program"
)

// exitPermanent (EX_CONFIG of sysexits.h) tells a supervisor not to start this broker again before somebody has done something.
const exitPermanent = 78

// permanentError is an error that a new process would meet again.
type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	err := command().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(broker.Stderr, "trunklined:", err)
		os.Exit(exitCode(err))
	}
}

func exitCode(err error) int {
	if errors.Is(err, errLosses) {
		return exitLosses
	}
	if errors.As(err, &permanentError{}) || errors.As(err, new(*broker.KeyError)) || errors.Is(err, broker.ErrPermanent) ||
		errors.Is(err, broker.ErrDecommissioned) || errors.Is(err, broker.ErrOutdated) {
		return exitPermanent
	}
	return 1
}

// shortFlags gives some keys a second flag, which is the one that `trunkline local up` has.
var shortFlags = map[string]string{"restore.url": "restore", "restore.at": "at"}

const daemonHelp = `trunklined runs one broker. Without any configuration, it forms a single-broker cluster in ./trunkline-data.

Settings come from a YAML file, environment variables (log.level is TRUNKLINE_LOG_LEVEL) and flags (--log-level), each
overriding the one before. On SIGTERM the broker redirects its clients, hands over its leaderships and exits.

An empty variable is ignored. An unknown one causes a warning, or an error if it resembles a key or begins with
TRUNKLINE_AUTH_ or TRUNKLINE_TLS_.

Every start, and --check, examines the keys, paths, certificates, addresses and limits, and that a listener on a network
has access control and TLS. Run --check as the broker's user. Warnings, such as those about secrets that every user can
read or about too few open files, do not prevent a start.

The exit code is 0 after SIGTERM. It is 78 if a restart will not help, because the configuration or one of its files
is invalid, the data cannot be used, or the cluster refuses the broker. It is 1 after any other failure, such as a busy
port or a full disk. The broker reports its readiness, the reason if it is not ready, and its liveness to a service
manager that supports sd_notify(3).`

func command() *cobra.Command {
	var file string
	var printConfig, checkOnly bool
	values := map[string]*string{}
	cmd := &cobra.Command{
		Use:   "trunklined",
		Short: "Run a broker of a Trunkline cluster",
		Long:  daemonHelp,
		Example: `  trunklined
  trunklined --config /etc/trunkline/trunkline.yaml
  trunklined --config /etc/trunkline/trunkline.yaml --check
  trunklined --config trunkline.yaml --log-format json --print-config`,
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		Version:       program.Version(broker.Version),
		RunE: func(cmd *cobra.Command, _ []string) error {
			flags := map[string]string{}
			for _, k := range broker.Keys() {
				if cmd.Flags().Changed(k.Flag()) || cmd.Flags().Changed(shortFlags[k.Name]) {
					flags[k.Name] = *values[k.Name]
				}
			}
			if printConfig {
				return writeConfig(cmd.OutOrStdout(), file, flags)
			}
			broker.LimitMemory() // the check compares the configured limits with it
			cfg, warnings, err := broker.Check(cmd.Context(), file, os.Environ(), flags)
			if err != nil || checkOnly {
				return reportCheck(cmd, warnings, err)
			}
			for {
				if err := run(cmd.Context(), cfg); !errors.Is(err, broker.ErrRestart) {
					return err
				}
			}
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "YAML configuration file")
	cmd.Flags().BoolVar(&printConfig, "print-config", false, "print the effective configuration, without secrets, and exit")
	cmd.Flags().BoolVar(&checkOnly, "check", false, "list all problems with the configuration, its files and this machine, and exit")
	cmd.MarkFlagsMutuallyExclusive("check", "print-config")
	for _, k := range broker.Keys() {
		values[k.Name] = cmd.Flags().String(k.Flag(), "", k.Doc)
		program.ShowType(cmd.Flags().Lookup(k.Flag()), k.Type())
		if short := shortFlags[k.Name]; short != "" {
			cmd.Flags().StringVar(values[k.Name], short, "", "short for --"+k.Flag())
		}
	}
	cmd.AddCommand(salvageCommand(), replayCommand())
	cmd.AddCommand(program.ManualCommand("8"))
	program.Finish(cmd)
	explain := cmd.FlagErrorFunc()
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return permanentError{explain(cmd, err)} })
	return cmd
}

func writeConfig(w io.Writer, file string, flags map[string]string) error {
	cfg, err := broker.Load(file, os.Environ(), flags)
	if err != nil {
		return permanentError{err}
	}
	if cfg.Alarms.Webhook != "" {
		cfg.Alarms.Webhook = "<secret>" // For chat services, the URL is the credential.
	}
	text, err := cfg.YAML()
	if err != nil {
		return err
	}
	_, err = w.Write(text)
	return err
}

// reportCheck prints the warnings, and leaves the errors to main.
func reportCheck(cmd *cobra.Command, warnings []broker.KeyError, err error) error {
	for _, w := range warnings {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s: %s\n", w.Key, w.Reason)
	}
	if err == nil {
		fmt.Fprintln(cmd.OutOrStdout(), "The check found no errors.")
	}
	return err
}

func run(ctx context.Context, cfg broker.Config) (err error) {
	ignoreSignals()
	pages := newConsole(cfg)
	defer func() { _ = pages.Close() }()
	cfg.Console = pages
	opened := extendStartWhileRestoring(cfg)
	b, err := broker.Open(ctx, cfg)
	opened()
	if err != nil {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return nil // asked to stop while starting
		}
		return err
	}
	pages.Attach(b)
	fmt.Fprintln(broker.Stderr, b.Welcome())
	beside, cancel := context.WithCancelCause(ctx)
	wait := supervise(beside, b)
	defer func() { cancel(err); wait() }()
	end, err := watchAlarms(beside, cfg, b)
	if err != nil {
		return errors.Join(err, b.Close())
	}
	defer func() { cancel(err); end() }()
	return b.Run(ctx)
}
