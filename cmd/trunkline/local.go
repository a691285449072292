//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
)

// startTimeout bounds how long brokers may take to become ready.
const startTimeout = 60 * time.Second

func localCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "local",
		Short: "Run a cluster of real broker processes on this machine",
		Example: `  trunkline local up --dir /tmp/tl --brokers 3
  trunkline local up --dir /tmp/tk --listeners kafka,mqtt
  trunkline local address kafka --dir /tmp/tk
  trunkline local up --dir /tmp/tm --listeners mqtt --mqtt-rule 'meters/{key}/reading=readings'
  trunkline local up --dir /tmp/copy --restore file:///var/backups/trunkline --at 2026-05-04T12:30:00Z
  trunkline local kill 2 --dir /tmp/tl     # SIGKILL
  trunkline local start 2 --dir /tmp/tl
  trunkline local join --dir /tmp/tl       # one more broker
  trunkline local down --dir /tmp/tl       # stop all and remove their files`,
	}
	cmd.PersistentFlags().StringVar(&dir, "dir", "", "directory of the cluster (required)")
	if err := cmd.MarkPersistentFlagRequired("dir"); err != nil {
		panic(err) // the flag is defined one line above
	}
	cmd.AddCommand(localUp(&dir), localJoin(&dir), localStatus(&dir), localAddress(&dir), localDown(&dir))
	for _, a := range localActions {
		cmd.AddCommand(a.command(&dir))
	}
	return cmd
}

// localAction does one thing to one broker.
type localAction struct {
	name, short string
	do          func(context.Context, *localcluster.Cluster, int) error
}

var localActions = []localAction{
	{"kill", "kill a broker (SIGKILL)", func(ctx context.Context, c *localcluster.Cluster, id int) error { return c.Kill(ctx, id) }},
	{"stop", "drain and stop a broker (SIGTERM)", func(ctx context.Context, c *localcluster.Cluster, id int) error { return c.Stop(ctx, id) }},
	{"pause", "freeze a broker (SIGSTOP)", func(_ context.Context, c *localcluster.Cluster, id int) error { return c.Pause(id) }},
	{"resume", "resume a frozen broker (SIGCONT)", func(_ context.Context, c *localcluster.Cluster, id int) error { return c.Resume(id) }},
	{"start", "start a stopped broker and wait until it is ready", func(ctx context.Context, c *localcluster.Cluster, id int) error {
		ctx, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		return c.Start(ctx, id)
	}},
	{"forget", "remove the directory of a decommissioned broker that has stopped", func(_ context.Context, c *localcluster.Cluster, id int) error {
		return c.Remove(id)
	}},
}

func (a localAction) command(dir *string) *cobra.Command {
	return &cobra.Command{
		Use: a.name + " ID", Short: strings.ToUpper(a.short[:1]) + a.short[1:], Args: cobra.ExactArgs(1),
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) (ids []cobra.Completion, _ cobra.ShellCompDirective) {
			if c, err := localcluster.Open(*dir); err == nil && len(args) == 0 {
				for _, b := range c.Brokers() {
					ids = append(ids, strconv.Itoa(b.ID))
				}
			}
			return ids, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := strconv.Atoi(args[0])
			if err != nil {
				return fmt.Errorf("%q is not a broker ID", args[0])
			}
			c, err := localcluster.Open(*dir)
			if err != nil {
				return err
			}
			return a.do(cmd.Context(), c, id)
		},
	}
}

func localUp(dir *string) *cobra.Command {
	var brokers int
	var set, listeners, rules []string
	var archives localArchiveFlags
	cmd := &cobra.Command{
		Use: "up", Short: "Start a new or stopped cluster and wait until it is ready", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			spec, err := localSpec(listeners, set, rules)
			if err != nil {
				return err
			}
			if err := archives.apply(cmd, &spec); err != nil {
				return err
			}
			spec.Dir, spec.Brokers = *dir, brokers
			if spec.Binary, err = daemonBinary(); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), startTimeout)
			defer cancel()
			if spec.Restores() {
				ctx = cmd.Context()
			}
			c, err := localcluster.UpAgain(ctx, spec)
			if errors.Is(err, localcluster.ErrNoCluster) {
				c, err = localcluster.Up(ctx, spec)
			}
			if err != nil {
				return err
			}
			archives.warn(cmd, c.Context())
			if has := len(c.Brokers()); cmd.Flags().Changed("brokers") && has != brokers {
				fmt.Fprintf(cmd.ErrOrStderr(), "the existing cluster has %s, not %d: `trunkline local join` adds one\n", phrase.Plural(has, "broker"), brokers)
			}
			return printLocal(cmd.OutOrStdout(), c)
		},
	}
	archives.register(cmd)
	cmd.Flags().IntVar(&brokers, "brokers", 3, "number of brokers in a new cluster")
	cmd.Flags().StringArrayVar(&set, "set", nil, "key=value for the configuration of every broker (repeatable)")
	cmd.Flags().StringSliceVar(&listeners, "listeners", nil, "listeners of a new cluster besides the native one: kafka, mqtt (on loopback, without a password)")
	cmd.Flags().StringArrayVar(&rules, "mqtt-rule", nil, "PATTERN=TOPIC that maps MQTT topic names to a topic and its keys (repeatable)")
	return cmd
}

// localSpec checks the flags of `local up` that configure the brokers.
func localSpec(listeners, set, rules []string) (localcluster.Spec, error) {
	spec := localcluster.Spec{Config: map[string]string{}}
	for _, name := range listeners {
		switch name {
		case "native": // it is always on
		case "kafka":
			spec.Kafka = true
		case "mqtt":
			spec.MQTT = true
		default:
			return spec, fmt.Errorf("--listeners %q: the listeners are native, kafka and mqtt", name)
		}
	}
	for _, kv := range set {
		key, value, ok := strings.Cut(kv, "=")
		if !ok {
			return spec, fmt.Errorf("--set %q: expected key=value", kv)
		}
		spec.Config[key] = value
	}
	switch {
	case len(rules) == 0:
	case !spec.MQTT:
		return spec, errors.New("--mqtt-rule requires --listeners mqtt")
	case spec.Config["mqtt.rules"] != "":
		return spec, errors.New("use either --mqtt-rule or --set mqtt.rules")
	default:
		spec.Config["mqtt.rules"] = localcluster.List(rules...)
	}
	return spec, nil
}

func localAddress(dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "address native|kafka|mqtt|mqtt-websocket", Short: "Print the addresses of a listener, separated by commas",
		Example: `  kcat -L -b "$(trunkline local address kafka --dir /tmp/tk)"
  mosquitto_sub -L "mqtt://$(trunkline local address mqtt --dir /tmp/tm | cut -d, -f1)/meters/#"`,
		ValidArgs: []string{"native", "kafka", "mqtt", "mqtt-websocket"},
		Args:      cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := localcluster.Open(*dir)
			if err != nil {
				return err
			}
			addrs, protocol := xslices.Map(c.Brokers(), func(b localcluster.Broker) string { return b.Listen }), "native"
			switch args[0] {
			case "kafka":
				addrs, protocol = c.KafkaAddresses(), "Kafka"
			case "mqtt":
				addrs, protocol = c.MQTTAddresses(), "MQTT"
			case "mqtt-websocket":
				addrs, protocol = c.MQTTWebSocketURLs(), "MQTT"
			}
			if len(addrs) == 0 {
				return fmt.Errorf("the cluster in %s has no %s listeners: create one with `trunkline local up --listeners %s`",
					c.Dir(), protocol, strings.ToLower(protocol))
			}
			return printValue(cmd, fields{"addresses": addrs}, strings.Join(addrs, ","))
		},
	}
}

func localJoin(dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "join", Short: "Add a broker to the running cluster and wait until it is ready", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := localcluster.Open(*dir)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), startTimeout)
			defer cancel()
			if _, err := c.Join(ctx); err != nil {
				return err
			}
			return printLocal(cmd.OutOrStdout(), c)
		},
	}
}

func localStatus(dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the cluster's processes as JSON (pid 0: not running)", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := localcluster.Open(*dir)
			if err != nil {
				return err
			}
			return printLocal(cmd.OutOrStdout(), c)
		},
	}
}

func localDown(dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "down", Short: "Stop all brokers and remove the cluster's files", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := localcluster.Open(*dir)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), 15*time.Second)
			defer cancel()
			if err := c.Down(ctx); err != nil {
				return err
			}
			if _, err := os.Stat(c.Dir()); err == nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s was kept, because it contains files that do not belong to the cluster\n", c.Dir())
			}
			return nil
		},
	}
}

func printLocal(w io.Writer, c *localcluster.Cluster) error {
	type row struct {
		ID            int    `json:"id"`
		PID           int    `json:"pid"`
		Listen        string `json:"listen"`
		Admin         string `json:"admin"`
		Kafka         string `json:"kafka,omitempty"`
		MQTT          string `json:"mqtt,omitempty"`
		MQTTWebSocket string `json:"mqtt_websocket,omitempty"`
	}
	out := struct {
		Context string `json:"context"`
		Console string `json:"console,omitempty"` // of the first broker that is running
		Brokers []row  `json:"brokers"`
	}{Context: c.Context()}
	for _, b := range c.Brokers() {
		if out.Console == "" && b.PID != 0 {
			out.Console = "http://" + b.Admin
		}
		out.Brokers = append(out.Brokers, row{b.ID, b.PID, b.Listen, b.Admin, b.Kafka, b.MQTT, c.MQTTWebSocketURL(b)})
	}
	return printJSON(w, out)
}

// siblingDaemon returns the trunklined of the same release as this program, "" if it is not beside it.
func siblingDaemon() string {
	self, err := os.Executable()
	if err != nil {
		return ""
	}
	beside := filepath.Join(filepath.Dir(self), "trunklined")
	if _, err := os.Stat(beside); err != nil {
		return ""
	}
	return beside
}

// daemonBinary finds trunklined beside this program or in PATH.
func daemonBinary() (string, error) {
	if beside := siblingDaemon(); beside != "" {
		return beside, nil
	}
	path, err := exec.LookPath("trunklined")
	if err != nil {
		return "", fmt.Errorf("trunklined is neither in the directory of this program nor in PATH: build it with `make build`")
	}
	return path, nil
}

// restartLocally has r restart the brokers of the cluster in --local, with the trunklined beside this program.
func (f *rollFlags) restartLocally(r *roller) error {
	c, err := localcluster.Open(f.local)
	if err != nil {
		return err
	}
	binary := siblingDaemon()
	if binary != "" && binary != c.Binary() {
		r.logf("the restart uses %s instead of %s", binary, c.Binary())
	}
	r.describeRestart = func(b client.BrokerStatus) string {
		return fmt.Sprintf("trunkline local stop %d --dir %s && trunkline local start %[1]d --dir %[2]s", b.ID, f.local)
	}
	r.restart = func(ctx context.Context, b client.BrokerStatus) error {
		ctx, cancel := context.WithTimeout(ctx, f.commandTimeout)
		defer cancel()
		// Whoever is interrupted here starts the broker all the same.
		if err := c.Stop(context.WithoutCancel(ctx), int(b.ID)); err != nil {
			return err
		}
		if binary != "" {
			if err := c.Use(binary); err != nil {
				return errors.Join(err, c.Start(ctx, int(b.ID)))
			}
		}
		return c.Start(ctx, int(b.ID))
	}
	return nil
}
